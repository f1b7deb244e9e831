/**
 * The report of `ringfence inspect`, used for both the JSON document and the text tables. Text from the capture is
 * escaped. Times are in ISO 8601, or null if the capture has no timestamps.
 */

import type { DissectCounts } from './capture/dissect.ts';
import type { CaptureFormat } from './capture/reader.ts';

/** Incremented when a field changes its meaning or is removed. */
export const REPORT_VERSION = 1;

export interface Report {
  readonly version: number;
  readonly capture: CaptureSummary;
  readonly labels: readonly LabelRow[];
  readonly flows: readonly FlowRow[];
  readonly members: readonly CapturedMember[];
  readonly keys: readonly KeyRow[];
  readonly instances: readonly InstanceRow[];
  readonly findings: readonly CaptureFinding[];
  readonly observations: readonly Observation[];
  readonly problems: readonly FrameProblem[];
}

interface CaptureSummary {
  readonly file: string;
  readonly format: CaptureFormat | null;
  readonly firstAt: string | null;
  readonly lastAt: string | null;
  readonly counts: Readonly<DissectCounts>;
  /** Sentences that explain what is missing from the report. */
  readonly notes: readonly string[];
}

/** An escaped cluster label, or null for no label. */
export type LabelText = string | null;

export interface LabelRow {
  readonly label: LabelText;
  readonly senders: readonly string[];
  readonly frames: number;
  readonly bytes: number;
  readonly members: number;
  readonly firstAt: string | null;
  readonly lastAt: string | null;
}

/** A flow: the UDP packets or TCP exchanges that have the same sender, receiver and cluster label. */
export interface FlowRow {
  readonly protocol: 'udp' | 'tcp' | 'text';
  /** Includes the port only for UDP, because a TCP client's port is ephemeral. */
  readonly source: string;
  readonly destination: string;
  readonly transport: string;
  readonly label: LabelText;
  readonly frames: number;
  readonly bytes: number;
  readonly kinds: Readonly<MessageCounts>;
  readonly encrypted: Encryption;
}

/** The number of messages of each type. The key `unreadable` counts the messages that could not be decoded. */
export type MessageCounts = Record<string, number>;

/** `opened`: a gossip key decrypts the frame. `sealed`: no key does. */
export type Encryption = 'no' | 'opened' | 'sealed';

export interface CapturedMember {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  readonly state: string;
  readonly incarnation: number;
  /** Protocol and delegate versions as min-max (current); null when the gossip gave none. */
  readonly versions: string | null;
  readonly zone: string | null;
  /**
   * The cluster label of the ring that lists the member. If two rings list the member, it has one row for each ring.
   */
  readonly label: LabelText;
  /** The cluster labels of all frames that reported this name, address and port as an alive member. */
  readonly labels: readonly LabelText[];
  readonly lastAt: string | null;
}

export interface KeyRow {
  readonly key: string;
  readonly codec: string;
  readonly label: LabelText;
  readonly bytes: number;
  readonly lastAt: string | null;
}

export interface InstanceRow {
  readonly key: string;
  readonly id: string;
  readonly address: string;
  readonly zone: string;
  readonly state: string;
  readonly label: LabelText;
  readonly heartbeatAt: string | null;
}

/** A statement about contact between rings, with the frames that prove it. */
export interface CaptureFinding {
  readonly kind:
    | 'rings_merged'
    | 'address_recycled'
    | 'merged_tuple'
    | 'two_labels'
    | 'labelled_and_not'
    | 'crosses_labels'
    | 'answered_across_labels'
    | 'name_at_two_addresses';
  readonly sentence: string;
  readonly evidence: readonly EvidenceFrame[];
}

/** An event that accompanies a merge, but can also have harmless causes. */
export interface Observation extends Omit<CaptureFinding, 'kind'> {
  readonly kind: 'groups_met' | 'address_changed_name';
}

/** A frame that supports a finding, an observation or a problem. */
export interface EvidenceFrame {
  /** The frame's 1-based number in the capture, as in tcpdump and Wireshark. */
  readonly frame: number;
  readonly at: string | null;
  /** The sender's `address:port`. Null if the input was a hex dump of a gossip packet, which has no addresses. */
  readonly from: string | null;
  readonly label: LabelText;
  /**
   * The kind of frame: `alive`, `push/pull`, `packet`, `stream` or `answer`. If the frame is evidence of a Problem,
   * this is the problem's `reason`.
   */
  readonly what: string;
}

/** A group of malformed, harmful or unreadable frames that have the same sender, receiver and reason. */
export interface FrameProblem {
  readonly reason: string;
  readonly sentence: string;
  readonly source: string;
  readonly destination: string;
  readonly count: number;
  readonly first: EvidenceFrame;
}

/** A decoded packet, or a TCP exchange that has ended. */
export interface FrameLine {
  /** The frame's number in the capture. For a TCP exchange, this is the number of the last frame. */
  readonly frame: number;
  readonly at: string | null;
  readonly protocol: FlowRow['protocol'];
  readonly source: string;
  readonly destination: string;
  readonly transport: string;
  readonly label: LabelText;
  /** The messages, as one line of bounded length. */
  readonly text: string;
}

/** The latest time that a Date can hold. */
const TIME_MAX_MS = 8.64e15;

export function timeText(atMs: number | undefined): string | null {
  return atMs === undefined || !(Math.abs(atMs) <= TIME_MAX_MS) ? null : new Date(atMs).toISOString();
}
