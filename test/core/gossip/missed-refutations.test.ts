import t from 'tap';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { appFrame, frame, ping, START_MS, suspect } from './frames.ts';

function newView() {
  const identity = { cidrs: [], names: [] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  gossip.message(appFrame(), ping('member-0', 'app'));
  return {
    gossip,
    receive(second: number, address: string, { name = 'app', incarnation = 1, rejected = false } = {}) {
      const source = frame({ atMs: START_MS + second * 1_000, peer: { address, port: 7946 }, rejected });
      gossip.message(source, suspect(name, incarnation, 'member-0'));
    },
    peersAt: (second: number) => gossip.missedRefutations.peers(START_MS + second * 1_000),
  };
}

t.test('a peer that repeats an old suspicion of the app has missed the refutation', async (t) => {
  const { receive, peersAt } = newView();
  receive(0, '10.0.0.1');
  receive(2, '10.0.0.2');
  t.strictSame(peersAt(2), [], 'the refutation may still be spreading');
  receive(3, '10.0.0.2');
  receive(4, '10.0.0.3');
  receive(4, '10.0.0.3');
  t.strictSame(peersAt(5), ['10.0.0.2', '10.0.0.3']);
  t.strictSame(peersAt(6), ['10.0.0.3'], 'the other may have received it since');
  receive(6, '10.0.0.3', { incarnation: 2 });
  t.strictSame(peersAt(6), [], 'the app refutes a new suspicion by itself');
  receive(9, '10.0.0.2');
  receive(9, '10.0.0.3', { incarnation: 2 });
  t.strictSame(peersAt(9), ['10.0.0.2', '10.0.0.3'], 'peers can be stuck at different suspicions');
});

t.test('only suspicions that reach the app and are about the app count', async (t) => {
  const { gossip, receive, peersAt } = newView();
  for (const second of [0, 5]) {
    receive(second, '10.0.0.1', { name: 'member-1' });
    receive(second, '10.0.0.2', { rejected: true });
    gossip.message(appFrame({ atMs: START_MS + second * 1_000 }), suspect('app', 1, 'member-0'));
  }
  t.strictSame(peersAt(5), []);
});

t.test('the number of peers is limited', async (t) => {
  const { receive, peersAt } = newView();
  receive(0, '10.0.0.1');
  for (let host = 1; host <= 100; host++) receive(5, `10.0.0.${host}`);
  t.equal(peersAt(5).length, 8);
});
