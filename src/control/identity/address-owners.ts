/**
 * Detects that a member's address has a new owner, such as another pod that reuses it. To check an address, the fence
 * pings the member by name. A slow member has about nine seconds to respond. The check runs before the app's gossip is
 * sent to the address, and when gossip shows signs of another ring. Member lists and broadcasts wait for the result,
 * because sending them to a new owner could merge two rings. The app's own pings wait at most 50 ms. After that, the
 * fence forwards them without their piggybacked broadcasts.
 *
 * The ping is skipped if the TCP handshake carries the ring's tag (protocol/ring-tag.ts). A new owner that sends no
 * cluster label also goes undetected in these cases:
 * - It has the previous member's name, or no member or idle pod was known at its address.
 * - It gets the address just after the member's last response, or uses another port at an address where a member
 *   responds.
 * - Its address is in `admit.cidrs`, and has been blocked for DNS_AGE_MS.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { mayHaveNewOwner } from '../../core/policy/admission.ts';
import type { Fleet } from '../probe/fleet.ts';
import type { IdentityOutcome, IdentityProbe } from '../probe/identity-probe.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';

/**
 * The fence tracks at most this many addresses at which a member has stopped responding. A ring with thousands of
 * members has hundreds of such addresses after a rolling restart.
 */
const CHANGED_MAX = 4_096;
/** How stale a DNS response can be because of caching (CoreDNS: 30 s). */
const DNS_ANSWER_MS = 30_000;

export interface AddressOwnersOptions {
  readonly clock: Clock;
  /** Returns the members that gossip lists at the address, whether alive or gone. */
  at(address: string): readonly ProbeTarget[];
  /**
   * Whether the address recently belonged to an idle pod. Such a pod is not a member, so it cannot respond to a ping.
   * Only its fence can prove that the pod still has the address.
   */
  wasIdle(address: string): boolean;
  readonly probeIdentity: IdentityProbe;
  /** When the address last sent our label, or 0 if never. */
  ownLabelMs(address: string): number;
  /**
   * Whether the address is on the allowlist, and DNS has responded since `sinceMs`. An address that has disappeared
   * from DNS does not count, although it stays on the allowlist for a grace period.
   */
  isAllowlisted(address: string, sinceMs: number): boolean;
  /** Called with every address that may have a new owner. */
  onChange(changed: readonly string[]): void;
}

interface AddressOwners {
  /** Checks who has `address`, and resolves after `onChange` has received the result. Never rejects. */
  check(address: string): Promise<void>;
}

export function createAddressOwners(options: AddressOwnersOptions): AddressOwners {
  const { clock } = options;
  const share = createSingleFlight<void>();
  /** Maps each address to the time since which no member has responded there. */
  const silent = new Map<string, number>();
  const changed = new Set<string>();

  const note = (address: string, sinceMs: number | undefined, hasChanged: boolean): void => {
    if (sinceMs === undefined) silent.delete(address);
    else silent.set(address, sinceMs);
    const before = changed.size;
    if (hasChanged) changed.add(address);
    else changed.delete(address);
    const isNew = changed.size !== before;
    const [oldest] = silent.keys();
    if (silent.size > CHANGED_MAX && oldest !== undefined) {
      silent.delete(oldest);
      changed.delete(oldest);
    }
    if (isNew) options.onChange([...changed]);
  };

  /** `isKnown` is true if the address is known to belong to a member, or to a pod that does not use its gossip port. */
  const applyOutcome = (address: string, found: IdentityOutcome, isKnown: boolean, askedMs: number): void => {
    // If no response arrives in time, assume that the address has a new owner. That is the safer mistake: a member that
    // misses a broadcast catches up with the next push/pull, but a merge is permanent. If the fence cannot probe at
    // all, the state of the address does not change.
    if (found === 'unable' && !silent.has(address)) return;
    // `sinceMs` is when the member stopped responding. If nothing accepts connections at the address (`nobody`),
    // another pod may still get the address at any moment. Earlier evidence about the owner then proves nothing, so
    // `sinceMs` restarts from the current time.
    const sinceMs = found === 'nobody' ? clock.now() : (silent.get(address) ?? askedMs);
    const answered = found === 'answered';
    const showedLabel = options.ownLabelMs(address) >= sinceMs;
    const silentMs = clock.now() - sinceMs;
    const isAllowlisted = options.isAllowlisted(address, sinceMs + DNS_ANSWER_MS);
    const hasChanged = mayHaveNewOwner({ isKnown, answered, showedLabel, silentMs, isNamed: isAllowlisted });
    note(address, isKnown && !answered && !showedLabel ? sinceMs : undefined, hasChanged);
  };

  const probeOwner = async (address: string): Promise<void> => {
    const askedMs = clock.now();
    const members = options.at(address);
    const isKnown = members.length > 0 || options.wasIdle(address);
    const found = isKnown ? await options.probeIdentity(address, members, true) : 'silent';
    applyOutcome(address, found, isKnown, askedMs);
  };

  return { check: (address) => share(address, () => probeOwner(address)) };
}

/** How many suspected foreign members are pinged per round. The others follow in later rounds. */
const PINGED_MAX = 16;

interface ForeignMemberWatchOptions {
  readonly gossip: Pick<GossipView, 'foreignMembers'>;
  readonly fleet: Pick<Fleet, 'queryNewMembers' | 'fencedMembers'>;
  members(): Parameters<Fleet['queryNewMembers']>[0];
  /** Must have no `secondaryChecks`, so that only the suspect's own response counts. */
  readonly probeIdentity: IdentityProbe;
  now(): number;
}

/**
 * Returns a function that checks for foreign members. Each call does two things:
 * - It pings, by name, the members that look foreign in gossip (gossip/merge/foreign-members.ts).
 * - It asks each new member's fence for the name of its app.
 *
 * The responses can raise a merge alarm. The checks never overlap, and the returned promise never rejects.
 */
export function createForeignMemberWatch({
  gossip,
  fleet,
  members,
  probeIdentity,
  now,
}: ForeignMemberWatchOptions): () => Promise<void> {
  const { foreignMembers } = gossip;
  /**
   * The position in the list of suspected foreign members at which the next batch of pings starts. That way a member
   * that does not respond is pinged again only after the others have had their turn.
   */
  let from = 0;
  const pingSuspects = async (): Promise<void> => {
    const suspects = foreignMembers.suspects(now());
    from = from < suspects.length ? from : 0;
    const asked = suspects.slice(from, from + PINGED_MAX);
    from += PINGED_MAX;
    await Promise.all(
      asked.map(async (suspect) => {
        if ((await probeIdentity(suspect.address, [suspect])) === 'answered') foreignMembers.answered(suspect, now());
      }),
    );
  };
  const probeMembers = async (): Promise<void> => {
    await Promise.all([pingSuspects(), fleet.queryNewMembers(members())]);
    for (const { member, address, label, atMs } of fleet.fencedMembers())
      foreignMembers.guarded(member, address, label, atMs);
  };
  const once = createSingleFlight<void>();
  return () => once('', probeMembers);
}
