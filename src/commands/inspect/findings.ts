/**
 * Collects the findings of a capture. A finding is proof, taken from captured frames, that two rings were in contact.
 */

import type { Tuple } from '../../core/gossip/gossip.ts';
import { tupleKey } from '../../core/gossip/gossip.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { CaptureFinding, EvidenceFrame, LabelText, Observation } from './report.ts';

/** The maximum number of tracked senders, and of labels per sender. */
const SENDERS_MAX = 50_000;
const SENDER_LABELS_MAX = 8;

/** The maximum number of tracked (name, address, port) tuples. Each records the labels that it was gossiped under. */
const TUPLES_MAX = 100_000;

const FINDINGS_MAX = 10_000;

/** For each cluster label, the first frame in which it was seen. */
type FirstSeen = Map<LabelText, EvidenceFrame>;

/** The addresses at which gossip has reported one member name as alive. */
interface Place {
  /** The `address:port` that gossip most recently reported for this name. */
  now: string;
  /** The first evidence for each `address:port` so far. */
  readonly seen: Map<string, EvidenceFrame>;
  /** Whether two different members are known to use this name. */
  isShared: boolean;
}

export class Findings {
  /** The number of findings, tuples and senders that were dropped because of the limits. */
  leftOut = 0;
  readonly #onFinding: (finding: CaptureFinding) => void;
  /** Keyed by the finding's sentence. */
  readonly #found = new Map<string, CaptureFinding>();
  /** Events that suggest that two rings merged, but do not prove it. The key says what the event is about. */
  readonly #observed = new Map<string, Observation>();
  /** The labels that a member sends with, by `address:port`. */
  readonly #senders = new Map<string, FirstSeen>();
  /**
   * A member's own cluster label is unknown until the capture shows a frame from that member. For such members,
   * `#reached` stores the labels of the frames that they received. `#answered` stores the labels of the requests that
   * they answered.
   */
  readonly #reached = new Map<string, FirstSeen>();
  readonly #answered = new Map<string, FirstSeen>();
  /** For each (name, address, port) tuple, the cluster labels under which gossip reported it as alive. */
  readonly #tuples = new Map<string, FirstSeen>();
  /** Keyed by label and member name. */
  readonly #places = new Map<string, Place>();

  /** `onFinding` gets each finding once, as soon as it is proven. */
  constructor(onFinding: (finding: CaptureFinding) => void) {
    this.#onFinding = onFinding;
  }

  list(): readonly CaptureFinding[] {
    return [...this.#found.values()];
  }

  /**
   * Returns the events that suggest a merge but do not prove it. A rolling restart may add many events of the kind
   * `address_changed_name`. The `groups_met` events are sorted first, so that they are not buried.
   */
  observations(): readonly Observation[] {
    return [...this.#observed.values()].sort(
      (a, b) => Number(b.kind === 'groups_met') - Number(a.kind === 'groups_met'),
    );
  }

  observe(subject: string, observation: Observation): void {
    if (this.#observed.size < FINDINGS_MAX) this.#observed.set(subject, observation);
    else this.leftOut++;
  }

  /** Removes an observation that only suggested a merge. Called once a finding has proved what happened. */
  withdraw(subject: string): void {
    this.#observed.delete(subject);
  }

  /** Returns the cluster labels under which gossip reported this name, address and port as alive. */
  labelsOf(tuple: Tuple): readonly LabelText[] {
    return [...(this.#tuples.get(tupleKey(tuple))?.keys() ?? [])];
  }

  /** Records that the member at `from` sent a frame to the member at `to`. */
  sent(from: string, to: string, evidence: EvidenceFrame): void {
    const labels = this.#senders.get(from);
    if (labels?.has(evidence.label) !== true) {
      if (!remember(this.#senders, from, evidence)) this.leftOut++;
      else if (labels === undefined) this.#compareEarlier(from);
      else this.#addTwoLabels(from, [...labels.values()].slice(-2));
    }
    this.#compareReached(to, evidence);
  }

  /**
   * Records that the member at `from` answered a push/pull. `evidence` has the request's label, because responses carry
   * none.
   */
  answered(from: string, evidence: EvidenceFrame): void {
    const own = this.#senders.get(from);
    if (own === undefined) remember(this.#answered, from, evidence);
    const [first] = own?.values() ?? [];
    if (first === undefined || own?.has(evidence.label) === true) return;
    const sentence = `${from} uses ${labelName(first.label)}, but answered a push/pull that had ${labelName(evidence.label)}. The response revealed its ring's members to the other ring`;
    this.add('answered_across_labels', sentence, [evidence, first]);
  }

  /** Records that gossip reports a member as alive. */
  alive(tuple: Tuple, evidence: EvidenceFrame): void {
    const key = tupleKey(tuple);
    const labels = this.#tuples.get(key) ?? new Map<LabelText, EvidenceFrame>();
    if (labels.size === 0) {
      if (this.#tuples.size === TUPLES_MAX) {
        this.leftOut++;
        return;
      }
      this.#tuples.set(key, labels);
    }
    this.#comparePlaces(tuple, evidence);
    if (labels.has(evidence.label) || labels.size === SENDER_LABELS_MAX) return;
    labels.set(evidence.label, evidence);
    if (labels.size === 1) return;
    const names = [...labels.keys()].map(labelName).join(' and ');
    const sentence = `frames with ${names} report that ${escapeText(tuple.name)} at ${formatEndpoint(tuple)} is alive: the rings have merged, or one member belongs to both`;
    this.add('merged_tuple', sentence, [...labels.values()]);
  }

  /**
   * The first frame that `member` sends reveals its own cluster label. This compares that label with the labels of the
   * frames that the member received or answered earlier.
   */
  #compareEarlier(member: string): void {
    for (const evidence of this.#reached.get(member)?.values() ?? []) this.#compareReached(member, evidence);
    for (const evidence of this.#answered.get(member)?.values() ?? []) this.answered(member, evidence);
  }

  #compareReached(to: string, evidence: EvidenceFrame): void {
    const own = this.#senders.get(to);
    if (own === undefined) remember(this.#reached, to, evidence);
    const [first] = own?.values() ?? [];
    if (first === undefined || own?.has(evidence.label) === true || evidence.from === to) return;
    const sentence = `${evidence.from} sends frames with ${labelName(evidence.label)} to ${to}, but ${to} uses ${labelName(first.label)}`;
    this.add('crosses_labels', sentence, [evidence, first]);
  }

  #addTwoLabels(from: string, evidence: readonly EvidenceFrame[]): void {
    const kind = evidence.some(({ label }) => label === null) ? 'labelled_and_not' : 'two_labels';
    const names = evidence.map(({ label }) => `with ${labelName(label)}`).join(' and ');
    this.add(kind, `${from} sends ${names}`, evidence);
  }

  /**
   * Detects two members that use the same name. When a member restarts, its name moves to another address once. When
   * two members share a name, the name alternates between their addresses.
   */
  #comparePlaces(tuple: Tuple, evidence: EvidenceFrame): void {
    const where = formatEndpoint(tuple);
    const key = `${labelName(evidence.label)} ${tuple.name}`;
    let place = this.#places.get(key);
    if (place === undefined) {
      if (this.#places.size === TUPLES_MAX) return;
      place = { now: where, seen: new Map(), isShared: false };
      this.#places.set(key, place);
    }
    const before = place.seen.get(where);
    const other = place.seen.get(place.now);
    if (before !== undefined && other !== undefined && place.now !== where && !place.isShared) {
      place.isShared = true;
      const sentence = `two members have the name ${escapeText(tuple.name)}: frames with ${labelName(evidence.label)} report it at ${where} and at ${place.now} in turn`;
      this.add('name_at_two_addresses', sentence, [before, other, evidence]);
    }
    place.now = where;
    if (before === undefined && place.seen.size < SENDER_LABELS_MAX) place.seen.set(where, evidence);
  }

  add(kind: CaptureFinding['kind'], sentence: string, evidence: readonly EvidenceFrame[]): void {
    if (this.#found.has(sentence)) return;
    if (this.#found.size === FINDINGS_MAX) {
      this.leftOut++;
      return;
    }
    const finding = { kind, sentence, evidence };
    this.#found.set(sentence, finding);
    this.#onFinding(finding);
  }
}

export function labelName(label: LabelText): string {
  return label === null ? 'no label' : `label "${label}"`;
}

/**
 * Stores `evidence` under `key`, unless there already is evidence for the same cluster label. Returns false if a size
 * limit prevented that.
 */
function remember(table: Map<string, FirstSeen>, key: string, evidence: EvidenceFrame): boolean {
  const labels = table.get(key);
  if (labels === undefined) {
    if (table.size === SENDERS_MAX) return false;
    table.set(key, new Map([[evidence.label, evidence]]));
    return true;
  }
  if (labels.has(evidence.label)) return true;
  if (labels.size === SENDER_LABELS_MAX) return false;
  labels.set(evidence.label, evidence);
  return true;
}
