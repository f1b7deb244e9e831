/**
 * Detects that a member's address has a new owner, such as another pod that reuses it. The check pings the member by
 * name. It runs before the app's gossip is sent to the address, and when gossip shows signs of another ring. Member
 * lists and broadcasts could merge two rings, so they are not forwarded before the check. The app's own pings wait at
 * most 50 ms, and then pass without the broadcasts attached to them. A slow member has about nine seconds to respond.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { mayHaveNewOwner } from '../../core/policy/admission.ts';
import type { Fleet } from '../probe/fleet.ts';
import type { IdentityOutcome, IdentityProbe } from '../probe/identity-probe.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';

/**
 * The maximum number of addresses with an unresponsive member that are tracked. A ring of thousands has hundreds of
 * them after a rolling restart.
 */
const CHANGED_MAX = 4_096;
/** How stale a DNS response can be because of caching (CoreDNS: 30 s). */
const DNS_ANSWER_MS = 30_000;

export interface AddressOwnersOptions {
  readonly clock: Clock;
  /** Returns the members that gossip lists at the address, whether alive or gone. */
  at(address: string): readonly ProbeTarget[];
  /**
   * Whether an idle pod had the address recently. Gossip lists no member there, so only the pod's fence can prove that
   * the pod still has it.
   */
  wasIdle(address: string): boolean;
  readonly probeIdentity: IdentityProbe;
  /** When the address last sent our label, or 0 if never. */
  ownLabelMs(address: string): number;
  /**
   * Whether both of these hold: DNS has responded since `sinceMs`, and the address is on the allowlist in its own
   * right, not just for the grace period after it left DNS.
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
  /** For each address, since when no member has responded there. */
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

  /** `isKnown` is whether a member or an idle pod is known at the address. */
  const applyOutcome = (address: string, found: IdentityOutcome, isKnown: boolean, askedMs: number): void => {
    // If no response arrives in time, assume that the address has a new owner. That is the safer mistake: a member that
    // misses a broadcast catches up with the next push/pull, but a merge is permanent. If the fence cannot probe at
    // all, the state of the address does not change.
    if (found === 'unable' && !silent.has(address)) return;
    // `sinceMs` is since when the member has been silent. It restarts while nothing accepts connections at the address,
    // because the address may be given to another pod at any time until then.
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
  readonly fleet: Pick<Fleet, 'queryNewMembers' | 'guarded'>;
  members(): Parameters<Fleet['queryNewMembers']>[0];
  /**
   * The probe that pings a suspected foreign member by name. It must have no secondary checks. Those would find one of
   * our fences at the address, and so confirm our own member instead of the suspected one.
   */
  readonly probeIdentity: IdentityProbe;
  now(): number;
}

/**
 * Returns a function that runs one round of checks for foreign members. A round pings by name each member that looks
 * foreign in gossip (gossip/merge/foreign-members.ts). It also asks the fence of each new member which app that fence
 * runs for. The responses can raise a merge alarm. Rounds never overlap, and the function never rejects.
 */
export function createForeignMemberWatch({
  gossip,
  fleet,
  members,
  probeIdentity,
  now,
}: ForeignMemberWatchOptions): () => Promise<void> {
  const { foreignMembers } = gossip;
  /** The index at which the next round starts, so that unresponsive suspects are retried only after the others. */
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
    for (const { member, address, label, atMs } of fleet.guarded())
      foreignMembers.guarded(member, address, label, atMs);
  };
  let running: Promise<void> | undefined;
  return () => {
    running ??= probeMembers().finally(() => {
      running = undefined;
    });
    return running;
  };
}
