/**
 * Why a frame is rejected: a closed list, with the same words in code, metrics, logs and docs. Faults of the fence or the app are not
 * rejections; they are counted by DROP_REASONS (counters.ts).
 */
import { MALFORMED_REASONS } from '../protocol/reason.ts';

/** The policy rejects the frame. */
export const REFUSED_REASONS = [
  'label_foreign',
  'label_missing',
  'peer_not_admitted',
  'peer_foreign',
  'tls_unterminated',
  'peer_changed',
] as const;

/** The frame is known to crash or exhaust receivers (shield.ts). Only append. */
export const SHIELD_REASONS = [
  'shield_empty_message',
  'shield_bad_version',
  'shield_bad_length',
  'shield_bomb',
  'shield_empty_plaintext',
  'shield_push_pull_size',
  'shield_memory',
  'shield_reflection',
  'shield_bad_incarnation',
  'shield_disguised',
] as const;
export type ShieldReason = (typeof SHIELD_REASONS)[number];

/** The frame or its connection exceeds a limit. */
export const LIMITED_REASONS = [
  'header_timeout',
  'idle_timeout',
  'streams_limit',
  'peer_streams_limit',
  'not_intercepted',
  'hold_timeout',
  'hold_limit',
  'tls_handshake_failed',
] as const;

export const REJECT_REASONS = [
  ...MALFORMED_REASONS,
  ...REFUSED_REASONS,
  ...SHIELD_REASONS,
  ...LIMITED_REASONS,
] as const;
export type LimitedReason = (typeof LIMITED_REASONS)[number];
export type RejectReason = (typeof REJECT_REASONS)[number];

/** A reason's position in REJECT_REASONS. */
export const REASON_INDEX = Object.fromEntries(REJECT_REASONS.map((reason, i) => [reason, i])) as Record<
  RejectReason,
  number
>;

/** Shown instead of the reason's sentence for a peer that only lacks its DNS entry: most often a new member of ours. */
export const NOT_LISTED_YET = 'DNS does not list it yet';

/** What each reason means, for people: the status and docs/reference/metrics.md show it. */
export const REASON_SENTENCES = {
  label_empty: 'The label header announces a label of zero bytes; memberlist refuses it too.',
  label_truncated: 'The frame ended inside its label header.',
  label_double: 'A second label header follows the first.',
  stream_unknown_type: 'The first byte of the connection starts no memberlist exchange of the configured transport.',
  dskit_truncated: 'A dskit packet connection ended before its address, packet and 16-byte digest were complete.',
  dskit_oversize:
    'A dskit packet is larger than 10 MiB; the connection that forwarded it was reset, so that no partial packet is delivered.',
  alertmanager_oversize:
    'An Alertmanager frame announces more than 128 KiB; Alertmanager itself would reserve up to 4 GiB for it.',
  alertmanager_malformed: 'An Alertmanager frame is not the protobuf message that Alertmanager accepts.',
  label_foreign: "The frame carries another cluster's label.",
  label_missing: 'The frame carries no label, and the stage demands one.',
  peer_not_admitted:
    'The peer is outside the admission rules, and has not lately shown a label that only this ring has.',
  peer_foreign:
    "The peer's address lately showed another cluster's label on a TCP exchange, so its unlabelled traffic is not trusted.",
  peer_changed:
    'The member that gossip lists at the address no longer answers there, so gossip of this ring might reach a new owner of the address.',
  tls_unterminated: 'The connection is TLS, which this fence does not terminate, so its label cannot be read.',
  shield_empty_message:
    'The frame holds an empty message (a compound part, a checksum or a compress layer around nothing), which crashes older members.',
  shield_bad_version:
    'An alive message or a push/pull row carries a version list of the wrong length, which crashes members up to v0.6.0.',
  shield_bad_length:
    'A header announces a negative or absurd length, or a field announces more bytes than the frame holds; older members allocate that much at once.',
  shield_bomb: 'Compression or nesting would unpack to more than any member may send.',
  shield_empty_plaintext: 'The frame decrypts to nothing or to broken padding, which crashes every known member.',
  shield_push_pull_size: 'A push/pull announces more members than this fence lets through.',
  shield_memory: 'Streams that are open at once announce more bytes than this fence lets the app reserve.',
  shield_reflection:
    'A ping or an indirect ping would make the app send to an address that is neither admitted nor proven; probing a member that the app lately sent to is allowed.',
  shield_bad_incarnation:
    'An incarnation is so high that the member it names could never refute it, and would be shut out permanently.',
  shield_disguised:
    'A field appears twice, or has an encoding that no member writes, such as bytes as a list; that hides what the frame holds.',
  hold_timeout: 'A rule needs to see the whole frame, and the rest of it did not arrive in time.',
  hold_limit: 'A rule needs to see the whole frame, and it is larger than the fence buffers.',
  tls_handshake_failed:
    'The TLS handshake with this fence failed or took too long: no certificate, one that the CA file does not vouch for, or no common version.',
  header_timeout: 'The connection did not finish its header in time.',
  idle_timeout: 'The connection was silent in both directions for too long.',
  streams_limit: 'The limit on open streams in total was reached.',
  peer_streams_limit: 'The limit on open streams of one peer was reached.',
  not_intercepted: "The traffic was sent to the fence's own proxy port and not to the gossip port.",
} as const satisfies Record<RejectReason, string>;
