/** Keeps the kernel fallback's list of allowed addresses up to date. */
import { isDeepStrictEqual } from 'node:util';
import type { KnownAddresses } from '../../proxy/contract.ts';
import type { RingMemory } from '../adoption/state-format.ts';
import type { FenceEvidence } from './evidence.ts';
import { TABLE_EVERY_MS } from './kernel-path.ts';
import type { FenceParts } from './parts.ts';
import { applyRules } from './rules.ts';

/** Returns a function to call every few seconds. `before` is the content of the state file at startup. */
export function createKernelFallbackSync(
  parts: Pick<FenceParts, 'settings' | 'rules' | 'context' | 'path' | 'app'>,
  evidence: Pick<FenceEvidence, 'knownAddresses'>,
  before: Pick<RingMemory, 'addresses'>,
): () => void {
  const { mode } = parts.settings.current;
  let published: KnownAddresses | undefined;
  /**
   * The addresses that the members had when gossip last passed through the fence. On a host, another program may have
   * kept gossip from reaching the fence since boot, so the fence may never see a member. To detect that fault, the
   * fence needs to know some addresses. So on a host, this list starts with the addresses from the state file.
   */
  let seen: readonly string[] =
    mode.kind === 'transparent' && mode.host !== undefined ? before.addresses.map(({ address }) => address) : [];
  let hasHadMembers = false;
  let tableDueMs = 0;
  return () => {
    if (mode.kind !== 'transparent' || mode.whenDown === 'closed') return;
    const known = evidence.knownAddresses();
    const isBlocked = parts.path.isBlocked?.() === true;
    hasHadMembers ||= known.members.length > 0;
    // While a fault keeps gossip from passing through the fence, the fence hears from no members and would eventually
    // forget them. So keep the last list of members. Until the fault ends, the fence can learn of new members only from
    // the app's member table.
    if (hasHadMembers && !isBlocked) seen = known.members;
    if (isBlocked && parts.context.now() >= tableDueMs) {
      tableDueMs = parts.context.now() + TABLE_EVERY_MS;
      void parts.app.refreshView();
    }
    const addresses = { ...known, members: [...new Set([...seen, ...known.members])] };
    if (!isDeepStrictEqual(addresses, published)) void applyRules(parts, { addresses });
    published = addresses;
  };
}
