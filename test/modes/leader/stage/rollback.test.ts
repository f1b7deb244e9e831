import t from 'tap';
import { rollbackOf, withRollbackCommand } from '../../../../src/modes/leader/stage/rollback.ts';
import {
  digestOf,
  type RingStatus,
  readStatus,
  toFleetStepFields,
} from '../../../../src/modes/leader/status/status.ts';
import { reportedFence } from '../reports.ts';

const STATUS: RingStatus = { observedGeneration: 1, installation: 'ours', conditions: [] };
const command = (kind: 'up' | 'down', stage: 'observe' | 'accept') => ({ kind, stage, sequence: 4, atMs: 900 });

t.test('the stored command lowers the ring, and this release reads the real one', async (t) => {
  for (const [real, stored] of [
    [undefined, { sequence: 1, atMs: 1 }],
    [command('up', 'accept'), { sequence: 5, atMs: 901 }],
    [command('down', 'accept'), { sequence: 5, atMs: 901 }],
    [command('down', 'observe'), { sequence: 4, atMs: 900 }],
  ] as const) {
    const status = { ...STATUS, ...toFleetStepFields(real), rollback: { isActive: true } };
    const written = JSON.parse(JSON.stringify(withRollbackCommand(status)));
    t.strictSame(written.manualStep, { kind: 'down', stage: 'observe', ...stored });
    t.equal(digestOf(readStatus(written)), digestOf(status));
  }
  t.equal(withRollbackCommand(STATUS), STATUS, 'other rings are stored as they are');
});

t.test('one fence is enough, and the answer outlasts fences that do not know it yet', async (t) => {
  const needs = (answers: readonly (boolean | undefined)[], before: RingStatus) =>
    rollbackOf(
      answers.map((wouldLastReleaseReject) => reportedFence('10.0.0.1', { wouldLastReleaseReject })),
      before,
    );
  const needed = { ...STATUS, rollback: { isActive: false } };
  t.strictSame(needs([undefined], needed), { isActive: true });
  t.equal(needs([undefined], STATUS), undefined);
  t.equal(needs([undefined, false], needed), undefined);
  const first = { ...STATUS, rollback: needs([false, true], STATUS) };
  t.strictSame(withRollbackCommand(first), needed, 'no command is stored while a CRD may prune the key');
});
