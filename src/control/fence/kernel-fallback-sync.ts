/** Keeps up to date the addresses that the kernel fallback allows while the fence is down. */
import { isDeepStrictEqual } from 'node:util';
import type { KnownAddresses } from '../../proxy/contract.ts';
import type { RingMemory } from '../adoption/state-file.ts';
import type { FenceEvidence } from './evidence.ts';
import { TABLE_EVERY_MS } from './kernel-path.ts';
import type { FenceParts } from './parts.ts';

/** Returns a function to call every few seconds. `before` is the content of the state file at startup. */
export function createKernelFallbackSync(
  fence: Pick<FenceParts, 'app' | 'config' | 'path' | 'context' | 'setRules'>,
  evidence: Pick<FenceEvidence, 'knownAddresses'>,
  before: Pick<RingMemory, 'addresses'>,
): () => void {
  const { mode } = fence.config;
  let published: KnownAddresses | undefined;
  /**
   * The members' addresses as of the last time that gossip passed through the fence. On a host, gossip may have been
   * blocked since boot, so that no member is ever seen. The addresses from the state file are then the only way to
   * detect the blockage.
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
    // A blocked fence sees no gossip, and would eventually forget its members, so keep the last list. It can learn of
    // new members only from the app's table.
    if (hasHadMembers && !isBlocked) seen = known.members;
    if (isBlocked && fence.context.now() >= tableDueMs) {
      tableDueMs = fence.context.now() + TABLE_EVERY_MS;
      void fence.app.refreshView();
    }
    const addresses = { ...known, members: [...new Set([...seen, ...known.members])] };
    if (!isDeepStrictEqual(addresses, published)) void fence.setRules({ addresses });
    published = addresses;
  };
}
