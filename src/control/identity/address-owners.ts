/**
 * Finds out whether a member's address has a new owner. It checks before the app's gossip leaves for the address, and when gossip shows signs of another
 * cluster.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { mayHaveNewOwner } from '../../core/policy/admission.ts';
import type { Fleet } from '../probe/fleet.ts';
import type { IdentityProbe, Outcome } from '../probe/identity-probe.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import { shareAnswers } from '../probe/shared-answers.ts';

/** The most addresses with a silent member that are kept. A ring of thousands has hundreds after a rolling restart. */
const CHANGED_MAX = 4_096;
/** How old an answer of DNS may be, because a cache on the way kept it, ms (CoreDNS: 30 s). */
const DNS_ANSWER_MS = 30_000;

export interface AddressOwnersOptions {
  readonly clock: Clock;
  /** The members that gossip names at the address, living or gone. */
  at(address: string): readonly ProbeTarget[];
  /** Whether an idle pod had the address recently. Gossip names nobody there, so only the pod's fence can show that it still has it. */
  wasIdle(address: string): boolean;
  readonly call: IdentityProbe;
  /** When the address last showed the own label; 0: never. */
  ownLabelMs(address: string): number;
  /** Whether the admission rules name the address without any grace, and DNS has answered since `sinceMs`. */
  isNamed(address: string, sinceMs: number): boolean;
  /** Gets all addresses whose owner may have changed. */
  onChange(changed: readonly string[]): void;
}

interface AddressOwners {
  /** Asks who has `address`, and resolves after `onChange` has been told the result. Never rejects. */
  ask(address: string): Promise<void>;
}

export function createAddressOwners(options: AddressOwnersOptions): AddressOwners {
  const { clock } = options;
  const share = shareAnswers<void>();
  /** For each address, since when no member has answered there. */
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

  /** `isKnown` says whether a member or an idle pod is known at the address. */
  const judge = (address: string, found: Outcome, isKnown: boolean, askedMs: number): void => {
    // Without an answer in time the address counts as changed. A broadcast that a member misses comes with the next push/pull, but a merge stays. If the
    // fence cannot ask at all, nothing changes, and an address that was silent before stays silent.
    if (found === 'unable' && !silent.has(address)) return;
    // While nobody takes connections there, the address may still go to somebody else, so the time starts anew.
    const sinceMs = found === 'nobody' ? clock.now() : (silent.get(address) ?? askedMs);
    const answered = found === 'answered';
    const showedLabel = options.ownLabelMs(address) >= sinceMs;
    const silentMs = clock.now() - sinceMs;
    const isNamed = options.isNamed(address, sinceMs + DNS_ANSWER_MS);
    const hasChanged = mayHaveNewOwner({ isKnown, answered, showedLabel, silentMs, isNamed });
    note(address, isKnown && !answered && !showedLabel ? sinceMs : undefined, hasChanged);
  };

  const look = async (address: string): Promise<void> => {
    const askedMs = clock.now();
    const members = options.at(address);
    const isKnown = members.length > 0 || options.wasIdle(address);
    const found = isKnown ? await options.call(address, members, true) : 'silent';
    judge(address, found, isKnown, askedMs);
  };

  return { ask: (address) => share(address, () => look(address)) };
}

/** How many suspected foreigners are asked at a time. The others follow in later rounds. */
const ASKED_MAX = 16;

interface ForeignerWatchOptions {
  readonly gossip: Pick<GossipView, 'foreigners'>;
  readonly fleet: Pick<Fleet, 'meet' | 'guarded'>;
  members(): Parameters<Fleet['meet']>[0];
  /** Asks only the members, without secondary checks, because a fence of ours at the address would vouch for our own member. */
  readonly call: IdentityProbe;
  now(): number;
}

/**
 * Asks the members that gossip makes look foreign (gossip/merge/foreigners.ts) by name, and asks the fences of new members which member they guard. The
 * answers raise the merge alarm. The returned function runs one round, never two at a time, and never rejects.
 */
export function createForeignerWatch({
  gossip,
  fleet,
  members,
  call,
  now,
}: ForeignerWatchOptions): () => Promise<void> {
  const { foreigners } = gossip;
  /** The next round starts at this index, so that suspects that did not answer are asked again only after the others. */
  let from = 0;
  const askByName = async (): Promise<void> => {
    const suspects = foreigners.suspects(now());
    from = from < suspects.length ? from : 0;
    const asked = suspects.slice(from, from + ASKED_MAX);
    from += ASKED_MAX;
    await Promise.all(
      asked.map(async (suspect) => {
        if ((await call(suspect.address, [suspect])) === 'answered') foreigners.answered(suspect, now());
      }),
    );
  };
  const look = async (): Promise<void> => {
    await Promise.all([askByName(), fleet.meet(members())]);
    for (const { member, address, label, atMs } of fleet.guarded()) foreigners.guarded(member, address, label, atMs);
  };
  let looking: Promise<void> | undefined;
  return () => {
    looking ??= look().finally(() => {
      looking = undefined;
    });
    return looking;
  };
}
