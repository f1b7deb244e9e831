/**
 * Joins that have not succeeded. A fence refuses the join of a pod whose own fence is not there yet, and such a pod refuses a join that
 * carries the label. Many apps join only once, so the fence remembers these peers and repeats the join later (identity/late-joins.ts).
 */
import { hexOf } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** What the fence must know about a frame in order to contact its peer, or the app, in the same way. */
export interface Contact {
  /** The peer's address. */
  readonly address: string;
  readonly transport: 'native' | 'dskit' | 'alertmanager';
  readonly atMs: number;
}

/** The last attempt at a join. */
export interface OpenJoin extends Contact {
  /** Its label, in hex, if that was not the ring's. A rolling update may have given the peer's app a new one, which the peer's fence will replace. */
  readonly otherLabel?: string;
}

/** Undefined where the frame does not show its transport. */
export function contactOf({ peer: { address }, transport, atMs }: FrameSource): Contact | undefined {
  return transport === 'tls' || transport === 'unknown' ? undefined : { address, transport, atMs };
}

/** How long a join is remembered, in ms. The gateway of the peer's node may take minutes to start. */
export const OPEN_JOIN_MS = 10 * 60_000;

/** Peers that are remembered; the oldest is evicted. Each has completed a TCP handshake, so no forged address is among them. */
const OPEN_JOINS_MAX = 2_048;

export class OpenJoins {
  readonly #joins = new BoundedTable<OpenJoin>(OPEN_JOINS_MAX);
  #unanswered: Contact | undefined;

  /** Notes a stream that the fence refused. Any stream may have been a join, because an encrypted one does not show what it is. */
  frame(source: FrameSource): void {
    const { rejected, kind, labelState, label } = source;
    if (!rejected || kind !== 'stream') return;
    if (labelState === 'none' || labelState === 'own') this.#open(source);
    else if (labelState === 'foreign' && isFromPeer(source)) this.#open(source, { otherLabel: hexOf(label) });
  }

  /** Notes the start of a push/pull that joins. The app's join stays open until the answer is read. */
  join(source: FrameSource): void {
    if (!isOwnGossip(source) || source.answer) return;
    if (source.direction === 'outbound') this.#open(source);
    else this.#unanswered = contactOf(source);
  }

  /** Notes a whole member table. Only a peer's answer to the app closes a join, because the peer's fence asks for the app's table too. */
  tableRead(source: FrameSource): void {
    if (isOwnGossip(source) && source.direction === 'outbound' && source.answer) this.close(source.peer.address);
    if (!isFromPeer(source)) this.#unanswered = undefined;
  }

  /** The last join of a peer, if the app has written no member table since. Each is returned once. */
  takeUnanswered(): Contact | undefined {
    const contact = this.#unanswered;
    this.#unanswered = undefined;
    return contact;
  }

  /** Remembers an open join for another OPEN_JOIN_MS. With `transport`, it opens one if there is none. */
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
