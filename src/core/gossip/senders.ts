/** Tracks the frames that each address sent: their label, how they were encrypted, and when the last one arrived. */
import type { LabelState } from '../policy/decide.ts';
import type { SealForm } from '../protocol/encryption.ts';
import { BoundedTable } from './bounded.ts';
import { endpointKey, type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** What is known about one sender. A timestamp is 0 if the sender has never sent a frame of that kind. */
interface SenderRecord {
  /** That of the last frame. Responses on a TCP stream are ignored, because they never carry a label. */
  labelState: LabelState | undefined;
  /** Whether the associated data of the last decrypted frame included the cluster label. */
  sealForm: SealForm | undefined;
  /**
   * Whether the last decrypted frame had a label but no associated data. This means that a fence added the label after
   * its app had encrypted the frame.
   */
  fenced: boolean;
  ownLabelMs: number;
  /** When the sender last sent our own ring's gossip, in any frame. */
  ownMs: number;
  /** When the sender last sent our own ring's gossip over TCP. */
  ownStreamMs: number;
  /** Like `ownMs`, but without responses on a TCP stream. */
  ownRequestMs: number;
  lastMs: number;
}

/** A wildcard port in a key, because the source port of an inbound connection does not identify the member. */
export const ANY_PORT = 0;

export class SenderTable {
  readonly #table: BoundedTable<SenderRecord>;
  /**
   * Counts the frames whose cluster label is foreign or has changed since the sender's previous frame. The first frame
   * from a new sender is compared with the last frame from any sender. Responses on a TCP stream are not counted.
   */
  changes = 0;
  #lastLabelState: LabelState | undefined;

  constructor(limit: number) {
    this.#table = new BoundedTable(limit);
  }

  get evictions(): number {
    return this.#table.evictions;
  }

  frame(source: FrameSource, form: SealForm | undefined): void {
    if (!isFromPeer(source)) return;
    const { address, port } = source.peer;
    this.#learn(endpointKey(address, ANY_PORT), source, form);
    // On memberlist's native transport, a member sends datagrams from its gossip port. Our app's outbound connections
    // also go to the member's gossip port.
    const isGossipPort = source.kind === 'packet' ? source.transport === 'native' : source.direction === 'outbound';
    if (isGossipPort) this.#learn(endpointKey(address, port), source, form);
  }

  /** Returns the record for this address and port. ANY_PORT gives the record for the whole address. */
  of(address: string, port: number): SenderRecord | undefined {
    return this.#table.get(endpointKey(address, port));
  }

  /** Whether the address sent our own gossip over TCP, which cannot be spoofed. */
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
