/**
 * Decides when a fence sends its proofs (protocol/member-proof.ts) to the ring's other pods. The fence cannot know
 * whose fence is down, or whether a proof has arrived. So every pod gets one at once, and then at growing intervals.
 * No I/O.
 */
import type { PeerTable } from '../../../core/gossip/peers.ts';
import { parseAddress } from '../../../core/protocol/address.ts';
import type { ProofKind } from '../../../core/protocol/member-proof.ts';
import type { FenceRules, HoldSettings, PeerPod } from '../../contract.ts';

export const FIRST_REPEAT_MS = 200;
/** The longest interval in a small ring. */
export const REPEAT_MS = 20_000;
/** In a large ring the interval is longer, which limits the rate of proofs. */
const REPEAT_PER_POD_MS = 200;
/** A third of the time after which the kernel forgets a silent member (MEMBER_TIMEOUT). */
export const REPEAT_MAX_MS = 300_000;
/** The most proofs that one call sends. A gateway's fences share a thread, and each must renew its lease in time. */
export const PROOFS_PER_STEP = 64;
/** Repeats are less urgent, and after a gateway's restart all of its fences have them. */
export const REPEATS_PER_STEP = 8;

type Contacts = Pick<PeerTable, 'heardMs' | 'sentTo'>;

interface Entry {
  readonly pod: PeerPod;
  readonly address: Uint8Array | undefined;
  dueMs: number;
  sentMs: number;
  /** Zero until the first proof has been sent. */
  intervalMs: number;
}

/** Whether a fence asks the others' kernel fallback to pass its gossip. */
export function provesMembership({ policy }: FenceRules, { whenDown }: Pick<HoldSettings, 'whenDown'>): boolean {
  return policy.stage !== 'observe' && whenDown !== 'closed';
}

export class ProofSchedule {
  readonly #send: (kind: ProofKind, pod: PeerPod) => void;
  readonly #peers: Contacts;
  #entries: readonly Entry[] = [];
  /** A dual-stack pod has an entry for each address. */
  #byPodUid: ReadonlyMap<string, readonly Entry[]> = new Map();
  #dueMs = Number.POSITIVE_INFINITY;
  /** A pod needs a release from only one fence. So the fences of a large ring start at different pods. */
  #nextRelease = Math.floor(Math.random() * 2 ** 16);

  constructor(send: (kind: ProofKind, pod: PeerPod) => void, peers: Contacts) {
    this.#send = send;
    this.#peers = peers;
  }

  /** The time before which `step` has nothing to do. */
  get dueMs(): number {
    return this.#dueMs;
  }

  hasPods(): boolean {
    return this.#entries.length > 0;
  }

  setPods(pods: readonly PeerPod[]): void {
    const before = new Map(this.#entries.map((entry) => [keyOf(entry.pod), entry]));
    this.#entries = pods.map((pod) => before.get(keyOf(pod)) ?? newEntry(pod));
    this.#byPodUid = Map.groupBy(this.#entries, ({ pod }) => pod.podUid);
    this.#dueMs = 0;
  }

  /**
   * Sends the proofs of membership that are due. `isMember` says whether the local kernel has the address as a member.
   * Before that, the proof would lack its DSCP mark, and the kernel would ignore the mark on the response.
   */
  step(nowMs: number, isMember: (address: string) => boolean): void {
    if (nowMs < this.#dueMs) return;
    for (const entry of this.#entries) if (entry.dueMs <= nowMs) this.#postponeAfterContact(entry, nowMs);
    const due = this.#entries.filter(({ pod, dueMs }) => dueMs <= nowMs && isMember(pod.address));
    const firsts = due.filter(({ intervalMs }) => intervalMs === 0).slice(0, PROOFS_PER_STEP);
    const repeats = due
      .filter(({ intervalMs }) => intervalMs > 0)
      .sort((a, b) => a.dueMs - b.dueMs)
      .slice(0, REPEATS_PER_STEP);
    const longestMs = Math.min(REPEAT_MAX_MS, Math.max(REPEAT_MS, REPEAT_PER_POD_MS * this.#entries.length));
    for (const entry of [...firsts, ...repeats]) {
      this.#send('member', entry.pod);
      entry.intervalMs = Math.min(longestMs, Math.max(FIRST_REPEAT_MS, 2 * entry.intervalMs));
      entry.sentMs = nowMs;
      entry.dueMs = nowMs + entry.intervalMs;
    }
    this.#dueMs = this.#entries.reduce((earliest, { dueMs }) => Math.min(earliest, dueMs), Number.POSITIVE_INFINITY);
  }

  /**
   * A pod whose gossip arrives with the ring's label mode needs no proof at that time: its fence is running, or its
   * kernel fallback passes this member's gossip too. So the interval counts from then. The first repeats are sent
   * regardless, and so is one every REPEAT_MAX_MS, because an open connection does not renew the kernel's entry.
   */
  #postponeAfterContact(entry: Entry, nowMs: number): void {
    if (entry.address === undefined || entry.intervalMs < REPEAT_MS) return;
    const contactMs = this.#isSpare(entry, nowMs) ? nowMs : this.#peers.heardMs(entry.address);
    entry.dueMs = Math.max(entry.dueMs, Math.min(contactMs + entry.intervalMs, entry.sentMs + REPEAT_MAX_MS));
  }

  /** Whether the entry is the address of a dual-stack pod that gossips only at its other address. */
  #isSpare(entry: Entry, nowMs: number): boolean {
    const isUsed = ({ address, pod }: Entry): boolean => {
      if (address === undefined) return false;
      const heardMs = this.#peers.heardMs(address);
      return (heardMs > 0 && nowMs - heardMs < REPEAT_MAX_MS) || this.#peers.sentTo(address, pod.port, nowMs);
    };
    const others = this.#byPodUid.get(entry.pod.podUid)?.filter((other) => other !== entry) ?? [];
    return others.some(isUsed) && !isUsed(entry);
  }

  /** Sends a release to all pods, or in a large ring to the next ones in turn. */
  release(): void {
    const { length } = this.#entries;
    for (let left = Math.min(length, PROOFS_PER_STEP); left > 0; left--)
      this.#send('release', (this.#entries[this.#nextRelease++ % length] as Entry).pod);
  }
}

function newEntry(pod: PeerPod): Entry {
  return { pod, address: parseAddress(pod.address), dueMs: 0, sentMs: 0, intervalMs: 0 };
}

function keyOf({ address, port, podUid }: PeerPod): string {
  return `${address} ${port} ${podUid}`;
}
