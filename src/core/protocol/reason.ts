/** Why bytes cannot be read, and the form in which every decoder says so: a value or a reason, never an exception. */

/** What a decoder returns. The reason is a MalformedReason for the headers in front of a message, and a CodecReason for the message itself. */
export type Parsed<T, Reason = CodecReason> = { readonly ok: true; readonly value: T } | CodecFailure<Reason>;

export interface CodecFailure<Reason = CodecReason> {
  readonly ok: false;
  readonly reason: Reason;
  /** Offset of the offending byte. For the CodecReason `truncated`: how many bytes the input needs, at least, to get any further. */
  readonly at: number;
}

export function failed<Reason extends string>(reason: Reason, at: number): CodecFailure<Reason> {
  return { ok: false, reason, at };
}

/**
 * Why a label header or a transport's framing is malformed. Users see these words: each is also a rejection reason (policy/reason.ts), a
 * metric label and a log field. Only append.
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
 * Why a message cannot be read. A fence forwards what it cannot read, just as memberlist would receive it: these words become rejection
 * reasons only where a rule of policy says so.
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
  /** A length that the input does not hold, and for which some releases reserve memory. */
  | 'length_claim'
  /** Some releases read it, and no member writes it: meant to be read in two ways. */
  | 'disguised';
