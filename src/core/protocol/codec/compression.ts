/** The compress layer around messages, `9 msgpack{Algo, Buf}`: memberlist util.go `decompressPayload` and `decompressBuffer`. */

import { MESSAGE_TYPE } from '../message-type.ts';
import { type CodecReason, failed, type Parsed } from '../reason.ts';
import { decodeLzw, encodeLzw } from './lzw.ts';
import { decodeStruct, encodeStruct, type Schema } from './msgpack.ts';
import { decodeSnappy, encodeSnappy } from './snappy.ts';

const COMPRESS_SCHEMA = { fields: { Algo: 'u8', Buf: 'bytes' } } as const satisfies Schema;

/** memberlist net.go `compressionType`. Snappy exists in Grafana's fork only; upstream refuses it. Only append. */
export const COMPRESS_ALGORITHM = { lzw: 0, snappy: 1 } as const;

/**
 * The content of a compress message, at most `maxBytes`; a new buffer. Never throws. Content of no bytes is refused as `empty`: on a stream it
 * crashes memberlist up to v0.6.0.
 */
export function decompressMessage(message: Uint8Array, maxBytes: number): Parsed<Uint8Array> {
  if (message[0] !== MESSAGE_TYPE.compress) return failed(message.length === 0 ? 'empty' : 'type_unexpected', 0);
  const body = decodeStruct(message, 1, COMPRESS_SCHEMA);
  if (!body.ok) return body;
  const { Algo, Buf } = body.value.fields;
  if (Algo !== COMPRESS_ALGORITHM.lzw && Algo !== COMPRESS_ALGORITHM.snappy) return failed('compress_algorithm', 1);
  const inner = Algo === COMPRESS_ALGORITHM.lzw ? decodeLzw(Buf, maxBytes) : decodeSnappy(Buf, maxBytes);
  // All of Buf is here, and `truncated` would mean that more input helps.
  if (!inner.ok) return failed(inner.reason === 'truncated' ? 'lzw_truncated' : inner.reason, 1);
  return inner.value.length === 0 ? failed('empty', 1) : inner;
}

/** The failures of a layer whose decompression had begun. */
const WASTEFUL: ReadonlySet<CodecReason> = new Set(['lzw_code', 'lzw_truncated', 'snappy_corrupt', 'expanded_limit']);

/**
 * How many bytes the other layers of a packet may still decompress to, after one gave `result`. A layer that fails may have cost as much as
 * was left, and a packet can hold thousands of them. So it halves what is left, as it does in the shield.
 */
export function expandedLeftAfter(expandedLeft: number, result: Parsed<Uint8Array>): number {
  if (result.ok) return expandedLeft - result.value.length;
  return WASTEFUL.has(result.reason) ? expandedLeft >>> 1 : expandedLeft;
}

/** The algorithm of a compress message; undefined when members know no such algorithm. */
export function compressAlgorithm(message: Uint8Array): 0 | 1 | undefined {
  const body = decodeStruct(message, 1, COMPRESS_SCHEMA);
  const algorithm = body.ok ? body.value.fields.Algo : undefined;
  return algorithm === COMPRESS_ALGORITHM.lzw || algorithm === COMPRESS_ALGORITHM.snappy ? algorithm : undefined;
}

/** A compress message around `message`, a new buffer. */
export function compressMessage(message: Uint8Array, algorithm: 0 | 1): Uint8Array {
  const Buf = algorithm === COMPRESS_ALGORITHM.lzw ? encodeLzw(message) : encodeSnappy(message);
  return Buffer.concat([Uint8Array.of(MESSAGE_TYPE.compress), encodeStruct({ Algo: algorithm, Buf }, COMPRESS_SCHEMA)]);
}
