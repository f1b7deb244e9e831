/** Keeps the addresses current that the kernel passes while the fence is away. */
import { isDeepStrictEqual } from 'node:util';
import type { KnownAddresses } from '../proxy/engine.ts';
import type { FenceEvidence } from './evidence.ts';
import { TABLE_EVERY_MS } from './kernel-path.ts';
import type { FenceParts } from './parts.ts';

/** Returns a function to call every few seconds. `readTable` asks the app for its member table, and never rejects. */
export function keepHoldCurrent(
  fence: Pick<FenceParts, 'config' | 'path' | 'context' | 'setRules'>,
  evidence: Pick<FenceEvidence, 'knownAddresses'>,
  readTable: () => Promise<boolean>,
): () => void {
  let told: KnownAddresses | undefined;
  /** The members at the last time that gossip passed the fence. */
  let seen: readonly string[] = [];
  let tableDueMs = 0;
  return () => {
    const { mode } = fence.config;
    if (mode.kind !== 'transparent' || mode.whenDown === 'closed') return;
    let addresses = evidence.knownAddresses();
    if (fence.path.isBlocked?.()) {
      // The fence sees no gossip now, and would forget the silent members in the end. Of new ones, only the app can tell.
      addresses = { ...addresses, members: [...new Set([...seen, ...addresses.members])] };
      if (fence.context.now() >= tableDueMs) {
        tableDueMs = fence.context.now() + TABLE_EVERY_MS;
        void readTable();
      }
    } else {
      seen = addresses.members;
    }
    if (!isDeepStrictEqual(addresses, told)) void fence.setRules({ addresses });
    told = addresses;
  };
}
