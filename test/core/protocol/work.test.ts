import { compress } from 'snappyjs';
import t from 'tap';
import { encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import { doSlice, finish, join, SLICE_BYTES, type Work } from '../../../src/core/protocol/work.ts';
import { ingesters, largePushPull } from '../gossip/large-state.ts';

function* steps(count: number, cost: number): Work<string> {
  for (let i = 0; i < count; i++) yield cost;
  return 'result';
}

t.test('a slice ends once its steps have cost enough, or with the result', async (t) => {
  const work = steps(5, SLICE_BYTES / 2);
  t.strictSame(doSlice(work), { done: false, value: SLICE_BYTES });
  t.strictSame(doSlice(work), { done: false, value: SLICE_BYTES });
  t.strictSame(doSlice(work), { done: true, value: 'result' });
});

t.test('joining in steps gives the same bytes, and copies no single part', async (t) => {
  const parts = [Buffer.alloc(200_000, 'ab'), Buffer.alloc(0), Buffer.alloc(7, 'c')];
  t.ok(Buffer.concat(parts).equals(finish(join(parts))));
  t.equal(finish(join(parts.slice(0, 1))), parts[0]);
});

t.test('Snappy gives the same bytes in steps as at once', async (t) => {
  const state = largePushPull(ingesters('tempo', 1, 60), 1);
  for (const length of [0, 1, 65_536, 65_537, state.length]) {
    const input = state.subarray(0, length);
    t.equal(Buffer.compare(finish(encodeSnappy(input)), compress(input)), 0, `${length} bytes`);
  }
});
