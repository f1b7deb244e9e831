/** `ringfence status --json`. */

import { asSent } from '../../../control/api/read.ts';
import type { Overview } from '../../../report/admin/overview/model.ts';
import { remoteRings } from '../client/cluster.ts';
import { handoverOf } from '../client/handover.ts';
import { type Choice, chosenRings } from '../client/overview.ts';
import { signalsOf } from '../client/signals.ts';

/** Prints the admin API's response as it was sent, except for the keys in `changes`. Adds the chosen rings' health. */
export function printJson(response: object, changes: object, overview: Overview, choice: Choice): void {
  const rings = [...chosenRings(overview, choice), ...remoteRings(overview, choice)].map((ring) => ({
    id: ring.id,
    verdict: ring.verdict,
    signals: signalsOf(ring),
    labelHandover: handoverOf(ring),
  }));
  const output = { ...(asSent(response) as object), ...changes, rings };
  process.stdout.write(`${JSON.stringify(output, (_key, value) => asSent(value), 2)}\n`);
}
