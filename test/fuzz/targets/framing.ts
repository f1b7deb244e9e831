/** What stands around a message: the label, the start of a stream, dskit's digest, Alertmanager's frame, and encryption. */
import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { decodeAlertmanagerFrame, encodeAlertmanagerFrame } from '../../../src/core/protocol/alertmanager.ts';
import { createDskitRewriter, decodeNodeMeta } from '../../../src/core/protocol/dskit.ts';
import {
  namesFields,
  openSealedPacket,
  openSealedStream,
  readSealedAnswer,
  sealPacket,
  sealStream,
} from '../../../src/core/protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel } from '../../../src/core/protocol/label.ts';
import { describeNotGossip } from '../../../src/core/protocol/not-gossip.ts';
import { decodeStreamHeader, type StreamHeader, TRANSPORT_SETTINGS } from '../../../src/core/protocol/stream-header.ts';
import { value } from '../../core/protocol/golden.ts';
import { addPacketLabel, encodeNodeMeta } from '../../core/protocol/wire-kit.ts';
import { allocatingAtMost, assertPrintable, assertSameBytes, CHUNKINGS, chunksOf } from '../checks.ts';
import { goldenSeeds, KEYRING } from '../gossip.ts';
import { defineTarget } from '../target.ts';

const LABEL = Buffer.from('green');

/** The start of a ClientHello with the server name `a.b` and the protocol `h2`. */
const CLIENT_HELLO = Buffer.from(
  `1603010046010000420303${'00'.repeat(32)}000002130101000017000000080006000003612e62001000050003026832`,
  'hex',
);

function checkLabel(bytes: Buffer): void {
  const peeked = peekPacketLabel(bytes);
  if (!peeked.ok || peeked.value.bodyAt === 0) return;
  const { label, bodyAt } = peeked.value;
  assertSameBytes(addPacketLabel(bytes.subarray(bodyAt), encodeLabelHeader(label)), bytes, 'labelled again');
}

/** Returns what is sent of a dskit packet, or the reason of its refusal. */
function rewritten(header: StreamHeader, chunks: readonly Uint8Array[]): string {
  const rewrite = header.label.length > 0 ? 'strip' : 'add';
  const rewriter = createDskitRewriter({ header, rewrite, labelHeader: encodeLabelHeader(LABEL), maxPacketBytes: 999 });
  const out: Uint8Array[] = [];
  for (const result of [...chunks.map((chunk) => rewriter.push(chunk)), rewriter.end()]) {
    if (!result.ok) return result.reason;
    out.push(...result.value);
  }
  return Buffer.concat(out).toString('hex');
}

function checkAlertmanagerFrame(bytes: Buffer): void {
  const frame = decodeAlertmanagerFrame(bytes);
  if (!frame.ok) return;
  if (!frame.done) ok(frame.needBytes > bytes.length, 'an incomplete frame needs more bytes');
  else {
    assertSameBytes(bytes.subarray(frame.msgAt, frame.msgAt + frame.msg.length), frame.msg, 'the place of msg');
    const again = decodeAlertmanagerFrame(encodeAlertmanagerFrame(frame));
    ok(again.ok && again.done && again.kind === frame.kind, 'a frame that is written again is of the same kind');
    assertSameBytes(again.msg, frame.msg, 'written and read');
  }
}

function checkEncryption(bytes: Buffer, version: 0 | 1): void {
  namesFields(bytes);
  readSealedAnswer(bytes);
  for (const [seal, open] of [
    [sealPacket, openSealedPacket],
    [sealStream, openSealedStream],
  ] as const) {
    allocatingAtMost(16 * bytes.length + 1_024, () => open(KEYRING, bytes, LABEL));
    if (bytes.length === 0) continue;
    assertSameBytes(value(open(KEYRING, seal(KEYRING, bytes, LABEL, version, 1), LABEL)).plain, bytes, 'decrypted');
  }
}

export const target = defineTarget({
  choices: { transport: TRANSPORT_SETTINGS, chunking: CHUNKINGS, version: [1, 0] },
  quickRuns: 400,
  seeds: () => [
    ...goldenSeeds('packet', 'stream', 'dskit-packet', 'dskit-stream', 'node-meta').map((bytes) => [bytes] as const),
    ...goldenSeeds('alertmanager').map((bytes) => [bytes, { transport: 'alertmanager' }] as const),
    ['GET /metrics?a=b HTTP/1.1\r\nHost: a\r\nUser-Agent: Prometheus/2.0\r\n\r\n'],
    [CLIENT_HELLO],
  ],
  run(bytes, { transport, chunking, version }) {
    checkLabel(bytes);
    checkAlertmanagerFrame(bytes);
    checkEncryption(bytes, version);
    assertPrintable(describeNotGossip(bytes));
    const meta = decodeNodeMeta(bytes);
    if (meta !== undefined) assertSameBytes(encodeNodeMeta(meta), bytes, 'metadata written again');

    const whole = decodeStreamHeader(bytes, true, transport);
    strictEqual(whole.done, bytes.length > 0, 'a connection that has ended has a header');
    if (!whole.done) return;
    const chunks = chunksOf(bytes, chunking);
    let arrived = 0;
    for (const { length } of chunks) {
      arrived += length;
      const early = decodeStreamHeader(bytes.subarray(0, arrived), false, transport);
      if (!early.done) continue;
      deepStrictEqual(early, whole, 'later bytes change no header');
      break;
    }
    const { header } = whole;
    if (header.transport !== 'dskit' || header.kind !== 'packet' || header.malformed !== undefined) return;
    strictEqual(rewritten(header, chunks), rewritten(header, [bytes]));
  },
});
