/**
 * `ringfence watch`: shows the live overview of a running process. On a terminal it draws a full screen, and otherwise
 * it prints one line per change.
 */

import { EXIT } from '../../../base/process/exit.ts';
import { styleOf } from '../../../base/terminal/style.ts';
import type { Overview } from '../../../report/admin/overview/model.ts';
import { noSuchFence, noSuchRing } from '../client/admin.ts';
import { followEvents, type Update } from '../client/events.ts';
import { isOffOrRetired } from '../client/off.ts';
import type { AdminFlags } from '../client/overview.ts';
import { type Choice, chosenRings } from '../client/overview.ts';
import { printChanges } from './changes.ts';
import { showLive } from './live.ts';

/**
 * Runs until the user presses q, a signal arrives, or the program that reads the output closes the pipe. Rejects with a
 * CliError if no fence answers at the start, or if the chosen fence or ring does not exist.
 */
export async function watch(flags: AdminFlags): Promise<number> {
  const ending = new AbortController();
  const quit = () => ending.abort();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT']) process.on(signal, quit);
  process.stdout.on('error', quit);
  const updates = chosenUpdates(followEvents(flags, ending.signal), flags);
  await (styleOf(process.stdout).canRedraw ? showLive(updates, quit) : printChanges(updates, process.stdout));
  return EXIT.ok;
}

/**
 * Filters the updates by the chosen ring. The ring must exist in the first overview. It may be missing from later ones,
 * because a gateway's pods come and go.
 */
async function* chosenUpdates(all: AsyncIterable<Update>, choice: Choice): AsyncGenerator<Update> {
  let isFirst = true;
  for await (const update of all) {
    if (update.kind !== 'overview' || (choice.fence ?? choice.ring) === undefined) {
      yield update;
      continue;
    }
    const rings = chosenRings(update.overview, choice);
    const isOff = isOffOrRetired(update.overview);
    if (isFirst && rings.length === 0 && !isOff) throw notFound(update.overview, choice);
    isFirst = false;
    const head = `${choice.fence ?? choice.ring} no longer has a fence here`;
    const verdict = rings[0]?.verdict ?? { kind: 'unsure', head, text: '', short: '' };
    yield isOff ? update : { ...update, overview: { ...update.overview, verdict, rings } };
  }
}

function notFound({ rings }: Overview, { fence = '', ring }: Choice): Error {
  const ids = rings.map(({ id }) => id);
  if (ring !== undefined && !ids.includes(ring)) return noSuchRing(ring, ids);
  const names = rings.flatMap(({ id, fences }) => (ring === undefined || id === ring ? fences : []));
  return noSuchFence(fence, names);
}
