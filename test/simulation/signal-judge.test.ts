import t from 'tap';
import { matches } from '../matches.ts';
import { judgeSignals, type SignalMoment } from './signal-judge.ts';

const NOW_MS = 1_000_000;

/** Judges one report, in which the signal `bad` is bad. */
function faultsOf(kind: string, bad: string | undefined, changes: Partial<SignalMoment> = {}): string {
  const signals = bad === undefined ? [] : [{ name: bad, state: 'bad', text: 'Seen.', since: 'then' }];
  return judgeSignals({
    nowMs: NOW_MS,
    reports: [{ source: 'it', kind, isHealthy: kind !== 'unsure', findings: [], signals }],
    gatewaysUpSinceMs: 0,
    incompleteSinceMs: undefined,
    troubledMs: 0,
    tamperedMs: 0,
    ...changes,
  }).join('\n');
}

t.test('a member that stays missing must be reported', async (t) => {
  t.equal(faultsOf('no_merge_seen', undefined, { incompleteSinceMs: NOW_MS - 85_000 }), '');
  matches(t, faultsOf('no_merge_seen', undefined, { incompleteSinceMs: NOW_MS - 90_000 }), /missing for 90 s/);
});

t.test('a bad signal needs a reason, and must change the verdict', async (t) => {
  matches(t, faultsOf('unsure', 'exchanges'), /although nothing is wrong/);
  t.equal(faultsOf('unsure', 'exchanges', { troubledMs: NOW_MS }), '');
  matches(t, faultsOf('unsure', 'freshness', { troubledMs: NOW_MS }), /although nothing is wrong/);
  t.equal(faultsOf('unsure', 'freshness', { tamperedMs: NOW_MS }), '');
  matches(t, faultsOf('own', 'harm', { tamperedMs: NOW_MS }), /healthy, but harm is bad/);
});
