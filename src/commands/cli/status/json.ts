/** `ringfence status --json`. */

import type { Overview } from '../../../report/admin/overview/model.ts';
import { remoteRings } from '../client/cluster.ts';
import { handoverOf } from '../client/handover.ts';
import { type Choice, chosenRings } from '../client/overview.ts';
import { signalsOf } from '../client/signals.ts';

/** Prints the admin API's response, and adds the health of the chosen rings if there is an overview. */
export function printJson(answer: object, overview: Overview | undefined, choice: Choice): void {
  const rings = [...chosenRings(overview, choice), ...remoteRings(overview, choice)].map((ring) => ({
    id: ring.id,
    verdict: ring.verdict,
    signals: signalsOf(ring),
    labelHandover: handoverOf(ring),
  }));
  process.stdout.write(`${JSON.stringify(overview === undefined ? answer : { ...answer, rings }, null, 2)}\n`);
}
