/** Since when a signal or a source of the allowlist counts as bad. */
import t from 'tap';
import { Onsets } from '../../../src/control/health/onsets.ts';
import { STALE_AFTER_MS, staleSources } from '../../../src/control/health/stale-sources.ts';

t.test("a signal's onset stays until its state changes", async (t) => {
  const onsets = new Onsets();
  t.strictSame(
    ['bad', 'bad', 'good'].map((state, ms) => onsets.note('harm', state, ms)),
    [0, 0, 2],
  );
});

t.test('a source is stale only while it fails, not while it is merely unchanged', async (t) => {
  const source = { kind: 'dns', lastSuccessMs: 1, addresses: 1 } as const;
  const sources = [
    { ...source, name: 'failing', problem: 'timed out' },
    { ...source, name: 'fine', problem: undefined },
  ];
  t.strictSame(staleSources(sources, 0, 1 + STALE_AFTER_MS, { fromMs: 0, toMs: 0 }), [
    { kind: 'dns', name: 'failing', sinceMs: 1 },
  ]);
});
