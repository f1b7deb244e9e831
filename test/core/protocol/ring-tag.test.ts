import t from 'tap';
import { kernelPathTagOf, ringTagOf } from '../../../src/core/protocol/ring-tag.ts';

t.test('the tag of a name never changes, because fences of several releases compare it', async (t) => {
  t.strictSame(['tempo.traces', 'loki.logs'].map(ringTagOf), [44543, 55691]);
  t.equal(kernelPathTagOf(44543), 44542);
});

t.test('names have many tags, and none is a window that a kernel announces by itself', async (t) => {
  const tags = new Set(Array.from({ length: 500 }, (_, i) => ringTagOf(`ring-${i}`)));
  t.ok(tags.size > 450, `${tags.size} tags`);
  const segmentSizes = Array.from({ length: 9_000 - 500 }, (_, i) => 500 + i);
  const unfit = [...tags].filter(
    (tag) => tag < 16_384 || tag > 61_440 || segmentSizes.some((size) => tag % size === 0),
  );
  t.strictSame(unfit, []);
});
