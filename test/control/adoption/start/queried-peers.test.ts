/** Which peers a fence asks for the ring's stage, and whose gossip it lets through before it knows. */
import t, { type Test } from 'tap';
import type { PeerStage } from '../../../../src/control/adoption/start/peer-stages.ts';
import {
  type ContactedPeer,
  FULL_ROUNDS_MS,
  ROUND_INTERVAL_MS,
  StageSearch,
} from '../../../../src/control/adoption/start/stage-search.ts';
import { createStarter, QUERIED_MAX, startFrom } from '../../../../src/control/adoption/start/starter.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';

const mayQuery = (address: string) => address !== 'foreign';

function search(t: Test, listed: string[], isUrgent = true) {
  const clock = createFakeClock(0);
  const world = { listed, contacted: [] as ContactedPeer[], members: [] as string[], isPaused: false };
  const queries: string[] = [];
  const stageSearch = new StageSearch({
    clock,
    isPaused: () => world.isPaused,
    isNeeded: () => true,
    isUrgent: () => isUrgent,
    listed: () => world.listed,
    earlier: () => [],
    contacted: () => world.contacted,
    members: () => world.members,
    mayQuery,
    query: async (addresses) => void queries.push(addresses.join()),
  });
  stageSearch.start();
  t.teardown(() => stageSearch.stop());
  /** Returns the addresses of each query since the last call. */
  const after = (ms: number) => clock.pass(ms).then(() => queries.splice(0));
  return { world, after, stageSearch };
}

t.test('allowed peers are asked a few at a time, the longest-waiting first', async (t) => {
  const listed = [...'abcdefghij'];
  const { after } = search(t, ['foreign', ...listed]);
  t.strictSame(await after(0), [listed.slice(0, QUERIED_MAX).join()]);
  t.strictSame(await after(2 * ROUND_INTERVAL_MS), ['i,j', 'a,b,c,d,e,f,g,h', 'i,j,a,b,c,d,e,f']);
});

t.test('a peer is asked ahead of the round if it is new, or has begun to send the label', async (t) => {
  const { world, after } = search(t, ['a']);
  await after(0);
  world.contacted = [
    { address: 'b', lastMs: 1, sendsLabel: false },
    { address: 'c', lastMs: 2, sendsLabel: false },
  ];
  world.listed = [];
  t.strictSame(await after(1_000), ['c,b']);
  world.contacted = [{ address: 'b', lastMs: 1, sendsLabel: true }];
  world.listed = ['a'];
  t.strictSame(await after(3_000), ['b,a']);
});

t.test('after the first minutes, a round asks one expected peer, and unknown peers with new traffic', async (t) => {
  const { world, after } = search(t, ['foreign', 'a', 'b']);
  world.members = ['never contacted'];
  world.contacted = [{ address: 'c', lastMs: 0, sendsLabel: false }];
  await after(FULL_ROUNDS_MS - 1);
  t.strictSame(await after(ROUND_INTERVAL_MS + 1), ['a', 'b']);
  world.contacted = [{ address: 'c', lastMs: FULL_ROUNDS_MS, sendsLabel: false }];
  t.strictSame(await after(2 * ROUND_INTERVAL_MS), ['a,c', 'b']);
});

t.test('a paused or stopped search asks nobody', async (t) => {
  const { world, after, stageSearch } = search(t, ['a']);
  await after(0);
  world.isPaused = true;
  t.strictSame(await after(ROUND_INTERVAL_MS), []);
  world.isPaused = false;
  stageSearch.stop();
  t.strictSame(await after(ROUND_INTERVAL_MS), []);
});

const choose = () => ({ stage: 'accept', wanted: 'accept' }) as const;

/** Returns the peers whose frames pass while the peer `silent` keeps the fence from deciding. */
async function releasedEarly(answers: Readonly<Record<string, Omit<PeerStage, 'address'>>>) {
  const clock = createFakeClock();
  const starter = createStarter({
    clock,
    waitMs: 2_000,
    foundRunning: false,
    placeholder: 'accept',
    choose,
    listed: () => [],
    mayQuery,
    queryStages: ([address = '']) => {
      const answer = answers[address];
      return answer === undefined ? new Promise(() => {}) : Promise.resolve([{ ...answer, address }]);
    },
    begin: async () => {},
  });
  const released: string[] = [];
  for (const address of ['silent', ...Object.keys(answers)])
    void starter.noteWaitingFrame({ address, reached: true }).then((isEarly) => isEarly && released.push(address));
  await clock.pass(1);
  starter.stop();
  return released;
}

t.test('gossip passes early only to a peer that is just as new and at the same stage', async (t) => {
  const equal = { status: 'starting', stage: 'accept' } as const;
  t.strictSame(await releasedEarly({ a: equal, b: { ...equal, stage: 'observe' } }), ['a']);
  t.strictSame(await releasedEarly({ a: { status: 'known', stage: 'accept' } }), []);
  t.strictSame(
    await releasedEarly({ a: { status: 'provisional', stage: 'label' }, b: equal }),
    [],
    'not once one knows more',
  );
});

t.test('the log says why no peer has told the stage', async (t) => {
  matches(t, startFrom([], 1, { choose }).by, /reachable fence \(1 peer was queried/);
  matches(
    t,
    startFrom([{ status: 'starting', stage: 'accept' }], 2, { choose }).by,
    /stage yet \(2 peers were queried/,
  );
});
