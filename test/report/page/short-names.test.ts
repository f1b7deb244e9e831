import t from 'tap';
import { shortNames } from '../../../src/report/page/ring/short-names.ts';

const shorten = (...names: string[]): string[] =>
  shortNames(names.map((name, i) => ({ name, address: `10.0.0.${i + 1}`, port: 7946 })));

t.test('generated hashes and a shared release name are removed', async (t) => {
  t.strictSame(shorten('loki-ingester-zone-a-0-5c1f09aa', 'loki-distributor-6d8f7c9b54-x2k9p-1a2b3c4d'), [
    'ingester-zone-a-0',
    'distributor-x2k9p',
  ]);
});

t.test('the parts that identify a member stay', async (t) => {
  for (const names of [['blue-0', 'blue-1'], ['loki-ingester-0', 'tempo-ingester-0'], ['5c1f09aa'], []])
    t.strictSame(shorten(...names), names);
});

t.test('pods with the same name get their addresses', async (t) => {
  t.strictSame(shorten('ingester-0-5c1f09aa', 'ingester-0-1a2b3c4d', 'ingester-1-1a2b3c4d'), [
    'ingester-0 (10.0.0.1:7946)',
    'ingester-0 (10.0.0.2:7946)',
    'ingester-1',
  ]);
});
