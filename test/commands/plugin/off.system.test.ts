/** How `off` treats running gateways, with a mock kubectl and real admin APIs. test/kubernetes/rig/off.test.ts has the rest. */
import t from 'tap';
import { type Clock, SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { findInstallation } from '../../../src/commands/plugin/installation.ts';
import type { SwitchContext } from '../../../src/commands/plugin/off/context.ts';
import { stopGateways } from '../../../src/commands/plugin/off/running-gateways.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import { OFF_WITHIN_MS } from '../../../src/modes/gateway/installation/wind-down.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { adminFence, processWith } from '../../report/admin/helpers.ts';
import { freePort } from '../cli/fence-process.ts';
import { type MockGateway, mockCluster, WRITE_TOKEN } from './mock-cluster.ts';

t.test('only a gateway that has not seen the switch is lowered, and later retired', async (t) => {
  const gateways: readonly (MockGateway & { readonly isOff?: boolean })[] = [
    { name: 'first', isOff: true },
    { name: 'surveyed', isOff: true },
    { name: 'isolated', isOff: true, isIsolated: true },
    { name: 'crashing', isOff: true },
    { name: 'unaware' },
    { name: 'dead', state: 'dead' },
  ];
  const stages = new Map<string, () => string>();
  const retired: string[] = [];
  const mocks: MockGateway[] = [];
  for (const { isOff = false, ...mock } of gateways) {
    const rings = new Rings({ clock: SYSTEM_CLOCK });
    const fence = adminFence({ config: { name: mock.name, stage: undefined } }, { stage: 'enforce' });
    rings.add(fence);
    stages.set(mock.name, () => fence.stage());
    const retire = async () => {
      retired.push(mock.name);
      return [];
    };
    const gateway = gatewayState({ node: `node-${mock.name}`, isOff: () => isOff });
    const state = { ...processWith(rings), gateway, retire };
    const address = { address: '127.0.0.1', port: await freePort() };
    const admin = await startAdmin(state, { address, writeToken: WRITE_TOKEN });
    t.teardown(() => admin.stop());
    mocks.push({ ...mock, adminPort: address.port });
  }
  const cluster = await mockCluster(t, mocks);
  Object.assign(process.env, cluster.env);

  const duringPause: unknown[] = [];
  const after: Clock['after'] = (delayMs, act) => {
    if (delayMs <= OFF_WITHIN_MS) return SYSTEM_CLOCK.after(delayMs, act);
    duringPause.push(
      [...stages].flatMap(([name, stage]) => (stage() === 'observe' ? name : [])),
      [...retired],
    );
    return SYSTEM_CLOCK.after(0, act);
  };
  const get = async (_path: string, _query: unknown, take: (pod: unknown) => void) => {
    for (const pod of cluster.pods) if (pod.metadata.uid !== 'crashing') take(pod);
    return { items: [], metadata: { resourceVersion: '1' } };
  };
  const lines: string[] = [];
  const context = {
    api: { get },
    clock: { ...SYSTEM_CLOCK, after },
    cluster: {},
    installation: { namespace: 'ringfence', release: 'ringfence' },
    kubectl: 'kubectl',
    log: (line: string) => lines.push(line),
  } as unknown as SwitchContext;

  const allowed: unknown[] = [];
  const allowOn = async (nodes: readonly string[]) => void allowed.push(nodes, [...retired]);
  const { cleaned, failures } = await stopGateways(context, (await findInstallation({}, {})).pods, allowOn);
  t.strictSame(duringPause, [['unaware'], []], 'it is lowered before any rules are removed');
  t.strictSame(allowed, [['node-dead'], []], "and so is a dead gateway's node");
  t.strictSame(retired, ['unaware']);
  matches(t, lines, [/did not see the switch/, '  kubectl delete pod -n ringfence gateway-unaware']);
  t.strictSame(cleaned, ['node-first', 'node-surveyed', 'node-isolated', 'node-unaware'], 'not the one that crashes');
  matches(t, [...failures], [['node-dead', /did not confirm: .*container not found/]]);
  t.notOk(
    cluster.calls().some((args) => args.includes('gateway-surveyed')),
    'a gateway that the first one reaches needs no exec',
  );
});
