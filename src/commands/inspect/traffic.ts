/** Counts the traffic in a capture by flow, label and problem. */

import { labelName } from './findings.ts';
import {
  type Encryption,
  type EvidenceFrame,
  type FlowRow,
  type FrameProblem,
  type LabelRow,
  type LabelText,
  type MessageCounts,
  timeText,
} from './report.ts';

/** The maximum number of distinct labels. Real networks have a few, but an attacker can invent any number. */
export const LABELS_MAX = 64;

export const FLOWS_MAX = 20_000;
export const PROBLEMS_MAX = 1_000;

/** The maximum number of senders listed per label. */
const SENDERS_MAX = 50_000;

/** A packet or a TCP exchange. */
export interface TrafficFrame {
  readonly protocol: FlowRow['protocol'];
  readonly source: string;
  readonly destination: string;
  readonly transport: string;
  /**
   * Undefined if the label is unknown, because of TLS, a broken header, or a connection that began before the capture.
   */
  readonly label: LabelText | undefined;
  readonly bytes: number;
  readonly encrypted: Encryption;
  readonly atMs: number | undefined;
}

type Writable<Row> = { -readonly [Key in keyof Row]: Row[Key] };

interface LabelTraffic {
  readonly senders: Set<string>;
  frames: number;
  bytes: number;
  readonly firstMs: number | undefined;
  lastMs: number | undefined;
}

export class Traffic {
  /** How many frames were omitted because of FLOWS_MAX or LABELS_MAX, and how many problems because of PROBLEMS_MAX. */
  readonly leftOut = { flows: 0, labels: 0, problems: 0 };
  readonly #flows = new Map<string, Writable<FlowRow>>();
  readonly #labels = new Map<LabelText, LabelTraffic>();
  readonly #problems = new Map<string, Writable<FrameProblem>>();

  /** Counts a frame, and returns its flow's message counts for the caller to update. */
  count(frame: TrafficFrame, sender: string): MessageCounts {
    if (frame.label !== undefined) this.#countLabel(frame.label, frame, sender);
    const { protocol, source, destination, transport, label, bytes, encrypted } = frame;
    const key = `${protocol} ${source} ${destination} ${transport} ${encrypted} ${label === undefined ? '' : labelName(label)}`;
    let flow = this.#flows.get(key);
    if (flow === undefined) {
      if (this.#flows.size === FLOWS_MAX) {
        this.leftOut.flows++;
        return {};
      }
      const route = { protocol, source, destination, transport, label: label ?? null, encrypted };
      flow = { ...route, frames: 0, bytes: 0, kinds: {} };
      this.#flows.set(key, flow);
    }
    flow.frames++;
    flow.bytes += bytes;
    return flow.kinds;
  }

  addProblem(reason: string, sentence: string, source: string, destination: string, first: EvidenceFrame): void {
    const key = `${reason} ${source} ${destination}`;
    const known = this.#problems.get(key);
    if (known !== undefined) known.count++;
    else if (this.#problems.size === PROBLEMS_MAX) this.leftOut.problems++;
    else this.#problems.set(key, { reason, sentence, source, destination, count: 1, first });
  }

  /** Returns the flows, starting with the one that has the most frames. */
  flows(): readonly FlowRow[] {
    return [...this.#flows.values()].toSorted((a, b) => b.frames - a.frames);
  }

  /** `membersOf` returns the number of members gossiped under a label. */
  labels(membersOf: (label: LabelText) => number): readonly LabelRow[] {
    return [...this.#labels].map(([label, { senders, frames, bytes, firstMs, lastMs }]) => ({
      label,
      senders: [...senders].toSorted(),
      frames,
      bytes,
      members: membersOf(label),
      firstAt: timeText(firstMs),
      lastAt: timeText(lastMs),
    }));
  }

  problems(): readonly FrameProblem[] {
    return [...this.#problems.values()];
  }

  #countLabel(label: LabelText, { bytes, atMs }: TrafficFrame, sender: string): void {
    let traffic = this.#labels.get(label);
    if (traffic === undefined) {
      if (this.#labels.size === LABELS_MAX) {
        this.leftOut.labels++;
        return;
      }
      traffic = { senders: new Set(), frames: 0, bytes: 0, firstMs: atMs, lastMs: atMs };
      this.#labels.set(label, traffic);
    }
    traffic.frames++;
    traffic.bytes += bytes;
    traffic.lastMs = atMs ?? traffic.lastMs;
    if (traffic.senders.size < SENDERS_MAX) traffic.senders.add(sender);
  }
}
