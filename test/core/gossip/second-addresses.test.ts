import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { SILENT_MS } from '../../../src/core/gossip/members.ts';
import { createStreamInspection } from '../../../src/core/gossip/read-gossip.ts';
import { createGossipView, type GossipView } from '../../../src/core/gossip/view.ts';
import { encodePushPull, type PushPullNode } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { addressBytes, alive, appFrame, dead, foreignFrame, frame, ping, row, START_MS } from './frames.ts';

/** Where the frames of `frame()` come from. */
const SECOND = '10.0.0.9';
const ONE = { name: 'one', address: '10.0.0.1', port: 7946 };

function ringOfThree(): GossipView {
  const identity = { cidrs: [], names: [] };
  const isLocal = (address: string) => address === '10.0.0.100';
  const ring = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false, isLocal });
  ring.message(appFrame(), alive('app', '10.0.0.100'));
  ring.message(frame(), alive('one', '10.0.0.1'));
  ring.message(frame(), alive('two', '10.0.0.2'));
  return ring;
}

const pingBy = (name: string, address: string) => ({ ...ping('app', name), SourceAddr: addressBytes(address) });

function table(ring: GossipView, nodes: PushPullNode[], change: Partial<FrameSource> = {}, userBytes = 0): void {
  const inspection = createStreamInspection(ring, frame({ kind: 'stream', ...change }), undefined);
  finish(inspection.push(encodePushPull({ join: false, nodes, userState: new Uint8Array(userBytes) })));
  finish(inspection.end(true));
}

t.test('a ping shows the second address of the living member that it names', async (t) => {
  const ring = ringOfThree();
  ring.message(frame(), dead('two'));
  ring.message(frame(), pingBy('outsider', '10.0.0.1'));
  ring.message(frame(), pingBy('one', '10.9.9.9'));
  ring.message(frame(), pingBy('two', '10.0.0.2'));
  ring.message(frame(), pingBy('app', '10.0.0.100'));
  ring.message(foreignFrame(), pingBy('one', '10.0.0.1'));
  t.equal(ring.secondAddress(SECOND), undefined, 'no outsider, namesake, dead member, other cluster or own app');
  ring.message(frame({ peer: ONE }), pingBy('one', '10.0.0.1'));
  t.equal(ring.secondAddress(ONE.address), undefined, 'nor the advertised address');
  ring.message(frame({ rejected: true }), pingBy('one', '10.0.0.1'));
  t.strictSame(ring.secondAddress(SECOND), { member: ONE, atMs: START_MS });
  ring.members(START_MS + SILENT_MS + 1);
  t.equal(ring.secondAddress(SECOND), undefined, 'it is forgotten in the end');
});

t.test('a member table shows a second address if no row has the address that it came from', async (t) => {
  const ring = ringOfThree();
  const both = [row('one'), row('two', 'alive', '10.0.0.2')];
  table(ring, both, { rejected: true });
  table(ring, [row('app', 'alive', '10.0.0.100')]);
  t.equal(ring.secondAddress(SECOND), undefined);
  table(ring, both);
  t.strictSame(ring.secondAddress(SECOND), { member: undefined, atMs: START_MS }, 'either may have written it');
  table(ring, [row('one')]);
  table(ring, both);
  t.strictSame(ring.secondAddress(SECOND)?.member, ONE, 'a name that is known stays');
  table(ring, [...both, row('three', 'alive', SECOND)]);
  t.equal(ring.secondAddress(SECOND), undefined, 'the address has a member of its own now');
});

t.test("a table counts although its user state is larger than today's memberlist takes", async (t) => {
  const ring = ringOfThree();
  table(ring, [row('one')], {}, 22 * 1024 * 1024);
  t.equal(ring.tableMs(), START_MS);
});
