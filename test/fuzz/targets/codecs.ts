/** The encodings below the messages: LZW, snappy, msgpack, protobuf, text and addresses. */

import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { formatAddress, parseAddress } from '../../../src/core/protocol/address.ts';
import { decodeLzw, LzwDecoder } from '../../../src/core/protocol/codec/lzw.ts';
import { encodeLzw } from '../../../src/core/protocol/codec/lzw-encoder.ts';
import { decodeStruct, encodeStruct, type Schema } from '../../../src/core/protocol/codec/msgpack.ts';
import { SCAN, scanPlan, scanStruct, skipValue } from '../../../src/core/protocol/codec/msgpack-scan.ts';
import { ProtoReader } from '../../../src/core/protocol/codec/protobuf.ts';
import { decodeSnappy, encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import { decodeText, encodeText, escapeBytes, escapeText } from '../../../src/core/protocol/codec/text.ts';
import { decodeTextFile } from '../../../src/core/protocol/codec/text-file.ts';
import { MSGPACK_ENTRIES_MAX } from '../../../src/core/protocol/limits.ts';
import { MESSAGE_SCHEMAS, PUSH_PULL_HEADER, PUSH_PULL_NODE } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { value } from '../../core/protocol/golden.ts';
import { allocatingAtMost, assertPrintable, assertSameBytes, CHUNKINGS, chunksOf } from '../checks.ts';
import { goldenSeeds, packetSeeds } from '../gossip.ts';
import { defineTarget } from '../target.ts';

const SCHEMAS: readonly Schema[] = [...Object.values(MESSAGE_SCHEMAS), PUSH_PULL_HEADER, PUSH_PULL_NODE];
const PLANS = SCHEMAS.map((schema) => scanPlan(schema));

/** LZW's output doubles as it grows, and is copied once. */
const LZW_ALLOCATION_FACTOR = 4;

type Check = (bytes: Buffer, maxBytes: number, chunking: readonly number[]) => void;

const CHECKS = {
  lzw(bytes, maxBytes, chunking) {
    const whole = allocatingAtMost(LZW_ALLOCATION_FACTOR * maxBytes, () => finish(decodeLzw(bytes, maxBytes)));
    const decoder = new LzwDecoder(maxBytes);
    const pieces: Buffer[] = [];
    let reason: string | undefined;
    for (const chunk of chunksOf(bytes, chunking)) {
      reason ??= finish(decoder.push(chunk, (piece) => pieces.push(Buffer.from(piece)) > 0))?.reason;
    }
    const out = Buffer.concat(pieces);
    ok(out.length <= maxBytes, 'the output is within its bound');
    strictEqual(reason ?? (decoder.ended() ? undefined : 'truncated'), whole.ok ? undefined : whole.reason);
    if (whole.ok) assertSameBytes(out, whole.value, 'in chunks');
    assertSameBytes(value(finish(decodeLzw(finish(encodeLzw(bytes)), bytes.length))), bytes, 'written and read');
  },
  snappy(bytes, maxBytes) {
    const block = allocatingAtMost(maxBytes, () => finish(decodeSnappy(bytes, maxBytes)));
    ok(!block.ok || block.value.length <= maxBytes, 'the output is within its bound');
    assertSameBytes(value(finish(decodeSnappy(finish(encodeSnappy(bytes)), bytes.length))), bytes, 'written and read');
  },
  msgpack(bytes) {
    ok(skipValue(bytes, 0, bytes.length) <= bytes.length, 'a value ends within its bytes');
    for (const [i, schema] of SCHEMAS.entries()) {
      const struct = allocatingAtMost(MSGPACK_ENTRIES_MAX + 2 * bytes.length, () => decodeStruct(bytes, 0, schema));
      const end = scanStruct(bytes, 0, bytes.length, PLANS[i] ?? scanPlan(schema), () => 0, undefined);
      ok(end <= bytes.length, 'a struct ends within its bytes');
      // The scan refuses spellings that no member writes, and the encoder numbers outside of 32 unsigned bits.
      if (!struct.ok || end === SCAN.disguised) continue;
      strictEqual(end, struct.value.end, 'the scan ends where the decoder ends');
      if (Object.values(struct.value.fields).some((field) => typeof field === 'number' && field !== field >>> 0))
        continue;
      const written = encodeStruct(struct.value.fields, schema);
      assertSameBytes(encodeStruct(value(decodeStruct(written, 0, schema)).fields, schema), written, 'written again');
    }
  },
  protobuf(bytes) {
    const reader = new ProtoReader(bytes);
    for (let at = 0; reader.next(); at = reader.nextAt) {
      ok(reader.nextAt > at && reader.nextAt <= bytes.length, 'each field ends after the last, within the bytes');
    }
  },
  text(bytes) {
    const text = decodeText(bytes);
    assertSameBytes(encodeText(text), bytes, 'read and written');
    assertPrintable(escapeBytes(bytes) + escapeText(text));
    ok(decodeTextFile(bytes).length <= bytes.length, 'a file has no more characters than bytes');
    const address = parseAddress(text);
    if (address !== undefined) deepStrictEqual(parseAddress(formatAddress(address)), address);
  },
} as const satisfies Record<string, Check>;

export const target = defineTarget({
  choices: {
    codec: Object.keys(CHECKS) as (keyof typeof CHECKS)[],
    maxBytes: [1 << 17, 0, 1, 100, 5_000],
    chunking: CHUNKINGS,
  },
  quickRuns: 750,
  seeds: () => [
    ...packetSeeds().flatMap((message) => [
      [finish(encodeLzw(message)), { codec: 'lzw' }] as const,
      [finish(encodeSnappy(message)), { codec: 'snappy' }] as const,
      [message.subarray(1), { codec: 'msgpack' }] as const,
    ]),
    [finish(encodeLzw(new Uint8Array(100_000))), { codec: 'lzw' }],
    ...goldenSeeds('kv').map((pair) => [pair, { codec: 'protobuf' }] as const),
    ...['10.0.0.1', 'fd00::1:2', '::ffff:1.2.3.4', 'größe €', Buffer.from('\ufeffa: 1\r\n', 'utf16le')].map(
      (text) => [text, { codec: 'text' }] as const,
    ),
  ],
  run: (bytes, { codec, maxBytes, chunking }) => CHECKS[codec](bytes, maxBytes, chunking),
});
