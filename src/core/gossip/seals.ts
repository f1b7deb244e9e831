/**
 * Determines, without keys, whether the app and each peer can decrypt each other's gossip.
 *
 * Memberlist versions without label support encrypt without associated data, even behind a fence. A member with native
 * label support uses its label as associated data. Two such members cannot decrypt each other's gossip: each drops the
 * packets silently, and responds to streams with an encrypted error.
 *
 * The fence can observe two things: whether encrypted frames carry a label header, and the length of encrypted
 * responses (readSealedAnswer). It cannot tell whether the keys differ or the associated data does. Without a response,
 * the peer's state stays unknown.
 */
import { looksEncrypted, readSealedAnswer, SEALED_ANSWER_HEAD_BYTES } from '../protocol/encryption.ts';
import { MESSAGE_TYPE } from '../protocol/message-type.ts';
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/**
 * Whether the receiver could decrypt what the sender encrypted. Only some responses reveal this. The verdict comes from
 * the most recent response that does.
 */
type SealVerdict = 'opened' | 'refused' | 'unknown';

/** What the fence observed about encrypted gossip with one address, within the last `windowMs`. */
export interface SealedPeer {
  readonly address: string;
  /**
   * Whether the peer's encrypted frames carried our cluster label. Undefined if the fence has seen only the peer's
   * responses on streams, which never carry a label.
   */
  readonly frames: 'labelled' | 'unlabelled' | 'both' | undefined;
  /** Whether the app decrypted the peer's streams. */
  readonly byApp: SealVerdict;
  /** Whether the peer decrypted the app's streams. */
  readonly byPeer: SealVerdict;
  /**
   * `apart`: one side could not decrypt the other's streams. `together`: one side could decrypt the other's streams,
   * and there is no evidence that the opposite direction fails.
   */
  readonly state: 'apart' | 'together' | 'unknown';
  readonly lastMs: number;
}

interface SealsOptions {
  /**
   * The maximum number of addresses to remember. When the table is full, it first evicts the addresses for which no
   * response has shown whether decryption works.
   */
  readonly peers: number;
  /** How long an observed frame or response counts. */
  readonly windowMs: number;
  onApart(peer: SealedPeer): void;
}

export interface Seals {
  /** Records a packet. `bytes` is the payload after the label. */
  packet(source: FrameSource, bytes: Uint8Array): void;
  /**
   * Inspects one direction of a stream. Pass the bytes that follow the label header to `push`, which returns false once
   * it needs no more.
   */
  stream(source: FrameSource): { push(chunk: Uint8Array): boolean };
  peers(nowMs: number): readonly SealedPeer[];
  evictions(): number;
}

interface Answer {
  readonly verdict: 'opened' | 'refused';
  readonly atMs: number;
}

interface Evidence {
  readonly address: string;
  labelledMs: number;
  unlabelledMs: number;
  byApp: Answer | undefined;
  byPeer: Answer | undefined;
  lastMs: number;
}

export function createSeals({ peers: limit, windowMs, onApart }: SealsOptions): Seals {
  const table = new BoundedTable<Evidence>(limit);

  const note = (
    { peer: { address }, atMs }: FrameSource,
    isConclusive: boolean,
    change: (evidence: Evidence) => void,
  ) => {
    const known = table.get(address);
    const evidence = known ?? newEvidence(address);
    const before = known === undefined ? 'unknown' : viewOf(known, atMs, windowMs).state;
    change(evidence);
    evidence.lastMs = atMs;
    table.put(address, evidence, isConclusive);
    const after = viewOf(evidence, atMs, windowMs);
    if (after.state === 'apart' && before !== 'apart') onApart(after);
  };
  const sealedBy = (source: FrameSource) =>
    note(source, false, (evidence) => {
      if (source.labelState === 'own') evidence.labelledMs = source.atMs;
      else evidence.unlabelledMs = source.atMs;
    });
  const answered = (source: FrameSource, verdict: Answer['verdict']) =>
    note(source, true, (evidence) => {
      evidence[isFromPeer(source) ? 'byPeer' : 'byApp'] = { verdict, atMs: source.atMs };
    });
  const readHead = (source: FrameSource, head: Uint8Array) => {
    if (!isOwnGossip(source)) return;
    if (!source.answer) {
      if (isFromPeer(source)) sealedBy(source);
      return;
    }
    const verdict = readSealedAnswer(head);
    if (verdict !== 'unknown') answered(source, verdict);
  };

  return {
    packet(source, bytes) {
      if (isFromPeer(source) && isOwnGossip(source) && looksEncrypted(bytes)) sealedBy(source);
    },
    stream(source) {
      let head = new Uint8Array(0);
      return {
        push(chunk) {
          if (head.length === SEALED_ANSWER_HEAD_BYTES || (head[0] ?? chunk[0]) !== MESSAGE_TYPE.encrypt)
            return chunk.length === 0;
          head = Uint8Array.from([...head, ...chunk.subarray(0, SEALED_ANSWER_HEAD_BYTES - head.length)]);
          if (head.length < SEALED_ANSWER_HEAD_BYTES) return true;
          readHead(source, head);
          return false;
        },
      };
    },
    peers(nowMs) {
      table.prune(({ lastMs }) => nowMs - lastMs > windowMs);
      return table.values().map((evidence) => viewOf(evidence, nowMs, windowMs));
    },
    evictions: () => table.evictions,
  };
}

function newEvidence(address: string): Evidence {
  const never = Number.NEGATIVE_INFINITY;
  return { address, labelledMs: never, unlabelledMs: never, byApp: undefined, byPeer: undefined, lastMs: never };
}

function viewOf(evidence: Evidence, nowMs: number, windowMs: number): SealedPeer {
  const within = (atMs: number) => nowMs - atMs <= windowMs;
  const verdictOf = (report: Answer | undefined): SealVerdict =>
    report !== undefined && within(report.atMs) ? report.verdict : 'unknown';
  const { address, labelledMs, unlabelledMs, lastMs } = evidence;
  const byApp = verdictOf(evidence.byApp);
  const byPeer = verdictOf(evidence.byPeer);
  const labelled = within(labelledMs);
  const unlabelled = within(unlabelledMs);
  const either = labelled ? 'labelled' : unlabelled ? 'unlabelled' : undefined;
  const both = [byApp, byPeer];
  return {
    address,
    frames: labelled && unlabelled ? 'both' : either,
    byApp,
    byPeer,
    state: both.includes('refused') ? 'apart' : both.includes('opened') ? 'together' : 'unknown',
    lastMs,
  };
}

/** The fence's own encryption settings, which determine the advice. */
interface SealingHere {
  readonly keys: number;
  readonly reseal: boolean;
}

/** Explains in one sentence which side cannot decrypt the other's gossip. */
export function apartText({ address, byApp, byPeer, frames }: SealedPeer, here: SealingHere): string {
  const who = [
    ...(byApp === 'refused' ? [`the app could not decrypt gossip from ${address}`] : []),
    ...(byPeer === 'refused' ? [`${address} could not decrypt gossip from the app`] : []),
  ];
  const framesText = frames === undefined ? '' : `; its encrypted gossip arrives ${FRAMES_TEXT[frames]}`;
  return `encrypted gossip: ${who.join(', and ')}${framesText}: ${whyText(here)}`;
}

const FRAMES_TEXT = {
  labelled: 'with the cluster label',
  unlabelled: 'without a label',
  both: 'with and without a label',
} as const;

/** The possible causes, and what to do. */
export function whyText({ keys, reseal }: SealingHere): string {
  if (keys === 0) {
    return 'either the peer has a different key, or the app and the peer encrypt differently. One of them may use the cluster label as associated data, which memberlist versions without label support never do. This fence needs the keys (encryption.keyFiles) to find the cause, or to re-encrypt the gossip between them';
  }
  return reseal
    ? "the peer's key differs from the key of this fence and its app"
    : 'either the peer has a different key, or it sets the cluster label itself. A peer that sets the label also requires it as associated data for encryption, and this fence does not re-encrypt gossip (encryption.reseal is off)';
}
