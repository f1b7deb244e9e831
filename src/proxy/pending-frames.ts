/**
 * Queues frames while the fence looks up their peer. A lookup, called a "question" in the code, queries DNS, the member
 * or another fence. Some lookups find out who the peer is. The others are presence checks, which find out whether a
 * member still has its address.
 *
 * The queue limits the number of frames, their total size, the lookup rate and the waiting time. If a frame does not
 * fit into the queue, the fence evaluates it without a lookup.
 *
 * PendingFramesQueue has no timer, so its owner must call `expire`. In the engine thread, the engine's loop makes that
 * call. In the main thread, createTimedPendingFrames makes it.
 *
 * A flood with spoofed sources must not overload DNS or the members, or crowd out lookups of real members. So peers
 * whose address is known to be real (UnclearPeer.reached) have their own rate limit, and half of the queue is reserved
 * for them. In addition, each peer may use only a small part of the queue.
 */
import type { AdmissionRules } from '../core/policy/admission.ts';
import { createTokenBucket } from './collections.ts';
import type { PendingFrames, UnclearPeer } from './contract.ts';

/**
 * The maximum number of queued frames. It is several times the number of frames that one member receives per second in
 * a ring of 1,000 members.
 */
export const WAITING_MAX = 4_096;
/** The maximum number of queued frames per peer: several times what one peer gossips within the default wait. */
export const WAITING_PER_PEER_MAX = 64;
/** The share of the queue that peers with a possibly spoofed address may use. */
const UNREACHED_SHARE = 0.5;
/** The rate limits on lookups, for peers whose address is known to be real and for all others. */
const REACHED_BURST = 100;
const REACHED_PER_SECOND = 50;
const UNREACHED_BURST = 40;
const UNREACHED_PER_SECOND = 20;
/**
 * The cooldown after a lookup has finished or timed out. During it the peer is not looked up again, and its frames are
 * evaluated immediately.
 */
export const ASK_AGAIN_MS = 1_000;
/**
 * After the fence checks that a member still has its address, the result is valid for this long. The address can be
 * reassigned within a second of the member's death. The gossip of a busy ring causes about 15 such checks per second.
 */
export const PRESENCE_VALID_MS = 200;
/**
 * Push/pulls and broadcasts may have to wait while the fence checks that a member still has its address. Their timeout
 * is at least this long, because delivering them late is better than delivering them to a member of another ring.
 */
export const PRESENCE_WAIT_MS = 10_000;
/**
 * How long a packet that contains a memberlist probe may wait while the fence checks that the destination member still
 * has its address. The time counts from the start of the check. When it expires, the fence sends the packet without its
 * broadcasts. The wait is short because a late probe makes members suspect each other. Each suspicion then causes more
 * broadcasts that need a check.
 */
export const PROBE_WAIT_MS = 50;
/** The most lookups that are remembered. A peer whose lookup was evicted may be looked up again. */
const REMEMBERED_MAX = 4_096;

/** Whether the fence has any way to look up a peer. */
export function canAsk({ byListing, asksMembers }: Pick<AdmissionRules, 'byListing' | 'asksMembers'>): boolean {
  return byListing || asksMembers;
}

export interface PendingFramesOptions {
  canAsk(): boolean;
  /**
   * Whether the fence is still determining its initial stage. Until that stage is known, every frame waits, unless
   * `answered` names its peer.
   */
  starting(): boolean;
  /**
   * Starts a lookup of `peer`. The implementation must call `answered` when the lookup ends, and never synchronously.
   * `question` is the lookup's sequence number, which starts at 1.
   */
  ask(peer: UnclearPeer, question: number): void;
  /** Returns monotonic time in milliseconds. */
  now(): number;
  /** The longest time that a frame waits. If 0, frames do not wait, but their peers are still looked up. */
  readonly waitMs: number;
  readonly bytesMax: number;
}

interface Waiting {
  readonly peer: UnclearPeer;
  readonly bytes: number;
  /** The sequence number of the lookup that the frame waits for, or 0 if it only waits for the initial stage. */
  readonly question: number;
  readonly untilMs: number;
  again(): void;
}

/** The most recent lookup of a peer. */
interface Asked {
  readonly question: number;
  readonly about: About;
  readonly atMs: number;
  isAnswered: boolean;
  /** Frames wait for the result until this time. */
  openUntilMs: number;
  /** The peer is not looked up again until this time. */
  restsUntilMs: number;
}

/**
 * The kinds of lookup, which are tracked separately for each address:
 * - `presence` checks whether the member still has the address.
 * - `app` queries the app for its label.
 * - `reached` identifies a peer whose address is known to be real, and `unreached` one whose address may be spoofed.
 *   The `reached` lookup is more thorough. It has its own cooldown, so that a spoofed datagram cannot suppress it.
 * - `observed` identifies the peer at `observe`. It is the least thorough, so its result is not reused at the next
 *   stage.
 */
const ABOUT = ['presence', 'app', 'reached', 'unreached', 'observed'] as const;
type About = (typeof ABOUT)[number];

function aboutOf({ reached, mayHaveLeft = false, appFrame }: UnclearPeer): About {
  if (appFrame !== undefined) return 'app';
  if (mayHaveLeft) return 'presence';
  return reached ? 'reached' : 'unreached';
}

function keyOf(address: string, about: About): string {
  return `${about} ${address}`;
}

export class PendingFramesQueue implements PendingFrames {
  readonly #options: PendingFramesOptions;
  readonly #buckets = {
    reached: createTokenBucket(REACHED_BURST, REACHED_PER_SECOND),
    unreached: createTokenBucket(UNREACHED_BURST, UNREACHED_PER_SECOND),
  };
  /** The queued frames, in order of arrival. */
  #waiting: Waiting[] = [];
  /** When the first queued frame times out. Cached, because the engine thread reads it in every turn. */
  #nextEndMs = Number.POSITIVE_INFINITY;
  readonly #ofPeer = new Map<string, number>();
  readonly #used = { frames: 0, bytes: 0, unreachedFrames: 0, unreachedBytes: 0 };
  /** The most recent lookups, ordered by their start. */
  readonly #asked = new Map<string, Asked>();
  #questions = 0;

  constructor(options: PendingFramesOptions) {
    this.#options = options;
  }

  wait(peer: UnclearPeer, bytes: number, again: () => void): boolean {
    const { canAsk, starting, waitMs } = this.#options;
    const atStart = starting();
    if (!atStart && !canAsk()) return false;
    const nowMs = this.#options.now();
    const before = this.#questions;
    const question = this.#questionAbout(peer, aboutOf(peer), nowMs);
    const untilMs = this.#endOfWait(peer, nowMs);
    const waits = waitMs > 0 && untilMs > nowMs && (atStart || question > 0) && this.#hasRoom(peer, bytes);
    if (waits) this.#add({ peer, bytes, question, untilMs, again });
    if (question > before) this.#options.ask(peer, question);
    return waits;
  }

  ask(peer: UnclearPeer): void {
    if (!this.#options.canAsk()) return;
    const before = this.#questions;
    const question = this.#questionAbout(peer, 'observed', this.#options.now());
    if (question > before) this.#options.ask(peer, question);
  }

  answered(address?: string, upTo = this.#questions): void {
    // While the fence is still determining its initial stage, it releases frames only for a specific address.
    const isStarting = this.#options.starting();
    if (isStarting && address === undefined) return;
    const nowMs = this.#options.now();
    for (const key of address === undefined ? this.#asked.keys() : ABOUT.map((about) => keyOf(address, about))) {
      const asked = this.#asked.get(key);
      if (asked === undefined || asked.question > upTo) continue;
      asked.isAnswered = true;
      if (asked.openUntilMs <= nowMs) continue;
      asked.openUntilMs = nowMs;
      // If the process is busy, the reply to a presence check may already be old when it is read. So that result
      // expires a fixed time after the lookup started, not after it ended.
      asked.restsUntilMs = asked.about === 'presence' ? asked.atMs + PRESENCE_VALID_MS : nowMs + ASK_AGAIN_MS;
    }
    // A frame with `question` 0 has no lookup. It was only waiting for the fence to determine its initial stage.
    const ends = ({ question, peer }: Waiting) =>
      (question === 0 && !isStarting) || (question <= upTo && (address === undefined || address === peer.address));
    this.#release(ends);
  }

  /**
   * Releases the frames that have timed out at `nowMs`. Returns the time of the next timeout, or undefined if the queue
   * is empty.
   */
  expire(nowMs: number): number | undefined {
    if (this.#nextEndMs <= nowMs) this.#release(({ untilMs }) => untilMs <= nowMs);
    return this.#waiting.length === 0 ? undefined : this.#nextEndMs;
  }

  isUnanswered(address: string): boolean {
    // If `waitMs` is 0, frames never wait. The fence then sends every broadcast before it can confirm that the member
    // still has its address. So with that setting, an unanswered check must not block broadcasts.
    return this.#options.waitMs > 0 && this.#asked.get(keyOf(address, 'presence'))?.isAnswered === false;
  }

  #endOfWait(peer: UnclearPeer, nowMs: number): number {
    if (peer.isUrgent !== true) return nowMs + this.#waitMs(aboutOf(peer));
    return (this.#asked.get(keyOf(peer.address, 'presence'))?.atMs ?? nowMs) + PROBE_WAIT_MS;
  }

  #waitMs(about: About): number {
    const { waitMs } = this.#options;
    return about === 'presence' && waitMs > 0 ? Math.max(waitMs, PRESENCE_WAIT_MS) : waitMs;
  }

  waiting(): number {
    return this.#used.frames;
  }

  /**
   * Returns the sequence number of the peer's lookup. If no lookup is in progress, starts a new one. Returns 0 if the
   * cooldown or the rate limit prevents that new lookup.
   */
  #questionAbout(peer: UnclearPeer, about: About, nowMs: number): number {
    const { address, reached, needsNewAnswer = false } = peer;
    const key = keyOf(address, about);
    const restMs = about === 'presence' ? PRESENCE_VALID_MS : ASK_AGAIN_MS;
    const more = about === 'unreached' ? this.#asked.get(keyOf(address, 'reached')) : undefined;
    for (const asked of [more, this.#asked.get(key)]) {
      if (asked !== undefined && asked.openUntilMs > nowMs) return asked.question;
      if (asked !== undefined && asked.restsUntilMs > nowMs && !needsNewAnswer) return 0;
    }
    if (!this.#buckets[reached ? 'reached' : 'unreached'].take(nowMs)) return 0;
    const openUntilMs = nowMs + this.#waitMs(about);
    const question = ++this.#questions;
    this.#asked.delete(key);
    const restsUntilMs = openUntilMs + restMs;
    this.#asked.set(key, { question, about, atMs: nowMs, isAnswered: false, openUntilMs, restsUntilMs });
    if (this.#asked.size > REMEMBERED_MAX) this.#forgetOldest();
    return question;
  }

  #forgetOldest(): void {
    const [oldest] = this.#asked.keys();
    if (oldest !== undefined) this.#asked.delete(oldest);
  }

  #hasRoom({ address, reached }: UnclearPeer, bytes: number): boolean {
    const { bytesMax } = this.#options;
    const used = this.#used;
    if (used.frames >= WAITING_MAX || used.bytes + bytes > bytesMax) return false;
    if ((this.#ofPeer.get(address) ?? 0) >= WAITING_PER_PEER_MAX) return false;
    if (reached) return true;
    return (
      used.unreachedFrames < WAITING_MAX * UNREACHED_SHARE && used.unreachedBytes + bytes <= bytesMax * UNREACHED_SHARE
    );
  }

  #add(waiting: Waiting): void {
    this.#waiting.push(waiting);
    this.#nextEndMs = Math.min(this.#nextEndMs, waiting.untilMs);
    this.#count(waiting, 1);
  }

  #count({ peer: { address, reached }, bytes }: Waiting, by: 1 | -1): void {
    const used = this.#used;
    used.frames += by;
    used.bytes += by * bytes;
    if (!reached) {
      used.unreachedFrames += by;
      used.unreachedBytes += by * bytes;
    }
    const left = (this.#ofPeer.get(address) ?? 0) + by;
    if (left > 0) this.#ofPeer.set(address, left);
    else this.#ofPeer.delete(address);
  }

  /** Releases, in order, the frames for which `ends` returns true. A released frame may be queued again. */
  #release(ends: (waiting: Waiting) => boolean): void {
    const ended = this.#waiting.filter(ends);
    if (ended.length === 0) return;
    this.#waiting = this.#waiting.filter((waiting) => !ends(waiting));
    this.#nextEndMs = this.#waiting.reduce((least, { untilMs }) => Math.min(least, untilMs), Number.POSITIVE_INFINITY);
    for (const waiting of ended) this.#count(waiting, -1);
    for (const { again } of ended) again();
  }
}

export interface TimedPendingFrames extends PendingFrames {
  /** Stops the timer. Frames that are still queued are discarded, so stop the data paths first. */
  stop(): void;
}

/** Creates the main thread's queue, with a timer for the timeouts. The timer does not keep the process alive. */
export function createTimedPendingFrames(options: PendingFramesOptions): TimedPendingFrames {
  const queue = new PendingFramesQueue(options);
  let timer: NodeJS.Timeout | undefined;
  let dueMs = Number.POSITIVE_INFINITY;
  let stopped = false;
  const schedule = (delayMs: number): void => {
    clearTimeout(timer);
    dueMs = options.now() + delayMs;
    timer = setTimeout(onTime, Math.max(1, Math.ceil(delayMs))).unref();
  };
  const onTime = (): void => {
    timer = undefined;
    dueMs = Number.POSITIVE_INFINITY;
    const nowMs = options.now();
    const nextMs = queue.expire(nowMs);
    if (nextMs !== undefined && !stopped) schedule(nextMs - nowMs);
  };
  return {
    wait(peer, bytes, again) {
      const waits = !stopped && queue.wait(peer, bytes, again);
      // Set the timer for the shortest time that this frame could wait. If the frame has to wait longer, `onTime`
      // reschedules the timer.
      const delayMs = peer.isUrgent === true ? PROBE_WAIT_MS : options.waitMs;
      if (waits && options.now() + delayMs < dueMs) schedule(delayMs);
      return waits;
    },
    ask: (peer) => queue.ask(peer),
    answered: (address, upTo) => queue.answered(address, upTo),
    isUnanswered: (address) => queue.isUnanswered(address),
    waiting: () => queue.waiting(),
    stop() {
      stopped = true;
      clearTimeout(timer);
    },
  };
}
