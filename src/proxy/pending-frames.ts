/**
 * Frames that wait for an answer about their peer: who it is, or whether it still has its address. A question goes to DNS, to the member,
 * or to another fence. Frames, bytes, questions per second and time are bounded; a frame that finds no room is decided by what is known.
 * PendingFramesQueue has no timer: the engine's loop calls `expire`, and in the main thread createTimedPendingFrames does.
 *
 * A flood with forged sources must neither overload DNS and the members nor use up the questions about members. So peers with a real
 * address (UnclearPeer.reached) have a rate limit and half of the room to themselves, and no peer may use much of it.
 */
import type { AdmissionRules } from '../core/policy/admission.ts';
import { createTokenBucket } from './collections.ts';
import type { PendingFrames, UnclearPeer } from './contract.ts';

/** The most frames that wait at once: a few times what a member of a ring of 1,000 receives in a second. */
export const WAITING_MAX = 4_096;
/** Frames of one peer that wait at once: what a neighbour gossips within the default wait, several times over. */
export const WAITING_PER_PEER_MAX = 64;
/** The share of the room that peers with a possibly forged address may use. */
const UNREACHED_SHARE = 0.5;
/** The rate limits on questions, as a burst and a rate per second: about peers with a real address, and about the others. */
const REACHED_BURST = 100;
const REACHED_PER_SECOND = 50;
const UNREACHED_BURST = 40;
const UNREACHED_PER_SECOND = 20;
/** How long after an answer, or after none came in time, a peer is not asked about again, in ms. Meanwhile its frames are decided at once. */
export const ASK_AGAIN_MS = 1_000;
/**
 * How long the answer that a member still has its address is valid, in ms. Within a second of its death the address may have another owner.
 * The gossip of a busy ring causes some 15 such questions a second.
 */
export const PRESENCE_VALID_MS = 200;
/**
 * The shortest timeout for push/pulls and broadcasts that wait for the check that a member still has its address, in ms. It is better that
 * they arrive late than at another cluster's member.
 */
export const PRESENCE_WAIT_MS = 10_000;
/**
 * How long after that check began a probe stops waiting and is sent without its broadcasts, in ms. A late probe makes members suspect each
 * other, and each suspicion causes more broadcasts that need a check.
 */
export const PROBE_WAIT_MS = 50;
/** Peers whose last question is remembered; the oldest is forgotten, and may be asked about again. */
const REMEMBERED_MAX = 4_096;

/** Whether asking about a peer can help: DNS names are configured, or members can be asked by name. */
export function canAsk({ byListing, asksMembers }: Pick<AdmissionRules, 'byListing' | 'asksMembers'>): boolean {
  return byListing || asksMembers;
}

export interface PendingFramesOptions {
  /** Whether asking about a peer can help (canAsk). */
  canAsk(): boolean;
  /** Whether the stage is not known yet. Then every frame waits until it is, whatever answers come. */
  starting(): boolean;
  /** Asks about `peer`; its answer ends in `answered`, never before this returns. Questions count up from 1. */
  ask(peer: UnclearPeer, question: number): void;
  /** ms; never runs backwards. */
  now(): number;
  /** How long a frame waits at most, in ms. 0: frames do not wait, but their peers are asked about all the same. */
  readonly waitMs: number;
  /** Bytes that wait at once. */
  readonly bytesMax: number;
}

interface Waiting {
  readonly peer: UnclearPeer;
  readonly bytes: number;
  /** The number of the question about its peer; 0: there is none, and it only waits for the stage. */
  readonly question: number;
  readonly untilMs: number;
  again(): void;
}

/** The last question about a peer. */
interface Asked {
  readonly question: number;
  readonly about: About;
  readonly atMs: number;
  isAnswered: boolean;
  /** Until this time, frames wait for the answer. */
  openUntilMs: number;
  /** Until this time, the peer is not asked about again. */
  restsUntilMs: number;
}

/**
 * The kinds of question about one address, which are remembered separately. `presence` asks whether its member still has it, and `app` asks the
 * app about its label. The others ask
 * who the peer is. The look-up is more thorough for a `reached` peer, and a forged datagram must not use up that question. It is least
 * thorough at `observe`, so that answer does not count at the next stage.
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
  /** In the order of arrival. */
  #waiting: Waiting[] = [];
  /** When the earliest wait ends. It is cached, because the engine reads it in every turn of its loop. */
  #nextEndMs = Number.POSITIVE_INFINITY;
  readonly #ofPeer = new Map<string, number>();
  readonly #used = { frames: 0, bytes: 0, unreachedFrames: 0, unreachedBytes: 0 };
  /** In the order of their questions. */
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
    // An answer about a peer does not end the wait for the stage.
    if (this.#options.starting()) return;
    const nowMs = this.#options.now();
    for (const key of address === undefined ? this.#asked.keys() : ABOUT.map((about) => keyOf(address, about))) {
      const asked = this.#asked.get(key);
      if (asked === undefined || asked.question > upTo) continue;
      asked.isAnswered = true;
      if (asked.openUntilMs <= nowMs) continue;
      asked.openUntilMs = nowMs;
      // A member's presence is valid from the time of the question, because a busy process reads the answer late.
      asked.restsUntilMs = asked.about === 'presence' ? asked.atMs + PRESENCE_VALID_MS : nowMs + ASK_AGAIN_MS;
    }
    // Frames without a question only waited for the stage.
    const ends = ({ question, peer }: Waiting) =>
      question === 0 || (question <= upTo && (address === undefined || address === peer.address));
    this.#release(ends);
  }

  /** Ends the waits whose time is up at `nowMs`. Returns when the next one ends, by the same clock; undefined when nothing waits. */
  expire(nowMs: number): number | undefined {
    if (this.#nextEndMs <= nowMs) this.#release(({ untilMs }) => untilMs <= nowMs);
    return this.#waiting.length === 0 ? undefined : this.#nextEndMs;
  }

  isUnanswered(address: string): boolean {
    // If frames may not wait at all, a question is always open when broadcasts are sent, so it must not block them.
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

  /** Returns the number of the open question about a peer, or of a new one. 0: none is open, and none may be asked now. */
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

  /** Ends the waits for which `ends` returns true, in their order. Their frames may wait again. */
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
  /** Ends the timer. Frames that still wait are forgotten, so stop the data paths before. */
  stop(): void;
}

/** Makes the queue of the main thread, with a timer that ends waits. The timer does not keep the process alive. */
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
      // `onTime` finds out which waits are longer than this.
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
