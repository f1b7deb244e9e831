/** What a fence is made of by its configuration, whatever engine carries it. */

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t from 'tap';
import { predecessorOf } from '../../../src/control/adoption/start/first-stage.ts';
import type { StateFile } from '../../../src/control/adoption/state-file.ts';
import { NO_RING } from '../../../src/control/adoption/state-format.ts';
import { NO_ADMISSION_RULES } from '../../../src/core/policy/admission.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';
import { manualStep } from '../adoption/stages.ts';
import { rejection } from '../telemetry/helpers.ts';
import { configOf } from './config-kit.ts';
import { createFence, ENV } from './fence-kit.ts';

t.test('nothing is stripped unless quarantine is on', async (t) => {
  for (const quarantine of [true, false]) {
    const { inspection } = await createFence(t, configOf({ quarantine }));
    t.equal(inspection.payload.quarantine() !== undefined, quarantine);
    t.equal(inspection.rules().quarantine !== undefined, quarantine, 'in the engine’s thread neither');
  }
});

t.test('a kept stage that the fence cannot be any more means the nearest one', async (t) => {
  const stateFile: StateFile = {
    labelOf: () => undefined,
    stageOf: () => 'enforce',
    manualStepOf: () => undefined,
    basisOf: () => undefined,
    stepsOfRing: () => [],
    mergesOf: () => [],
    saveMerges: async () => {},
    ringOf: () => NO_RING,
    save: async () => {},
    saveRing: async () => {},
    clear: async () => {},
    discard: async () => {},
    problem: () => undefined,
    stop: async () => {},
  };
  const listen = { transparent: undefined, listen: '127.0.0.1:7946', app: { address: '127.0.0.1:7947' } };
  const { firstStage, rules } = await createFence(t, configOf(listen), { stateFile });
  matches(t, firstStage, { stage: 'accept', wanted: 'enforce', origin: 'state_file', starting: false });
  t.equal(rules.current.policy.stage, 'accept');
  matches(t, (await createFence(t, configOf(), { stateFile })).firstStage, { stage: 'enforce', wanted: 'enforce' });
  const down = manualStep('down', 'observe');
  const opened: StateFile = { ...stateFile, stageOf: () => 'observe', manualStepOf: () => down };
  const { machine } = (await createFence(t, configOf(), { stateFile: opened })).adoption;
  t.strictSame([machine.stage(), machine.isManuallyLowered()], ['observe', true], 'a forced opening is kept');
  const starts = new Map([[configOf().cluster, { predecessor: predecessorOf(machine, configOf()) }]]);
  const next = (await createFence(t, configOf(), { stateFile, starts })).adoption.machine;
  t.strictSame([next.stage(), next.manualStep()], ['observe', down], 'also by the fence that replaces it');
});

t.test('a peer that DNS alone keeps out is told apart', async (t) => {
  const told: Rejection[] = [];
  const sink = { ...ENV.sink, rejection: (_: string, row: Rejection) => void told.push(row) };
  const { context, rules, rejections } = await createFence(t, configOf(), { sink });
  rules.change({ admission: { ...NO_ADMISSION_RULES, byListing: true, dns: ['10.0.0.1'] } });
  context.onRejection(rejection({ reason: 'peer_not_admitted' }));
  context.onRejection(rejection({ reason: 'label_foreign' }));
  rules.change({ admission: { ...NO_ADMISSION_RULES, byName: true, misnamed: ['10.0.0.9'] } });
  context.onRejection(rejection({ reason: 'peer_not_admitted' }));
  t.strictSame(
    told.map(({ unlisted }) => unlisted),
    [true, undefined, undefined],
  );
  matches(t, rejections.rejections(2), [{ reason: 'peer_not_admitted', unlisted: false }, { unlisted: false }]);
});

t.test('the admin API of whom the rules do not name is not asked', async (t) => {
  let asked = 0;
  const server = createServer((_request, response) => response.end()).on('connection', () => void asked++);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close());
  const { port: adminPort } = server.address() as AddressInfo;
  const askFirst = async (cidr: string) => {
    const fence = await createFence(t, configOf({ admit: { cidrs: [cidr] } }), { adminPort });
    await fence.adoption.probes.fleet.queryStages(['127.0.0.1']);
  };
  await askFirst('192.0.2.0/24');
  t.equal(asked, 0);
  await askFirst('127.0.0.0/8');
  await until('the question', () => asked === 1);
});

t.test('a label that turns out to be shared no longer proves an address', async (t) => {
  const fence = await createFence(t, configOf());
  const { context, proofs } = fence;
  context.peers.learn(parseAddress('10.0.0.1') as Uint8Array, 'own', context.now());
  const proved = () => [proofs.sentOwnLabelRecently('10.0.0.1', context.now()), proofs.ownLabelMs('10.0.0.1') > 0];
  t.strictSame(proved(), [true, true]);
  await fence.reconfigure({ ...fence.config, isLabelShared: true }, { onlyCheck: true });
  t.strictSame(proved(), [false, false]);
  t.equal(context.snapshot().settings.isLabelShared, true);
});
