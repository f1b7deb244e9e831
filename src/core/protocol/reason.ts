/** The result type of all decoders, which never throw, and their failure reasons. */

/**
 * What a decoder returns. The reason is a MalformedReason for the headers in front of a message, and a CodecReason for
 * the message itself.
 */
export type Parsed<T, Reason = CodecReason> = { readonly ok: true; readonly value: T } | CodecFailure<Reason>;

export interface CodecFailure<Reason = CodecReason> {
  readonly ok: false;
  readonly reason: Reason;
  /**
   * The offset of the offending byte. For the CodecReason `truncated`, it is the minimum input length needed to make
   * progress.
   */
  readonly at: number;
}

export function failed<Reason extends string>(reason: Reason, at: number): CodecFailure<Reason> {
  return { ok: false, reason, at };
}

/**
 * Why a label header or a transport's framing is malformed. Users see these codes: each is also a rejection reason
 * (policy/reason.ts), a metric label and a log field. Add new values only at the end.
 */
export const MALFORMED_REASONS = [
  'label_empty',
  'label_truncated',
  'label_double',
  'stream_unknown_type',
  'dskit_truncated',
  'dskit_oversize',
  'alertmanager_oversize',
  'alertmanager_malformed',
] as const;

export type MalformedReason = (typeof MALFORMED_REASONS)[number];

/**
 * Why a message cannot be read. A fence forwards unreadable messages unchanged, so these codes cause a rejection only
 * if a policy rule maps them to one.
 */
export type CodecReason =
  | 'empty'
  | 'truncated'
  | 'type_unknown'
  | 'type_unexpected'
  | 'not_a_map'
  | 'field_type'
  | 'field_range'
  | 'entries_limit'
  | 'depth_limit'
  | 'crc_mismatch'
  | 'compress_algorithm'
  | 'lzw_code'
  | 'lzw_truncated'
  | 'snappy_corrupt'
  | 'expanded_limit'
  | 'nodes_limit'
  | 'user_bytes_limit'
  | 'messages_limit'
  | 'encryption_version'
  | 'sealed_limit'
  | 'no_key'
  | 'padding'
  | 'plaintext_empty'
  | 'protobuf_truncated'
  | 'protobuf_invalid'
  /** The message declares a length that exceeds the input. Some memberlist releases allocate memory for that length. */
  | 'length_claim'
  /**
   * An encoding that some memberlist releases accept, but that no member writes. An attacker can use it to make two
   * parsers disagree.
   */
  | 'disguised';
