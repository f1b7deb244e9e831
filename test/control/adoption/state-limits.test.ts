/** What the state file keeps when it is full, unchanged or damaged. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { openStateFile } from '../../../src/control/adoption/state-file.ts';
import {
  FENCES_KEPT_MAX,
  formatState,
  NO_RING,
  parseState,
  type RingMemory,
  STATE_FILE_MAX_BYTES,
  type StateEntry,
} from '../../../src/control/adoption/state-format.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { manualStep } from './stages.ts';

const BLUE = Buffer.from('blue');
const AT = '2026-01-02T03:04:05Z';
const open = (file: string) => openStateFile({ file, clock: createFakeClock(), onProblem() {} });
const parse = (text: string) => parseState(Buffer.from(text));

function entryWith(ring: RingMemory): StateEntry {
  const basis = { setting: undefined, isProvisional: false };
  return {
    stage: 'label',
    basis,
    manualStep: undefined,
    cluster: undefined,
    label: BLUE.toString('hex'),
    at: AT,
    ring,
  };
}

function readBack(entries: readonly StateEntry[]) {
  const text = formatState(new Map(entries.map((entry, i) => [`fence-${i}`, entry])), new Map());
  const state = parse(text);
  if (typeof state === 'string') throw new Error(state);
  return { bytes: text.length, entries: [...state.entries.values()] };
}

t.test('what a fence has learned about its app survives a restart', async (t) => {
  const label = Uint8Array.from(BLUE);
  for (const app of [
    { label, wire: 'own', takesAny: true },
    { label, wire: 'none' },
  ] as const) {
    const entry = entryWith({ ...NO_RING, labelVerification: { runId: 'a', verifies: true }, app });
    t.strictSame(readBack([entry]).entries, [entry]);
  }
});

t.test('large rings share the file, and each keeps its most recent addresses', async (t) => {
  const members = Array.from({ length: 16 }, () => ({ name: 'm'.repeat(120), port: 7946 }));
  const addresses = Array.from({ length: 1_000 }, (_, i) => ({
    address: `10.0.${i >> 8}.${i & 255}`,
    atMs: i,
    ownMs: 0,
    sharedMs: 0,
    members,
  }));
  const large = entryWith({ ...NO_RING, addresses });
  const { bytes, entries } = readBack([large, large, entryWith(NO_RING)]);
  t.ok(bytes > STATE_FILE_MAX_BYTES * 0.7 && bytes < STATE_FILE_MAX_BYTES, `${bytes} bytes`);
  t.strictSame(
    entries.map(({ ring }) => ring.addresses[0]?.atMs),
    [999, 999, undefined],
  );
});

t.test('an unusable file is described by what is wrong with it', async (t) => {
  matches(t, parse('{'), /not JSON$/);
  matches(t, parse('null'), /not a JSON object/);
  matches(t, parse('{"version":3}'), /a newer release/);
  matches(t, parse('{"version":"3"}'), /no known version/);
  matches(t, parse('{"version":2,"fences":{"a":{}}}'), /^fence entry 1 /);
});

t.test('a merge that was seen for only an instant is kept', async (t) => {
  const merges = new Map([['ours', [{ ring: 'theirs', from: AT, until: AT }]]]);
  matches(t, parse(formatState(new Map(), merges)), { merges });
});

t.test('the oldest fences are dropped, so that the file can always be read', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const state = await open(file);
  await Promise.all(Array.from({ length: FENCES_KEPT_MAX + 1 }, (_, i) => state.save(`${i}`, BLUE, 'label')));
  const next = await open(file);
  t.strictSame([next.stageOf('0', BLUE), next.stageOf('1', BLUE)], [undefined, 'label']);
  await next.clear();
  t.equal((await open(file)).stageOf('1', BLUE), undefined);
});

t.test('the file is not written for an unchanged stage, or for a ring without a stage', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const state = await open(file);
  await state.save('a', BLUE, 'label');
  rmSync(file);
  await state.save('a', BLUE, 'label');
  await state.saveRing('b', BLUE, NO_RING);
  t.notOk(existsSync(file));
  await state.save('a', BLUE, 'label', manualStep('up', 'label'));
  await state.discard();
  t.notOk(existsSync(file), 'a file that this process has created is deleted');
});
