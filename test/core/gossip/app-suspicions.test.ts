import t from 'tap';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { alive, appFrame, frame, ping, START_MS, suspect } from './frames.ts';

function newView() {
  const identity = { cidrs: [], names: [] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  gossip.message(appFrame(), ping('member-0', 'app'));
  return gossip;
}

/** At each of `seconds`, `accuser` suspects another member. */
function isLasting(seconds: readonly number[], nowS: number, { accuser = 'app', isRefuted = true } = {}): boolean {
  const gossip = newView();
  for (const [i, second] of seconds.entries()) {
    const [name, address, atMs] = [`member-${i}`, `10.0.0.${i + 1}`, START_MS + second * 1_000];
    gossip.message(frame({ atMs }), alive(name, address));
    for (let repeat = 0; repeat < 3; repeat++) gossip.message(appFrame({ atMs }), suspect(name, 1, accuser));
    if (isRefuted) gossip.message(frame({ atMs }), alive(name, address, { Incarnation: 2 }));
  }
  return gossip.appSuspicions.lasting(START_MS + nowS * 1_000).length > 0;
}

t.test("the app's refuted suspicions count once they have lasted, until they pause", async (t) => {
  t.ok(isLasting([0, 20, 45], 105));
  t.notOk(isLasting([0, 20, 45], 106), 'they have ended');
  t.notOk(isLasting([0, 20, 81], 81), 'they have begun again');
  t.notOk(isLasting([0, 45], 45), 'too few');
  t.notOk(isLasting([0, 2, 4], 45), 'one slow moment');
  t.notOk(isLasting([0, 20, 45], 45, { isRefuted: false }), 'the members are down');
  t.notOk(isLasting([0, 20, 45], 45, { accuser: 'other' }), 'the app only passes them on');
});

t.test('a refuted suspicion that the app keeps repeating counts too', async (t) => {
  const gossip = newView();
  gossip.message(frame(), alive('member-0', '10.0.0.1', { Incarnation: 2 }));
  for (const ms of [0, 20_000, 45_000])
    gossip.message(appFrame({ atMs: START_MS + ms }), suspect('member-0', 1, 'app'));
  t.equal(gossip.appSuspicions.lasting(START_MS + 45_000).length, 3);
});
