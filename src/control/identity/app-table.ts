/** Asks the app for its member table, because its next push/pull may be half a minute away, or minutes in a large ring. */

import type { Clock } from '../../base/process/clock.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';

const LOOK_EVERY_MS = 1_000;
/** An app that has not gossiped after this many looks is not asked. */
const LOOKS_MAX = 30;

export interface AppTableOptions {
  readonly clock: Clock;
  readonly gossip: Pick<GossipView, 'tableMs' | 'appTable'>;
  /** Undefined until the app's own frames have shown how to speak to it, so that it logs no error. */
  contact(): Omit<Contact, 'atMs'> | undefined;
  toApp(contact: Omit<Contact, 'atMs'>): Promise<PushPullAnswer>;
  /** The shield's limit. A larger table must pass through the fence, where it is recorded as an objection to `accept`. */
  readonly rowsMax: number;
}

/** Resolves to whether the table was read. Never rejects. */
export async function readAppTable({ clock, gossip, contact, toApp, rowsMax }: AppTableOptions): Promise<boolean> {
  const to = contact();
  // The pod's network namespace may disappear while its addresses are read.
  const answer = to && (await toApp(to).catch(() => undefined));
  if (to === undefined || answer?.outcome !== 'table' || answer.rows.length > rowsMax) return false;
  gossip.appTable({ ...to, atMs: clock.now() }, answer.rows);
  return true;
}

/**
 * For an app that was running before its fence. Until a table was read, no step is safe, and no member is stripped for having the name of another ring's
 * pod. Asks at most once. Returns a function that stops it.
 */
export function askFirstTable(options: AppTableOptions): () => void {
  const { clock, gossip, contact } = options;
  const look = (looksLeft: number) => {
    if (gossip.tableMs() > 0 || looksLeft === 0) return;
    if (contact() !== undefined) void readAppTable(options);
    else cancel = clock.after(LOOK_EVERY_MS, () => look(looksLeft - 1));
  };
  let cancel = clock.after(LOOK_EVERY_MS, () => look(LOOKS_MAX));
  return () => cancel();
}
