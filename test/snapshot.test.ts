import { readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { matches } from './matches.ts';
import { matchesSnapshot } from './snapshot.ts';

/** Returns the failure that the comparison reports, if any. It never writes, even under `npm run snapshots`. */
function failureOf(name: string, text: string): object | undefined {
  let failure: object | undefined;
  const fail = (message: string, extra: object) => {
    failure = { message, ...extra };
  };
  const equal = (found: string, wanted: string, message: string, extra: object) =>
    found === wanted || fail(message, extra);
  const update = process.env['UPDATE_SNAPSHOTS'];
  delete process.env['UPDATE_SNAPSHOTS'];
  try {
    matchesSnapshot({ fail, equal } as unknown as Test, name, text);
  } finally {
    if (update !== undefined) process.env['UPDATE_SNAPSHOTS'] = update;
  }
  return failure;
}

t.test('a different text and a missing file fail with a hint', async (t) => {
  const name = 'status/fleet-verbose';
  const text = readFileSync(`test/snapshots/${name}.txt`, 'utf8');
  t.equal(failureOf(name, text), undefined);
  matches(t, failureOf(name, `${text}\n`), { message: /fleet-verbose\.txt/, hint: /npm run snapshots/ });
  matches(t, failureOf('no-such-name', text), { message: /is missing/, hint: /npm run snapshots/ });
});
