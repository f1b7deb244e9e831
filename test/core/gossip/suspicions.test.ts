import t from 'tap';
import { REPEATED_SUSPICIONS } from '../../../src/core/gossip/suspicions.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { alive, appFrame, dead, frame, ping, row, START_MS, suspect } from './frames.ts';

function ring() {
  const identity = { cidrs: [], names: [] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  const state = { atMs: START_MS, incarnation: 1 };
  const hear = (message: Parameters<typeof gossip.message>[1]) => gossip.message(frame({ atMs: state.atMs }), message);
  hear(alive('accuser', '10.0.0.2'));
  hear(alive('slow'));
  return {
    gossip,
    state,
    hear,
    /** Gossip repeats each suspicion of `slow`, which refutes it. */
    flap(times: number, pauseMs: number) {
      for (let i = 0; i < times; i++) {
        state.atMs += pauseMs;
        hear(suspect('slow', state.incarnation));
        hear(suspect('slow', state.incarnation));
        hear(alive('slow', '10.0.0.1', { Incarnation: ++state.incarnation }));
        hear(suspect('slow', state.incarnation - 1));
      }
    },
    flapping: (afterMs = 0) => gossip.suspicions.flapping(state.atMs + afterMs),
  };
}

t.test('a member is reported after three refuted suspicions, until they stop', async (t) => {
  const { flap, flapping } = ring();
  flap(2, 30_000);
  t.strictSame(flapping(), []);
  flap(1, 30_000);
  const sinceMs = START_MS + 30_000;
  const lastMs = START_MS + 90_000;
  t.strictSame(flapping(), [
    { name: 'slow', address: '10.0.0.1', port: 7946, count: 3, sinceMs, lastMs, accusers: ['accuser'] },
  ]);
  t.strictSame(flapping(REPEATED_SUSPICIONS.keptMs + 1), []);
});

t.test('an accuser counts as unknown until gossip lists it as a member', async (t) => {
  const { flap, flapping, hear, state } = ring();
  flap(3, 30_000);
  hear(suspect('slow', state.incarnation, 'late'));
  const accusers = () => flapping().map((one) => [one.accusers, one.hasUnknownAccuser]);
  t.strictSame(accusers(), [[['accuser'], true]]);
  hear(alive('late', '10.0.0.3'));
  t.strictSame(accusers(), [[['accuser'], undefined]]);
});

t.test('one slow moment, and rare suspicions, are not reported', async (t) => {
  const [burst, rare] = [ring(), ring()];
  burst.flap(8, 2_000);
  rare.flap(8, REPEATED_SUSPICIONS.keptMs + 1);
  t.strictSame([burst.flapping(), rare.flapping()], [[], []]);
});

t.test('a suspicion that is not refuted does not lengthen an earlier slow moment', async (t) => {
  const { flap, flapping, hear, state } = ring();
  flap(3, 2_000);
  state.atMs += REPEATED_SUSPICIONS.spanMs;
  hear(suspect('slow', state.incarnation));
  t.strictSame(flapping(), []);
  hear(alive('slow', '10.0.0.1', { Incarnation: state.incarnation + 1 }));
  t.equal(flapping()[0]?.count, 4);
});

t.test('a member that stays dead, leaves or moves is no longer reported', async (t) => {
  const died = ring();
  died.flap(3, 30_000);
  died.hear(dead('slow', died.state.incarnation));
  t.equal(died.flapping()[0]?.count, 3, 'it may still refute that');
  t.strictSame(died.flapping(31_000), []);
  died.gossip.members(died.state.atMs + 3_600_000);
  t.strictSame(died.flapping(), [], 'it is forgotten');

  const left = ring();
  left.flap(3, 30_000);
  left.hear(dead('slow', left.state.incarnation, 'slow'));
  left.hear(suspect('slow', left.state.incarnation));
  t.strictSame(left.flapping(), []);
  left.hear(alive('slow', '10.0.0.5'));
  t.strictSame(left.flapping(), []);
});

t.test("an app that receives no packets learns of its suspicions from its peers' tables", async (t) => {
  const { gossip, state, flapping } = ring();
  gossip.message(appFrame(), ping('accuser', 'slow'));
  for (const Incarnation of [1, 2, 3]) {
    state.atMs += 30_000;
    const { atMs } = state;
    gossip.node(frame({ atMs }), row('slow', Incarnation === 2 ? 'dead' : 'suspect', '10.0.0.1', { Incarnation }));
    gossip.message(appFrame({ atMs }), alive('slow', '10.0.0.1', { Incarnation: Incarnation + 1 }));
  }
  t.strictSame(
    flapping().map(({ name, accusers }) => [name, accusers]),
    [['slow', []]],
  );
});
