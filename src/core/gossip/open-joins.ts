/**
 * Tracks joins that have not succeeded. While a pod has no fence yet, joins can fail in both directions: our fence
 * rejects the pod's join, and the pod rejects our join because it carries the cluster label. Many apps join only once,
 * so the fence remembers these peers and retries the join later (identity/repair/join-retries.ts).
 *
 * If gossip is encrypted and the fence has no keys, it knows only of the joins that it rejected itself, and cannot see
 * whether the app has joined again. The finding `join_needs_keys` then stays active for the whole of OPEN_JOIN_MS.
 */
import { hexOf } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** What the fence keeps from a frame, to contact the same peer, or the app, over the same transport later. */
export interface Contact {
  readonly address: string;
  readonly transport: 'native' | 'dskit' | 'alertmanager';
  readonly atMs: number;
}

/** How to contact the app: the transport, and an address. The fence tries the IP family of that address first. */
export type AppContact = Omit<Contact, 'atMs'>;

/** The last attempt at a join. */
export interface OpenJoin extends Contact {
  /**
   * The cluster label on the join, in hex, if it differed from the ring's label. The peer may still be ours: a rolling
   * update may have given its app a new label, which its fence will replace with the ring's.
   */
  readonly otherLabel?: string;
}

export function contactOf({ peer: { address }, transport, atMs }: FrameSource): Contact | undefined {
  return transport === 'tls' || transport === 'unknown' ? undefined : { address, transport, atMs };
}

/** How long a failed join is remembered. The gateway on the peer's node may take minutes to start. */
export const OPEN_JOIN_MS = 10 * 60_000;

/**
 * The maximum number of peers remembered. The oldest is evicted first. Every remembered peer has completed a TCP
 * handshake, so none of the addresses is spoofed.
 */
const OPEN_JOINS_MAX = 2_048;

export class OpenJoins {
  readonly #joins = new BoundedTable<OpenJoin>(OPEN_JOINS_MAX);
  #unanswered: Contact | undefined;

  /**
   * Records a stream that the fence rejected as a failed join. Encryption hides the message type, so the fence assumes
   * that any rejected stream may have been a join.
   */
  frame(source: FrameSource): void {
    const { rejected, kind, labelState, label } = source;
    if (!rejected || kind !== 'stream') return;
    // Our app's own stream counts as foreign until the fence has learned the app's cluster label.
    if (labelState === 'foreign') this.#open(source, isFromPeer(source) ? { otherLabel: hexOf(label) } : {});
    else if (labelState === 'none' || labelState === 'own') this.#open(source);
  }

  /**
   * Records the start of a join push/pull. A join by our app counts as unsuccessful until the fence has read the peer's
   * response.
   */
  join(source: FrameSource): void {
    if (!isOwnGossip(source) || source.answer) return;
    if (source.direction === 'outbound') this.#open(source);
    else this.#unanswered = contactOf(source);
  }

  /**
   * Records that a complete member table was read. A join succeeds only when our app sends a request and receives the
   * peer's table in response. It is not enough that our app answered a request with its own table. That request may
   * have come from the peer's fence rather than from the peer's app.
   */
  tableRead(source: FrameSource): void {
    if (isOwnGossip(source) && source.direction === 'outbound' && source.answer) this.close(source.peer.address);
    if (!isFromPeer(source)) this.#unanswered = undefined;
  }

  /** Returns the last join from a peer once, if the app has not written a member table since. */
  takeUnanswered(): Contact | undefined {
    const contact = this.#unanswered;
    this.#unanswered = undefined;
    return contact;
  }

  /**
   * Remembers the failed join with `address` for another OPEN_JOIN_MS. If there is no record of that join and
   * `transport` is given, creates one.
   */
  renew(address: string, atMs: number, transport?: Contact['transport']): void {
    const join = this.#joins.get(address) ?? (transport && { address, transport });
    if (join !== undefined) this.#joins.put(address, { ...join, atMs }, false);
  }

  close(address: string): void {
    this.#joins.delete(address);
  }

  all(nowMs: number): readonly OpenJoin[] {
    this.#joins.prune(({ atMs }) => nowMs - atMs > OPEN_JOIN_MS);
    return this.#joins.values();
  }

  #open(source: FrameSource, more: Pick<OpenJoin, 'otherLabel'> = {}): void {
    const contact = contactOf(source);
    if (contact !== undefined) this.#joins.put(contact.address, { ...contact, ...more }, false);
  }
}
