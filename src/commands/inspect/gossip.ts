/** What the gossip of a capture says of its rings: their members, keys and instances, a ring for each label. */

import { type FrameSource, type Tuple, tupleOf } from '../../core/gossip/gossip.ts';
import { createGossipView, type GossipView } from '../../core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../core/policy/admission.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeBytes, escapeText } from '../../core/protocol/codec/text.ts';
import { decodeNodeMeta } from '../../core/protocol/dskit.ts';
import type { KvPair } from '../../core/protocol/dskit-ring.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import { type Message, NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import type { Transport } from '../../core/protocol/stream-header.ts';
import type { Endpoint, Moment } from './capture/tcp.ts';
import type { Findings } from './findings.ts';
import type { Merges } from './merges.ts';
import { type Evidence, type InstanceRow, type KeyRow, type LabelText, type MemberRow, timeText } from './report.ts';
import { LABELS_MAX } from './traffic.ts';

/** The member that sent a frame, with the frame's label and time. */
export interface Sender {
  /** `address:port`, or NOBODY. */
  readonly name: string;
  readonly label: LabelText;
  /** The frame as a gossip view needs it. */
  readonly source: FrameSource;
  /** Returns the evidence that the member sent `what`. */
  evidence(what: string): Evidence;
}

/** Stands for both ends of a packet out of hex text, which has no addresses. */
export const NOBODY = '(hex text)';

interface SenderOptions {
  /** Undefined for a packet out of hex text. */
  readonly from: Endpoint | undefined;
  readonly label: Uint8Array;
  readonly transport: Transport;
  readonly kind: FrameSource['kind'];
  readonly moment: Moment;
}

/**
 * Every frame of a capture is given to its ring as an accepted inbound frame from a peer. A capture has no app of ours, and each label has
 * a ring of its own.
 */
export function createSender({ from, label, transport, kind, moment }: SenderOptions): Sender {
  const name = from === undefined ? NOBODY : formatEndpoint(from);
  const own = knownLabel(label);
  const seen = { frame: moment.number, at: timeText(moment.atMs), from: from === undefined ? null : name };
  return {
    name,
    label: own.text,
    source: {
      atMs: moment.atMs ?? 0,
      direction: 'inbound',
      transport,
      kind,
      peer: from ?? { address: '', port: 0 },
      labelState: own.text === null ? 'none' : 'own',
      label: own.bytes,
      rejected: false,
      answer: false,
    },
    evidence: (what) => ({ ...seen, label: own.text, what }),
  };
}

/** The label as the tables show it: escaped, cut where it is longer than labels that people write, and null for none. */
export function labelText(label: Uint8Array): LabelText {
  return knownLabel(label).text;
}

interface KnownLabel {
  /** A copy, which frames share: a view would keep the whole chunk of the capture alive in the tables of the ring. */
  readonly bytes: Uint8Array;
  readonly text: LabelText;
}

const NO_LABEL: KnownLabel = { bytes: new Uint8Array(0), text: null };

/** The label of the frame before, which is often that of the next one too. */
let lastLabel = NO_LABEL;

function knownLabel(label: Uint8Array): KnownLabel {
  if (label.length === 0) return NO_LABEL;
  if (!sameBytes(label, lastLabel.bytes)) lastLabel = { bytes: Uint8Array.from(label), text: escapeBytes(label) };
  return lastLabel;
}

interface LabelRing {
  readonly ring: GossipView;
  readonly label: LabelText;
  lastMs: number;
}

export class Rings {
  /** Frames that were skipped because the limit on labels was reached. */
  leftOut = 0;
  readonly #findings: Findings;
  readonly #merges: Merges;
  /** By the bytes of the label: two labels may have the same text. */
  readonly #rings = new Map<string, LabelRing>();
  /** The sender and ring of the current frame, which may hold many messages. */
  #current: { readonly sender: Sender; readonly ring: GossipView | undefined } | undefined;

  constructor(findings: Findings, merges: Merges) {
    this.#merges = merges;
    this.#findings = findings;
  }

  /** Call it for each frame, before what the frame holds. */
  frame(sender: Sender): void {
    this.#ringOf(sender)?.frame(sender.source, undefined);
  }

  message(sender: Sender, message: Message): void {
    this.#ringOf(sender)?.message(sender.source, message);
    if (message.type === 'alive') this.#named(tupleOf(message.Node, message), true, sender.evidence('alive'));
  }

  /** A row of a push/pull. */
  node(sender: Sender, node: PushPullNode): void {
    this.#ringOf(sender)?.node(sender.source, node);
    this.#named(tupleOf(node.Name, node), node.State === NODE_STATE.alive, sender.evidence('push/pull'));
  }

  pair(sender: Sender, pair: KvPair): void {
    this.#ringOf(sender)?.kv(sender.source, pair);
  }

  /** The members of one label's ring, or of all. */
  members(label?: LabelText): readonly MemberRow[] {
    return this.#select(label).flatMap(({ ring, label: own, lastMs }) =>
      ring.members(lastMs).map((member) => ({
        name: escapeText(member.name),
        address: member.address,
        port: member.port,
        state: member.state,
        incarnation: member.incarnation,
        versions: versionText(member.protocol, member.delegate),
        zone: zoneOf(member.meta),
        label: own,
        labels: this.#findings.labelsOf(member),
        lastAt: ringTimeText(member.lastSeenMs),
      })),
    );
  }

  keys(label?: LabelText): readonly KeyRow[] {
    return this.#select(label).flatMap(({ ring, label: own, lastMs }) =>
      ring.instances(lastMs).keys.map(({ key, codec, bytes, lastSeenMs }) => ({
        key: escapeText(key),
        codec: escapeText(codec),
        label: own,
        bytes,
        lastAt: ringTimeText(lastSeenMs),
      })),
    );
  }

  instances(label?: LabelText): readonly InstanceRow[] {
    return this.#select(label).flatMap(({ ring, label: own, lastMs }) =>
      ring.instances(lastMs).instances.map(({ key, id, address, zone, state, timestamp }) => ({
        key: escapeText(key),
        id: escapeText(id),
        address: escapeText(address),
        zone: escapeText(zone),
        state,
        label: own,
        heartbeatAt: ringTimeText(timestamp * 1e3),
      })),
    );
  }

  /** Members, keys and instances that were evicted. */
  evictions(): number {
    const counts = [...this.#rings.values()].flatMap(({ ring }) => Object.values(ring.evictions()));
    return counts.reduce((sum, count) => sum + count, 0);
  }

  #named(tuple: Tuple, isAlive: boolean, evidence: Evidence): void {
    this.#merges.named(tuple, evidence);
    if (isAlive) this.#findings.alive(tuple, evidence);
  }

  #select(label: LabelText | undefined): readonly LabelRing[] {
    return [...this.#rings.values()].filter((one) => label === undefined || one.label === label);
  }

  #ringOf(sender: Sender): GossipView | undefined {
    if (this.#current?.sender !== sender) this.#current = { sender, ring: this.#findRing(sender) };
    return this.#current.ring;
  }

  #findRing({ source, label }: Sender): GossipView | undefined {
    const key = Buffer.from(source.label).toString('latin1');
    let known = this.#rings.get(key);
    if (known === undefined) {
      if (this.#rings.size === LABELS_MAX) {
        this.leftOut++;
        return undefined;
      }
      const ring = createGossipView({
        startedMs: source.atMs,
        // A capture has all frames in their order.
        warmUpMs: 0,
        identity: NO_IDENTITY_RULES,
        graceMs: 0,
        proven: () => false,
      });
      known = { ring, label, lastMs: source.atMs };
      this.#rings.set(key, known);
    }
    known.lastMs = Math.max(known.lastMs, source.atMs);
    return known.ring;
  }
}

/** A gossip view has the time 0 where the capture has none. */
function ringTimeText(atMs: number): string | null {
  return atMs === 0 ? null : timeText(atMs);
}

type Versions = { readonly min: number; readonly max: number; readonly current: number } | undefined;

function versionText(protocol: Versions, delegate: Versions): string | null {
  const text = ({ min, max, current }: NonNullable<Versions>) => `${min}-${max} (${current})`;
  if (protocol === undefined) return null;
  return delegate === undefined ? text(protocol) : `${text(protocol)}, delegate ${text(delegate)}`;
}

function zoneOf(meta: Uint8Array): string | null {
  const decoded = decodeNodeMeta(meta);
  return decoded === undefined ? null : escapeText(decoded.zone);
}
