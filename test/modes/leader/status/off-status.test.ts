/** What the GossipRings say while Ringfence is off, and which gateway writes that. */
import t from 'tap';
import type { RingObject } from '../../../../src/inputs/kubernetes/gossip-ring.ts';
import type { OffReason } from '../../../../src/inputs/kubernetes/off-switch.ts';
import { OffStatusWriter, offStatusOf } from '../../../../src/modes/leader/status/off-status.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { recordingLog } from '../../../control/fence/mock-pod.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';
import { matches } from '../../../matches.ts';

const PROTECTED = {
  observedGeneration: 1,
  installation: 'lease',
  conditions: [],
  ring: 'tempo.prod',
  settings: { stage: 'enforce' },
  stages: ['enforce'],
  verdict: 'Isolated',
};

function gossipRing(status: RingObject['status'] = PROTECTED): RingObject {
  return { uid: 'ring', namespace: 'prod', name: 'tempo', version: '7', generation: 1, created: '', spec: {}, status };
}

t.test('a ring that has run without fences keeps its settings, and starts again at observe', async (t) => {
  const off = offStatusOf(gossipRing(), 'Off', 0);
  matches(t, off, {
    ...PROTECTED,
    conditions: [{ type: 'Ready', status: 'False', reason: 'Off' }],
    verdict: 'Off',
    stages: ['observe'],
    fenced: 0,
  });
  t.equal(offStatusOf(gossipRing({ ...off }), 'Off', 0), undefined, 'it is written once');
  t.equal(offStatusOf(gossipRing({ ...off }), 'Uninstalled', 0)?.verdict, 'Uninstalled');
  t.equal(offStatusOf(gossipRing({}), 'Off', 0), undefined, 'a GossipRing that was never used gets no status');
});

/** Every write fails. */
function startWriter(holdsLease: boolean) {
  const [api, clock] = [new MockApi(), createFakeClock()];
  const lines: string[] = [];
  let writes = 0;
  api.send = async () => {
    writes++;
    throw new Error('conflict');
  };
  const writer = new OffStatusWriter({ api, clock, log: recordingLog(lines) });
  const writesAfter = async (ms: number, reason: OffReason | undefined) => {
    await clock.pass(ms);
    writer.update(reason, holdsLease, () => [gossipRing()]);
    await clock.pass(0);
    return writes;
  };
  return { lines, writesAfter };
}

t.test('the leader writes at once, retries after a pause, and warns once', async (t) => {
  const { lines, writesAfter } = startWriter(true);
  t.equal(await writesAfter(0, undefined), 0);
  t.equal(await writesAfter(0, 'Off'), 1);
  t.strictSame([await writesAfter(9_999, 'Off'), await writesAfter(1, 'Off')], [1, 2]);
  matches(t, lines, [/^warn .*prod\/tempo: conflict$/]);
  t.equal(await writesAfter(0, 'Uninstalled'), 3);
});

t.test('the other gateways give the leader a few seconds first', async (t) => {
  const { writesAfter } = startWriter(false);
  await writesAfter(0, 'Off');
  t.strictSame([await writesAfter(1_999, 'Off'), await writesAfter(2_001, 'Off')], [0, 1]);
});
