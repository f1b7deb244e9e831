/** Stores the members that were mentioned under a foreign label, and the senders that mentioned them. */
import { LruMap } from '../bounded.ts';
import { type FrameSource, isFromPeer, NAME_MAX_CHARS, type Tuple, tupleKey } from '../gossip.ts';

/**
 * How long a foreign member is kept after gossip last mentioned it. This is long enough even if peers send their member
 * tables only once an hour.
 */
export const FOREIGN_TUPLE_MS = 2 * 60 * 60_000;

/** The fraction of the table that holds members mentioned only in packets. */
const PACKET_SHARE = 1 / 4;

/**
 * How the fence learned of a member: from an alive message, a push/pull row, a frame that the member sent, or the
 * member's fence.
 */
export type MentionedBy = 'alive' | 'pushPull' | 'frame' | 'fence';

/** The sender and the frame from which the fence learned of a member. */
export interface Mention
  extends Pick<FrameSource, 'atMs' | 'direction' | 'transport' | 'kind' | 'peer' | 'answer' | 'rejected'> {
  readonly message: MentionedBy;
  /** Whether the remote member or our own app wrote the message. */
  readonly by: 'peer' | 'app';
}

export function mentionIn(source: FrameSource, message: MentionedBy): Mention {
  const { atMs, direction, transport, kind, peer, answer, rejected } = source;
  const by = isFromPeer(source) ? 'peer' : 'app';
  return { atMs, direction, transport, kind, peer, answer, rejected, message, by };
}

export interface ForeignSighting extends Tuple {
  /** A copy of the label on the first frame that mentioned the member. The sender controls these bytes. */
  readonly label: Uint8Array;
  readonly firstMs: number;
  /** When the member was last mentioned, under a foreign label or in our own gossip. */
  readonly lastMs: number;
  /** The first frame that mentioned the member under a foreign label. */
  readonly broughtBy: Mention;
}

export interface KeptSighting extends ForeignSighting {
  /**
   * When the member was last mentioned on a TCP connection from the member's own address, or 0 if never. The source
   * address of a connection cannot be spoofed.
   */
  readonly spokeMs: number;
  /** The latest proof that the member belongs to the cluster that uses `label`. */
  readonly proof: Mention | undefined;
}

interface ForeignLimits {
  readonly foreignTuples: number;
  readonly foreignTuplesPerSender: number;
}

type Row = { -readonly [K in keyof KeptSighting]: KeptSighting[K] } & { readonly key: string; sender: Sender };

/** The members that one sender address mentioned. */
interface Sender {
  readonly address: string;
  readonly share: Share;
  /** Ordered by last mention, oldest first. */
  readonly rows: LruMap<Row>;
}

interface Share {
  readonly limit: number;
  readonly senders: Map<string, Sender>;
  size: number;
}

/**
 * The members that were reported alive under a foreign label, including in rejected frames.
 *
 * Anyone can invent any number of members, so a flood must displace only its own entries. The table is therefore
 * divided into two parts, called shares. One holds the entries from packets. The other holds the entries from TCP
 * connections, and is larger because a connection cannot be spoofed. Within a share, each sender may have only a
 * limited number of entries. When a share is full, the sender with the most entries loses some.
 */
export class ForeignTable {
  readonly #limits: ForeignLimits;
  readonly #rows = new Map<string, Row>();
  readonly #packets: Share;
  readonly #streams: Share;
  #evictions = 0;

  constructor(limits: ForeignLimits) {
    this.#limits = limits;
    const packets = Math.max(1, Math.floor(limits.foreignTuples * PACKET_SHARE));
    this.#packets = { limit: packets, senders: new Map(), size: 0 };
    this.#streams = { limit: Math.max(1, limits.foreignTuples - packets), senders: new Map(), size: 0 };
  }

  get size(): number {
    return this.#rows.size;
  }

  get evictions(): number {
    return this.#evictions;
  }

  get(key: string): KeptSighting | undefined {
    return this.#rows.get(key);
  }

  has(key: string): boolean {
    return this.#rows.has(key);
  }

  /** Returns the stored rows, not copies. The caller must not change them. */
  entries(): IterableIterator<[key: string, sighting: KeptSighting]> {
    return this.#rows.entries();
  }

  /** Records a member that was mentioned under a foreign label. Returns whether it is new. */
  note(tuple: Tuple, label: Uint8Array, broughtBy: Mention): boolean {
    if (tuple.name.length > NAME_MAX_CHARS) {
      this.#evictions++;
      return false;
    }
    const key = tupleKey(tuple);
    const { atMs, kind, peer, by } = broughtBy;
    const share = kind === 'stream' ? this.#streams : this.#packets;
    const spokeMs = kind === 'stream' && by === 'peer' && peer.address === tuple.address ? atMs : 0;
    const known = this.#rows.get(key);
    if (known === undefined) {
      const first = {
        label: Uint8Array.from(label),
        firstMs: atMs,
        lastMs: atMs,
        broughtBy,
        spokeMs,
        proof: undefined,
      };
      this.#place({ ...tuple, ...first, key, sender: this.#sender(share, peer.address) });
      return true;
    }
    known.lastMs = Math.max(known.lastMs, atMs);
    // The fence does not read frames in order of arrival, so this frame may be older than `known.firstMs`.
    if (atMs < known.firstMs) Object.assign(known, { firstMs: atMs, broughtBy, label: Uint8Array.from(label) });
    known.spokeMs = Math.max(known.spokeMs, spokeMs);
    if (share === this.#streams) this.#keep(known);
    else known.sender.rows.set(key, known);
    return false;
  }

  /** Records a member that is proven to belong to the cluster with `label`. Undefined if it could not be stored. */
  prove(tuple: Tuple, label: Uint8Array, broughtBy: Mention): KeptSighting | undefined {
    this.note(tuple, label, broughtBy);
    const row = this.#rows.get(tupleKey(tuple));
    if (row === undefined) return undefined;
    row.label = Uint8Array.from(label);
    row.proof = broughtBy;
    this.#keep(row);
    return row;
  }

  /** Removes a member that turned out to be ours. */
  forget(key: string): void {
    const row = this.#rows.get(key);
    if (row !== undefined) this.#remove(row);
  }

  /**
   * Records that our own gossip also mentions the member. That makes the entry worth keeping, so this method protects
   * it from eviction by a flood of spoofed packets.
   */
  touch(key: string, atMs: number): void {
    const known = this.#rows.get(key);
    if (known === undefined) return;
    known.lastMs = Math.max(known.lastMs, atMs);
    this.#keep(known);
  }

  prune(nowMs: number): void {
    for (const row of this.#rows.values()) if (nowMs - row.lastMs > FOREIGN_TUPLE_MS) this.#remove(row);
  }

  /** Marks an entry as recently used, and moves it to the share that spoofed packets cannot evict from. */
  #keep(row: Row): void {
    if (row.sender.share === this.#streams) {
      row.sender.rows.set(row.key, row);
      return;
    }
    const { address } = row.sender;
    this.#remove(row);
    row.sender = this.#sender(this.#streams, address);
    this.#place(row);
  }

  #sender(share: Share, address: string): Sender {
    return share.senders.get(address) ?? { address, share, rows: new LruMap() };
  }

  #place(row: Row): void {
    const { sender } = row;
    const { share } = sender;
    if (sender.rows.size >= this.#limits.foreignTuplesPerSender) this.#evictOldest(sender);
    else if (share.size >= share.limit) this.#evictOldest(largest(share, sender));
    share.senders.set(sender.address, sender);
    sender.rows.set(row.key, row);
    share.size++;
    this.#rows.set(row.key, row);
  }

  #evictOldest({ rows }: Sender): void {
    const row = rows.oldest();
    if (row !== undefined) this.#remove(row);
    this.#evictions++;
  }

  #remove(row: Row): void {
    const { sender } = row;
    this.#rows.delete(row.key);
    sender.rows.delete(row.key);
    sender.share.size--;
    if (sender.rows.size === 0) sender.share.senders.delete(sender.address);
  }
}

/** Returns the sender with the most rows, or `other` if none has more. */
function largest({ senders }: Share, other: Sender): Sender {
  let most = other;
  for (const sender of senders.values()) if (sender.rows.size > most.rows.size) most = sender;
  return most;
}
