/**
 * Encodes and decodes memberlist's compress message, which wraps another message. It consists of the type byte 9 and
 * the msgpack struct `{Algo, Buf}`. See `decompressPayload` and `decompressBuffer` in memberlist's util.go.
 */

import { MESSAGE_TYPE } from '../message-type.ts';
import { type CodecReason, failed, type Parsed } from '../reason.ts';
import { atOnce, join, type Work } from '../work.ts';
import { decodeLzw } from './lzw.ts';
import { encodeLzw } from './lzw-encoder.ts';
import { decodeStruct, encodeRawHead, encodeStruct, type Schema } from './msgpack.ts';
import { decodeSnappy, encodeSnappy } from './snappy.ts';

/** memberlist net.go `compress`. */
export const COMPRESS = { fields: { Algo: 'u8', Buf: 'bytes' } } as const satisfies Schema;

/**
 * The compression algorithms (memberlist net.go `compressionType`). Snappy exists only in Grafana's fork of memberlist,
 * and upstream memberlist refuses it. Add new values only at the end.
 */
export const COMPRESS_ALGORITHM = { lzw: 0, snappy: 1 } as const;

/**
 * Decompresses a compress message into a new buffer of at most `maxBytes`. Never throws. Empty content is refused as
 * `empty`, because on a stream it crashes memberlist up to v0.6.0.
 */
export function* decompressMessage(message: Uint8Array, maxBytes: number): Work<Parsed<Uint8Array>> {
  if (message[0] !== MESSAGE_TYPE.compress) return failed(message.length === 0 ? 'empty' : 'type_unexpected', 0);
  const body = decodeStruct(message, 1, COMPRESS);
  if (!body.ok) return body;
  const { Algo, Buf } = body.value.fields;
  if (Algo !== COMPRESS_ALGORITHM.lzw && Algo !== COMPRESS_ALGORITHM.snappy) return failed('compress_algorithm', 1);
  const inner = yield* decompress(Buf, Algo, maxBytes);
  // `truncated` would tell the caller that more input could help. The Buf field is already complete, so return a
  // different reason.
  if (!inner.ok) return failed(inner.reason === 'truncated' ? 'lzw_truncated' : inner.reason, 1);
  return inner.value.length === 0 ? failed('empty', 1) : inner;
}

export function decompress(bytes: Uint8Array, algorithm: 0 | 1, maxBytes: number): Work<Parsed<Uint8Array>> {
  return algorithm === COMPRESS_ALGORITHM.lzw ? decodeLzw(bytes, maxBytes) : decodeSnappy(bytes, maxBytes);
}

/** The failures that occur after decompression has started, and therefore cost CPU time. */
const WASTEFUL: ReadonlySet<CodecReason> = new Set(['lzw_code', 'lzw_truncated', 'snappy_corrupt', 'expanded_limit']);

/**
 * Returns what is left of a packet's budget of decompressed bytes after one layer. A layer that failed may have used
 * the whole budget, and a packet can hold thousands of layers. A failure therefore halves the budget, as in
 * policy/shield.ts.
 */
export function expandedLeftAfter(expandedLeft: number, result: Parsed<Uint8Array>): number {
  if (result.ok) return expandedLeft - result.value.length;
  return WASTEFUL.has(result.reason) ? expandedLeft >>> 1 : expandedLeft;
}

/** Returns the algorithm of a compress message, or undefined if memberlist does not support it. */
export function compressAlgorithm(message: Uint8Array): 0 | 1 | undefined {
  const body = decodeStruct(message, 1, COMPRESS);
  const algorithm = body.ok ? body.value.fields.Algo : undefined;
  return algorithm === COMPRESS_ALGORITHM.lzw || algorithm === COMPRESS_ALGORITHM.snappy ? algorithm : undefined;
}

/** Wraps `message` in a compress message, in a new buffer. */
export function* compressMessageInSteps(message: Uint8Array, algorithm: 0 | 1): Work<Uint8Array> {
  const buf = yield* algorithm === COMPRESS_ALGORITHM.lzw ? encodeLzw(message) : encodeSnappy(message);
  // Buf is the last field. An empty one is encoded as the single byte nil, which the real value replaces.
  const head = encodeStruct({ Algo: algorithm, Buf: new Uint8Array(0) }, COMPRESS).subarray(0, -1);
  return yield* join([Uint8Array.of(MESSAGE_TYPE.compress), head, encodeRawHead(buf.length), buf]);
}

export const compressMessage = atOnce(compressMessageInSteps);
