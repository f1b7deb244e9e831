/** When the leader deletes the GossipRing of a ring that has no pods. */

import t from 'tap';
import type { Clock } from '../../../src/base/process/clock.ts';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import type { RingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { DELETE_AFTER_MS, Leader } from '../../../src/modes/leader/leader.ts';
import { readStatus } from '../../../src/modes/leader/status/status.ts';
import { createCorrectedClock, createFakeClock } from '../../base/process/fake-clock.ts';

const WALL_MS = Date.UTC(2026, 0, 1);
const HOUR_MS = 3_600_000;

const unused = (): never => {
  throw new Error('a cluster without pods has no use for this');
};

/** An API server with one GossipRing, and a way to start leaders for it. */
function createCluster() {
  const objects: RingObject[] = [
    { uid: 'a', namespace: 'default', name: 'tempo', version: '1', generation: 1, created: '', spec: {}, status: {} },
  ];
  const api: WritableApi = {
    get: unused,
    watch: unused,
    async send(method, _, body) {
      const [object] = objects;
      if (method === 'DELETE') objects.pop();
      if (method === 'PUT' && object !== undefined)
        objects[0] = { ...object, status: JSON.parse(JSON.stringify(body)).status };
      return {};
    },
  };
  const settings = gatewaySchema(fenceSchema.shape).parse({});
  const lead = (clock: Clock): Leader => {
    const leader = new Leader({
      api,
      clock,
      log: { info() {}, warn() {} },
      settings: () => settings,
      identity: 'gateway',
      installation: 'ours',
      release: 'ours',
      namespace: 'ringfence',
      queryGateway: unused,
      isLeader: () => true,
      pods: () => [],
      objects: () => objects,
      gateways: () => [],
      gatewayProblems: () => [],
      webhook: () => undefined,
    });
    leader.requestRound();
    return leader;
  };
  return { objects, lead };
}

t.test('a leader whose process clock started wrong writes the time of the wall clock', async (t) => {
  const { objects, lead } = createCluster();
  const clock = createCorrectedClock(WALL_MS, HOUR_MS);
  lead(clock);
  await clock.pass(1_000);
  t.equal(readStatus(objects[0]?.status ?? {})?.conditions[0]?.lastTransitionTime, '2026-01-01T00:00:00Z');
});

t.test('such a leader deletes an idle object neither early nor late', async (t) => {
  for (const errorMs of [HOUR_MS, -HOUR_MS]) {
    const { objects, lead } = createCluster();
    const firstClock = createFakeClock(WALL_MS);
    const first = lead(firstClock);
    await firstClock.pass(1_000);
    first.stop();
    const clock = createCorrectedClock(WALL_MS, errorMs);
    lead(clock);
    await clock.pass(DELETE_AFTER_MS - 10_000);
    t.equal(objects.length, 1, `${errorMs} ms: still there`);
    await clock.pass(20_000);
    t.equal(objects.length, 0, `${errorMs} ms: deleted`);
  }
});

t.test(
  'the GossipRing of a ring that has yet to leave observe is kept, so that the ring is not taken for new',
  async (t) => {
    for (const [goal, count] of [
      ['enforce', 1],
      ['observe', 0],
    ] as const) {
      const { objects, lead } = createCluster();
      const status = {
        installation: 'ours',
        observedGeneration: 1,
        conditions: [],
        members: 0,
        fenced: 0,
        verdict: 'NoPods',
        stages: ['observe'],
        goal,
      };
      objects[0] = { ...(objects[0] as RingObject), status };
      const clock = createFakeClock(WALL_MS);
      lead(clock);
      await clock.pass(2 * DELETE_AFTER_MS);
      t.equal(objects.length, count, goal);
    }
  },
);
