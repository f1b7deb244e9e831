/**
 * Reconnects the app with a survivor: a running member that the app is separated from by a false failure report. Either
 * the app has declared that member dead (missing-members.ts), or the member is about to declare the app dead
 * (core/gossip/missed-refutations.ts). Fences withhold gossip from a member that does not respond, so they can prevent
 * memberlist's own recovery from a suspicion or a short network partition.
 *
 * Every fence of the ring does this, and each attempt makes two members serialise their whole state. So a fence tries
 * one survivor at a time, chosen at random, and often skips its turn. Gossip reconnects the others.
 *
 * This needs readable gossip, and may not happen if the partition outlasts `memory.window`.
 */

import { Backoff } from '../../../base/process/backoff.ts';
import { type Clock, every } from '../../../base/process/clock.ts';
import { MISSED_REFUTATION_KEPT_MS } from '../../../core/gossip/missed-refutations.ts';
import type { Contact } from '../../../core/gossip/open-joins.ts';
import { type IntroductionOptions, introduce } from './join-retries.ts';
import { halfOf, type RingHalf } from './join-veto.ts';

const POLL_INTERVAL_MS = MISSED_REFUTATION_KEPT_MS / 2;
/** The pause after each attempt doubles, also after a successful one, because the member may be declared dead again. */
const PAUSE_FIRST_MS = 2_000;
const PAUSE_MAX_MS = 60_000;
/** The pause starts from its first value again once no attempt was needed for this long. */
const QUIET_MS = 2 * PAUSE_MAX_MS;
/** The members refute their deaths in one round, exchange the refutations in the next, and are then checked. */
const ROUNDS_MAX = 3;

export interface SurvivorOptions extends Omit<IntroductionOptions, 'cutOffAt' | 'mayJoin'> {
  readonly clock: Clock;
  /** The running members that the app has declared dead. */
  survivors(): readonly Contact[];
  /** The members that are about to declare the app dead. */
  accusers(): readonly Contact[];
  /** How many members the app lists as alive, including itself. */
  aliveCount(): number;
}

/** Returns a function that stops it. */
export function reconnectSurvivors(options: SurvivorOptions): () => void {
  const { clock } = options;
  const backoff = new Backoff(PAUSE_FIRST_MS, PAUSE_MAX_MS);
  let dueMs = 0;
  let nextTurnMs = 0;
  let attempt: { readonly survivor: Contact; rounds: number } | undefined;

  const checked: IntroductionOptions = {
    ...options,
    mayJoin(ofApp, ofPeer) {
      const { isListed } = options.facts();
      const isOurs = (address: string) => options.isLocal(address) || isListed(address);
      const [here, there] = [halfOf(ofApp), halfOf(ofPeer)];
      return bringsOnlyOurs(here, there, isOurs) && bringsOnlyOurs(there, here, isOurs);
    },
  };
  const poll = async () => {
    if (clock.now() < dueMs) return;
    if (clock.now() - Math.max(dueMs, nextTurnMs) > QUIET_MS) backoff.reset();
    if (attempt === undefined) {
      const survivors = clock.now() < nextTurnMs ? [] : options.survivors();
      // All alive members miss the same survivors. With this probability, which Serf uses too, about one of their
      // fences tries each survivor. Only this fence can help an accuser.
      const skipsTurn = survivors.length > 0 && Math.random() * options.aliveCount() >= survivors.length;
      if (skipsTurn) nextTurnMs = clock.now() + backoff.next();
      attempt = pickAttempt([...(skipsTurn ? [] : survivors), ...options.accusers()]);
      if (attempt === undefined) return;
    }
    dueMs = Number.POSITIVE_INFINITY;
    // Reading the pod's addresses throws if its network namespace has disappeared.
    const outcome = await introduce(checked, attempt.survivor, attempt.rounds > 0).catch(() => undefined);
    attempt.rounds++;
    if (outcome !== 'rows_sent' || attempt.rounds === ROUNDS_MAX) attempt = undefined;
    dueMs = clock.now() + (attempt === undefined ? backoff.next() : 0);
  };
  return every(clock, POLL_INTERVAL_MS, () => void poll());
}

function pickAttempt(survivors: readonly Contact[]): { survivor: Contact; rounds: number } | undefined {
  const survivor = survivors.length > 0 ? survivors[Math.floor(Math.random() * survivors.length)] : undefined;
  return survivor && { survivor, rounds: 0 };
}

/**
 * Whether every member and hash ring instance that `other` would learn from `half` is at one of our addresses. Nobody
 * has asked for this join, and `half` may have met a ring that this fence has never seen.
 */
function bringsOnlyOurs(half: RingHalf, other: RingHalf, isOurs: (address: string) => boolean): boolean {
  const members = new Set(other.members.map(({ name }) => name));
  const instances = new Set(other.instances?.map(({ id }) => id));
  return (
    half.members.every(({ name, address }) => members.has(name) || isOurs(address)) &&
    (half.instances ?? []).every(({ id, ip }) => instances.has(id) || (ip !== undefined && isOurs(ip)))
  );
}
