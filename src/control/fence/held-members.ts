/** Keeps the addresses current that the kernel passes while the fence is away. */
import { isDeepStrictEqual } from 'node:util';
import type { KnownAddresses } from '../../proxy/contract.ts';
import type { RingMemory } from '../adoption/state-file.ts';
import type { FenceEvidence } from './evidence.ts';
import { TABLE_EVERY_MS } from './kernel-path.ts';
import type { FenceParts } from './parts.ts';

/** Returns a function to call every few seconds. `before` is what the state file had at the start. */
export function keepHoldCurrent(
  fence: Pick<FenceParts, 'app' | 'config' | 'path' | 'context' | 'setRules'>,
  evidence: Pick<FenceEvidence, 'knownAddresses'>,
  before: Pick<RingMemory, 'addresses'>,
): () => void {
  const { mode } = fence.config;
  let told: KnownAddresses | undefined;
  /**
   * The members at the last time that gossip passed the fence. A host may be blocked from its boot on, so that gossip never names a member. Without
   * those of the state file, the fence would have no address with which to find that out.
   */
  let seen: readonly string[] =
    mode.kind === 'transparent' && mode.host !== undefined ? before.addresses.map(({ address }) => address) : [];
  let hasHadMembers = false;
  let tableDueMs = 0;
  return () => {
    if (mode.kind !== 'transparent' || mode.whenDown === 'closed') return;
    const known = evidence.knownAddresses();
    const isBlocked = fence.path.isBlocked?.() === true;
    hasHadMembers ||= known.members.length > 0;
    // A blocked fence sees no gossip, and would forget the silent members in the end. Of new ones, only the app can tell.
    if (hasHadMembers && !isBlocked) seen = known.members;
    if (isBlocked && fence.context.now() >= tableDueMs) {
      tableDueMs = fence.context.now() + TABLE_EVERY_MS;
      void fence.app.refreshView();
    }
    const addresses = { ...known, members: [...new Set([...seen, ...known.members])] };
    if (!isDeepStrictEqual(addresses, told)) void fence.setRules({ addresses });
    told = addresses;
  };
}
