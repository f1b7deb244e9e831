/** What each address showed in the frames that it sent itself: its label, how it encrypts, when it last sent. */
import type { LabelState } from '../policy/decide.ts';
import type { SealForm } from '../protocol/encryption.ts';
import { BoundedTable } from './bounded.ts';
import { endpointKey, type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** What a sender showed. Times are those of the last such frame, and 0 if there was none. */
interface SenderRecord {
  /** The label state of the last frame that could carry a label. An answer on a stream cannot. */
  labelState: LabelState | undefined;
  /** The associated data of the last frame that a key decrypted. */
  sealForm: SealForm | undefined;
  /** That frame had a label, but no associated data: a fence put the label in front of what its app had encrypted. */
  fenced: boolean;
  ownLabelMs: number;
  /** When it last sent our own cluster's gossip, in any frame. */
  ownMs: number;
  /** The same, on a TCP connection. */
  ownStreamMs: number;
  /** The same, in a frame that could carry a label. */
  ownRequestMs: number;
  lastMs: number;
}

/** Stands for an address whatever the port: the port of an inbound connection says nothing about the member behind it. */
export const ANY_PORT = 0;

export class SenderTable {
  readonly #table: BoundedTable<SenderRecord>;
  /** Grows with each frame whose label is foreign, or not the one that its sender had before. A new sender is compared with the last one. */
  changes = 0;
  #lastLabelState: LabelState | undefined;

  constructor(limit: number) {
    this.#table = new BoundedTable(limit);
  }

  get evictions(): number {
    return this.#table.evictions;
  }

  /** Learns from a frame of a peer; `form` is how it was encrypted, if a key decrypted it. */
  frame(source: FrameSource, form: SealForm | undefined): void {
    if (!isFromPeer(source)) return;
    const { address, port } = source.peer;
    this.#learn(endpointKey(address, ANY_PORT), source, form);
    // Native members send datagrams from their gossip port, and our app dials it.
    const isGossipPort = source.kind === 'packet' ? source.transport === 'native' : source.direction === 'outbound';
    if (isGossipPort) this.#learn(endpointKey(address, port), source, form);
  }

  /** What the address showed from this port, or from any with ANY_PORT. */
  of(address: string, port: number): SenderRecord | undefined {
    return this.#table.get(endpointKey(address, port));
  }

  /** Whether the address sent our own gossip over TCP: nobody elsewhere can spoof that. */
  isConfirmed(address: string): boolean {
    return (this.of(address, ANY_PORT)?.ownStreamMs ?? 0) > 0;
  }

  prune(beforeMs: number): void {
    this.#table.prune(({ lastMs }) => lastMs < beforeMs);
  }

  #learn(key: string, source: FrameSource, form: SealForm | undefined): void {
    const { atMs, labelState, answer } = source;
    const record = this.#table.get(key) ?? {
      labelState: undefined,
      sealForm: undefined,
      fenced: false,
      ownLabelMs: 0,
      ownMs: 0,
      ownStreamMs: 0,
      ownRequestMs: 0,
      lastMs: 0,
    };
    record.lastMs = atMs;
    if (!answer) {
      if (labelState === 'foreign' || labelState !== (record.labelState ?? this.#lastLabelState)) this.changes++;
      this.#lastLabelState = labelState;
      record.labelState = labelState;
      if (labelState === 'own') record.ownLabelMs = atMs;
    }
    if (form !== undefined) {
      record.sealForm = form;
      record.fenced = labelState === 'own' && form === 'empty';
    }
    if (isOwnGossip(source)) {
      record.ownMs = atMs;
      if (!answer) record.ownRequestMs = Math.max(record.ownRequestMs, atMs);
      if (source.kind === 'stream') record.ownStreamMs = atMs;
    }
    this.#table.put(key, record, record.ownStreamMs > 0);
  }
}
