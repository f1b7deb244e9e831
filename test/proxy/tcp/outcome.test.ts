import t from 'tap';
import { OutcomeWatch, STALLED_AFTER_MS } from '../../../src/proxy/tcp/outcome.ts';

/** Plays the events in order, and returns what was reported. */
function resultsOf(events: string): string[] {
  const results: string[] = [];
  let nowMs = 0;
  const watch = new OutcomeWatch(
    () => nowMs,
    (result) => results.push(result),
  );
  const actions: Record<string, () => void> = {
    silence: () => {
      nowMs += STALLED_AFTER_MS;
    },
    data: () => watch.progressed(),
    response: () => watch.responded(),
    'app-closes': () => watch.appClosed(),
    'peer-closes': () => watch.peerFinished(),
    'peer-resets': () => watch.peerReset(),
    idle: () => watch.rejected('idle_timeout'),
    rejected: () => watch.rejected('label_missing'),
  };
  for (const event of events.split(' ')) (actions[event] as () => void)();
  watch.finish();
  return results;
}

const CASES = [
  ['a push/pull', 'response peer-closes app-closes', 'completed'],
  ['a push/pull that the app closes first', 'response app-closes peer-resets', 'completed'],
  ['a slow push/pull', 'silence data silence response app-closes', 'completed'],
  ['an app that is slow to close', 'response peer-closes silence app-closes', 'completed'],
  ['a one-way message', 'app-closes silence peer-closes', 'completed'],
  ['a request that never arrives', 'silence app-closes peer-closes', 'stalled'],
  ['a response that stops halfway', 'response silence app-closes idle', 'stalled'],
  ['a one-way message that never arrives', 'app-closes silence idle', 'stalled'],
  ['a peer that drops the label', 'peer-closes app-closes', 'closed'],
  ['a peer that resets', 'response peer-resets app-closes', 'reset'],
  ['our own rejection', 'rejected app-closes', 'rejected'],
  ['a ping that is answered late', 'app-closes response peer-closes', undefined],
] as const;

t.test('each connection has at most one result', async (t) => {
  for (const [name, events, result] of CASES) t.strictSame(resultsOf(events), result ? [result] : [], name);
});
