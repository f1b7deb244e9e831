import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { OPEN_JOIN_MS, OpenJoins } from '../../../src/core/gossip/open-joins.ts';
import { frame } from './frames.ts';

const stream = (change: Partial<FrameSource>): FrameSource => ({
  ...{ atMs: 1_000, direction: 'inbound', transport: 'dskit', kind: 'stream', labelState: 'none' },
  ...{ peer: { address: '10.0.0.2', port: 40_000 }, label: new Uint8Array(0), rejected: false, answer: false },
  ...change,
});
const OPEN = [{ address: '10.0.0.2', transport: 'dskit', atMs: 1_000 }];

t.test('a refused stream is an open join, until its time is over', async (t) => {
  const joins = new OpenJoins();
  const others = [{ rejected: false }, { kind: 'packet' }, { labelState: 'malformed' }, { transport: 'tls' }] as const;
  for (const change of others) joins.frame(stream({ rejected: true, ...change }));
  t.strictSame(joins.all(1_000), []);
  joins.frame(stream({ rejected: true }));
  t.strictSame(joins.all(1_000 + OPEN_JOIN_MS), OPEN);
  t.strictSame(joins.all(1_001 + OPEN_JOIN_MS), []);
});

t.test("a peer's join with another label is remembered with that label", async (t) => {
  const joins = new OpenJoins();
  const refused = { rejected: true, labelState: 'foreign', label: Buffer.from('new') } as const;
  joins.frame(stream({ ...refused, direction: 'outbound' }));
  t.strictSame(joins.all(1_000), OPEN, "the app's own label is not the peer's");
  joins.frame(stream(refused));
  t.strictSame(joins.all(1_000), [{ ...OPEN[0], otherLabel: '6e6577' }]);
});

t.test("the app's join is open until its answer is read", async (t) => {
  const joins = new OpenJoins();
  joins.join(stream({}));
  t.strictSame(joins.all(1_000), [], "a peer's join that passed needs nothing");
  joins.join(stream({ direction: 'outbound' }));
  joins.tableRead(stream({ direction: 'outbound' }));
  joins.tableRead(stream({ answer: true }));
  t.strictSame(joins.all(1_000), OPEN);
  joins.tableRead(stream({ direction: 'outbound', answer: true }));
  t.strictSame(joins.all(1_000), []);
});

t.test("a peer's join is unanswered until the app writes a table", async (t) => {
  const joins = new OpenJoins();
  joins.join(stream({}));
  joins.tableRead(stream({}));
  t.strictSame([joins.takeUnanswered(), joins.takeUnanswered()], [OPEN[0], undefined]);
  joins.join(stream({}));
  joins.tableRead(stream({ answer: true }));
  t.equal(joins.takeUnanswered(), undefined);
});

t.test('a renewed join lasts longer, and a closed one is not renewed', async (t) => {
  const joins = new OpenJoins();
  const refused = frame({ rejected: true, kind: 'stream' });
  joins.frame(refused);
  for (const address of [refused.peer.address, '10.9.9.9']) joins.renew(address, refused.atMs + 1);
  t.equal(joins.all(refused.atMs + OPEN_JOIN_MS + 1).length, 1);
});
