/**
 * Reconstructs rings from the gossip in a capture: their members, KV keys and hash ring instances. Each cluster label
 * counts as one ring.
 */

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
import { finish } from '../../core/protocol/work.ts';
import type { CapturedEndpoint, Moment } from './capture/tcp.ts';
import type { Findings } from './findings.ts';
import type { Merges } from './merges.ts';
import {
  type CapturedMember,
  type EvidenceFrame,
  type InstanceRow,
  type KeyRow,
  type LabelText,
  timeText,
} from './report.ts';
import { LABELS_MAX } from './traffic.ts';

/** The member that sent a frame, with the frame's label and time. */
export interface Sender {
  /** `address:port`, or NOBODY. */
  readonly name: string;
  readonly label: LabelText;
  /** The frame's metadata, in the form that a GossipView needs. */
  readonly source: FrameSource;
  /** Returns the evidence that the member sent `what`. */
  evidence(what: string): EvidenceFrame;
}

/**
 * A hex dump may contain only a gossip payload, without an IP header. This text then replaces the source and
 * destination addresses.
 */
export const NOBODY = '(hex text)';

interface SenderOptions {
  /** Undefined if the frame came from a hex dump that has only the gossip payload, and therefore no addresses. */
  readonly from: CapturedEndpoint | undefined;
  readonly label: Uint8Array;
  readonly transport: Transport;
  readonly kind: FrameSource['kind'];
  readonly moment: Moment;
}

/**
 * Creates the Sender for a captured frame. Every frame is described as inbound from a peer, because a capture has no
 * local app. The analysis keeps a separate ring for each cluster label, so no frame is foreign to its ring, and every
 * frame counts as accepted.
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

/** Formats a label for the tables: escaped, and truncated if it is unusually long. Returns null for no label. */
export function labelText(label: Uint8Array): LabelText {
  return knownLabel(label).text;
}

interface KnownLabel {
  /**
   * A copy of the label's bytes, shared by the frames with that label. The ring's tables keep a reference to these
   * bytes. If they were a subarray of the capture, a whole chunk of the capture would stay in memory.
   */
  readonly bytes: Uint8Array;
  readonly text: LabelText;
}

const NO_LABEL: KnownLabel = { bytes: new Uint8Array(0), text: null };

/** Caches the previous frame's label, because the next frame often has the same one. */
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

export class CapturedRings {
  /** Frames that were skipped because the limit on labels was reached. */
  leftOut = 0;
  readonly #findings: Findings;
  readonly #merges: Merges;
  /** Keyed by the label's bytes, because two labels may have the same display text. */
  readonly #rings = new Map<string, LabelRing>();
  /** The sender and ring of the current frame, which may hold many messages. */
  #current: { readonly sender: Sender; readonly ring: GossipView | undefined } | undefined;

  constructor(findings: Findings, merges: Merges) {
    this.#merges = merges;
    this.#findings = findings;
  }

  /** Call this for each frame, before passing on the frame's messages. */
  frame(sender: Sender): void {
    this.#ringOf(sender)?.frame(sender.source, undefined);
  }

  message(sender: Sender, message: Message): void {
    this.#ringOf(sender)?.message(sender.source, message);
    if (message.type === 'alive') this.#named(tupleOf(message.Node, message), true, sender.evidence('alive'));
  }

  node(sender: Sender, node: PushPullNode): void {
    this.#ringOf(sender)?.node(sender.source, node);
    this.#named(tupleOf(node.Name, node), node.State === NODE_STATE.alive, sender.evidence('push/pull'));
  }

  pair(sender: Sender, pair: KvPair): void {
    const ring = this.#ringOf(sender);
    if (ring !== undefined) finish(ring.kv(sender.source, pair));
  }

  /** The members of one label's ring, or of all. */
  members(label?: LabelText): readonly CapturedMember[] {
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

  /** Counts the members, KV keys and hash ring instances that the rings' tables evicted or could not store. */
  evictions(): number {
    const counts = [...this.#rings.values()].flatMap(({ ring }) => Object.values(ring.evictions()));
    return counts.reduce((sum, count) => sum + count, 0);
  }

  #named(tuple: Tuple, isAlive: boolean, evidence: EvidenceFrame): void {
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
        // A running fence needs a warm-up period to learn which members are its own. That is unnecessary here, because
        // a capture has all frames in order.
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

/** Formats a time from a GossipView. Returns null for the time 0, which means that the capture has no timestamps. */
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
