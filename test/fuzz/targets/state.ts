/** What a fence reads of its own kind: the state file, and the answer of another fence. */
import { deepStrictEqual, ok } from 'node:assert';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openStateFile } from '../../../src/control/adoption/state-file.ts';
import { readAdminAnswer } from '../../../src/control/probe/fleet.ts';
import { STAGES } from '../../../src/core/policy/stage.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { assertPrintable } from '../checks.ts';
import { JSON_CHOICES, withOddValues } from '../json.ts';
import { defineTarget } from '../target.ts';

const LABEL = Buffer.from('ring');
const NOW_MS = Date.parse('2026-01-01T00:00:00Z');

const folder = mkdtempSync(join(tmpdir(), 'ringfence-test-'));
process.once('exit', () => rmSync(folder, { recursive: true }));

async function checkStateFile(text: string): Promise<void> {
  const file = join(folder, 'state.json');
  writeFileSync(file, text);
  const onProblem = (why = '') => assertPrintable(why);
  const state = await openStateFile({ file, clock: createFakeClock(NOW_MS), onProblem });
  const label = state.labelOf('gossip') ?? LABEL;
  const step = state.manualStepOf('gossip', label);
  for (const stage of [state.stageOf('gossip', label), step?.stage, step?.from, step?.goal]) {
    ok(stage === undefined || STAGES.includes(stage), 'a stage is a known one');
  }
  for (const { address, atMs, members } of state.ringOf('gossip', label).addresses) {
    ok(parseAddress(address) !== undefined && !Number.isNaN(atMs), 'a remembered address is an address, with a time');
    for (const { port } of members) ok(Number.isInteger(port) && port >= 0 && port <= 65_535, 'a port is a port');
  }
  await state.stop();
}

function checkAnswer(text: string): void {
  const answer = readAdminAnswer(text);
  if (answer.outcome === 'fences') deepStrictEqual(readAdminAnswer(JSON.stringify(answer)), answer);
}

const label = LABEL.toString('hex');
const remembered = {
  address: '10.0.0.1',
  atMs: NOW_MS,
  ownMs: NOW_MS,
  sharedMs: 0,
  members: [{ name: 'a', port: 7946 }],
};
const entry = { stage: 'label', heldFrom: 'enforce', label, at: new Date(NOW_MS).toISOString() };
const fence = { cluster: 'ring', label, wantedLabel: label, member: 'a', stage: 'accept', starting: false };

export const target = defineTarget({
  choices: JSON_CHOICES,
  quickRuns: 150,
  seeds: () =>
    [
      { version: 1, fences: { gossip: entry } },
      { version: 2, fences: { gossip: { ...entry, app: { label, wire: 'own', stage: 'label', takesAny: true } } } },
      { version: 2, fences: { gossip: { ...entry, ring: { transport: 'dskit', addresses: [remembered] } } } },
      { fences: [fence, { ...fence, member: null }] },
    ].map((document) => [JSON.stringify(document)]),
  async run(body, odd) {
    const text = withOddValues(body.toString(), odd);
    checkAnswer(text);
    await checkStateFile(text);
  },
});
