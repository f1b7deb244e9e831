/** How `off` confirms the switch, with a mock kubectl and real admin APIs. test/kubernetes/rig/off.test.ts has the rest. */
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { GatewayScripts } from '../../../src/commands/plugin/emergency/scripts.ts';
import { findInstallation } from '../../../src/commands/plugin/installation.ts';
import { SwitchedGateways } from '../../../src/commands/plugin/off/running-gateways.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { processWith } from '../../report/admin/helpers.ts';
import { freePort } from '../cli/fence-process.ts';
import { type MockGateway, mockCluster, WRITE_TOKEN } from './mock-cluster.ts';

const UNREACHABLE_API: KubernetesApi = {
  get: () => Promise.reject(new Error('down')),
  watch: () => Promise.reject(new Error('down')),
};

t.test('only a gateway that has not seen the switch is retired', async (t) => {
  const gateways: readonly (MockGateway & { readonly isOff?: boolean })[] = [
    { name: 'first', isOff: true },
    { name: 'surveyed', isOff: true },
    { name: 'isolated', isOff: true, isIsolated: true },
    { name: 'unaware' },
    { name: 'dead', state: 'dead' },
  ];
  const retired: string[] = [];
  const mocks: MockGateway[] = [];
  for (const { isOff = false, ...mock } of gateways) {
    const gateway = gatewayState({ node: `node-${mock.name}`, isOff: () => isOff });
    const retire = async () => {
      retired.push(mock.name);
      return [];
    };
    const address = { address: '127.0.0.1', port: await freePort() };
    const state = { ...processWith(new Rings({ clock: SYSTEM_CLOCK })), gateway, retire };
    const admin = await startAdmin(state, { address, writeToken: WRITE_TOKEN });
    t.teardown(() => admin.stop());
    mocks.push({ ...mock, adminPort: address.port });
  }
  const cluster = await mockCluster(t, mocks);
  Object.assign(process.env, cluster.env);

  const { pods } = await findInstallation({}, {});
  const switched = new SwitchedGateways(UNREACHABLE_API, new GatewayScripts({}), SYSTEM_CLOCK);
  const { confirmed, failures } = await switched.stopFiltering(pods);
  t.strictSame([...confirmed].sort(), ['node-first', 'node-isolated', 'node-surveyed']);
  t.strictSame(retired, ['unaware']);
  t.strictSame([...failures.keys()], ['node-dead']);
  t.notOk(
    cluster.calls().some((args) => args.includes('gateway-surveyed')),
    'a gateway that the first one reaches needs no exec',
  );
});
