/**
 * The complete list of reasons for rejecting a frame. Code, metrics, logs and docs use the same codes. Failures of the
 * fence or the app are not rejections, and are counted under DROP_REASONS (counters.ts).
 */
import { MALFORMED_REASONS } from '../protocol/reason.ts';

/** The reasons for which the policy rejects a frame because of its label or its peer. */
export const REFUSED_REASONS = [
  'label_foreign',
  'label_missing',
  'peer_not_admitted',
  'peer_foreign',
  'tls_unterminated',
  'peer_changed',
] as const;

/** The frame is known to crash or exhaust receivers (shield.ts). Add new reasons only at the end. */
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

export const REASON_INDEX = Object.fromEntries(REJECT_REASONS.map((reason, i) => [reason, i])) as Record<
  RejectReason,
  number
>;

/**
 * If a peer is rejected only because DNS does not list it, this text is shown instead of the usual sentence for the
 * reason. Such a peer is usually a new member of ours.
 */
export const NOT_LISTED_YET = 'not in DNS yet';

/** The explanation of each reason, as shown in the status and in docs/reference/metrics.md. */
export const REASON_SENTENCES = {
  label_empty: 'The label header declares an empty label, which memberlist also rejects.',
  label_truncated: 'The packet or connection ended inside its label header.',
  label_double: 'A second label header follows the first.',
  stream_unknown_type:
    'The first byte of the connection is not a memberlist message type for the configured transport.',
  dskit_truncated: 'A dskit packet connection ended before its address, packet and 16-byte digest were complete.',
  dskit_oversize:
    'A dskit packet is larger than 10 MiB. The fence reset the connection so that no partial packet is delivered.',
  alertmanager_oversize:
    'An Alertmanager packet declares more than 128 KiB. Alertmanager would allocate up to 4 GiB for it.',
  alertmanager_malformed: 'An Alertmanager packet is not the protobuf message that Alertmanager accepts.',
  label_foreign: 'The traffic has a different cluster label than this ring.',
  label_missing: 'The traffic has no cluster label, and the current stage requires one.',
  peer_not_admitted:
    'The peer is not on the allowlist, and has not recently sent a cluster label that is unique to this ring.',
  peer_foreign:
    "The peer's address recently sent a different cluster label over TCP, so its unlabelled traffic is not trusted.",
  peer_changed: 'The member no longer responds at this address, so the address may now belong to another pod or host.',
  tls_unterminated:
    'The connection uses TLS, which this fence does not terminate, so its cluster label cannot be read.',
  shield_empty_message:
    'The traffic contains an empty message (an empty compound part, checksum wrapper or compression wrapper), which crashes older memberlist versions.',
  shield_bad_version:
    'An alive message or a push/pull entry has a version list of the wrong length, which crashes memberlist up to v0.6.0.',
  shield_bad_length:
    'A header declares a negative or excessive length, or a field declares more bytes than were sent. Older memberlist versions allocate the declared size immediately.',
  shield_bomb: 'A compressed or nested message would expand beyond the size limit.',
  shield_empty_plaintext:
    'The message decrypts to an empty payload or invalid padding, which crashes every known memberlist version.',
  shield_push_pull_size: 'A push/pull declares more members than this fence allows.',
  shield_memory: 'Together, the open connections declare more bytes than this fence lets the app allocate.',
  shield_reflection:
    'A ping or an indirect ping would make the app send to an untrusted address. That address is not on the allowlist, and has not sent the cluster label. The fence allows such a ping if the app recently sent to the target member.',
  shield_bad_incarnation:
    'An incarnation number is so high that the affected member could never refute the message, and would be excluded permanently.',
  shield_disguised:
    "A field appears twice, or uses an encoding that memberlist never produces, such as a list of numbers in place of a byte string. This could hide the message's content from the fence.",
  hold_timeout: 'The fence must check the whole message, but part of the message did not arrive in time.',
  hold_limit: 'The fence must check the whole message, but the message exceeds the buffer limit.',
  tls_handshake_failed:
    'The TLS handshake with this fence timed out or failed: the certificate is missing or not signed by a trusted CA, or there is no common TLS version.',
  header_timeout: 'The connection did not send a complete header in time.',
  idle_timeout: 'The connection was idle in both directions for too long.',
  streams_limit: 'The limit on total open connections was reached.',
  peer_streams_limit: 'The limit on open connections per peer was reached.',
  not_intercepted: "The traffic was sent to the fence's own proxy port instead of the gossip port.",
} as const satisfies Record<RejectReason, string>;
