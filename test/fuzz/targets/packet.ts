/** A packet after its label: the decoder, the shield, quarantine, and what the gossip view learns. */

import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { fateOfMessage } from '../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket } from '../../../src/core/gossip/merge/quarantine-messages.ts';
import { inspectPacket } from '../../../src/core/gossip/read-gossip.ts';
import { exploitInPacket } from '../../../src/core/policy/shield.ts';
import { DATAGRAM_EXPANDED_MAX_BYTES, PACKET_MESSAGES_MAX } from '../../../src/core/protocol/limits.ts';
import type { Message } from '../../../src/core/protocol/messages.ts';
import { addCrc, decodePacket, encodeCompound } from '../../../src/core/protocol/packet.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { allocatingAtMost, assertPrintable, sectionsOf } from '../checks.ts';
import { COMPRESSIONS, compressed, packetSeeds, plainGoldenSeeds, QUARANTINE, SOURCES, viewAfter } from '../gossip.ts';
import { defineTarget, NO_YES } from '../target.ts';

/** A low bound on decompression, which short inputs reach. */
const EXPANDED_MAX_BYTES = 128 * 1024;

/** LZW's output doubles as it grows and is copied once, and layers that fail may cost the bound twice. */
const ALLOCATION_FACTOR = 8;

const isKept = (message: Message): boolean =>
  fateOfMessage(message, QUARANTINE) === 'pass' &&
  !(message.type === 'dead' && QUARANTINE.isDeclaredLeft(message.Node));

/** Quarantine rewrites user messages, which the target `ring` checks. Buffers and plain arrays of the same bytes are equal here. */
const comparable = (messages: readonly Message[]): unknown[] =>
  messages.map((message) =>
    message.type === 'user'
      ? 'user'
      : Object.values(message).map((field) => (field instanceof Uint8Array ? Buffer.from(field) : field)),
  );

export const target = defineTarget({
  choices: { compression: COMPRESSIONS, copies: [1, 2, 20], hasCrc: NO_YES, isDatagram: NO_YES, source: SOURCES },
  quickRuns: 500,
  seeds: () => [
    ...[...packetSeeds(), ...plainGoldenSeeds('packet')].map((bytes) => [bytes] as const),
    [compressed(new Uint8Array(EXPANDED_MAX_BYTES / 2).fill(8), 'lzw'), { copies: 20 }],
  ],
  run(body, { compression, copies, hasCrc, isDatagram, source }) {
    const sections = sectionsOf(body).slice(0, 10);
    const parts = Array.from({ length: copies }, () => sections.map((part) => part.subarray(0, 65_535))).flat();
    const inner = compressed(parts.length === 1 ? body : encodeCompound(parts), compression);
    const packet = hasCrc ? addCrc(inner) : inner;

    const allowed = (expandedBytes: number): number => ALLOCATION_FACTOR * (expandedBytes + packet.length);
    allocatingAtMost(allowed(EXPANDED_MAX_BYTES), () => decodePacket(packet, EXPANDED_MAX_BYTES));
    allocatingAtMost(allowed(DATAGRAM_EXPANDED_MAX_BYTES), () => exploitInPacket(packet, () => true, true));
    const { messages, failures } = decodePacket(packet);
    ok(messages.length + failures.length <= PACKET_MESSAGES_MAX, 'the messages are within their bound');
    viewAfter((view) => assertPrintable(finish(inspectPacket(view, source, packet, undefined)).excerpt()));

    const { packet: left, stripped, dropped } = finish(quarantinePacket(packet, QUARANTINE, source));
    strictEqual(left === packet, stripped + dropped === 0, 'a packet changes only if something is counted');
    if (exploitInPacket(packet, () => true, isDatagram) !== undefined) return;
    const leftMessages = left === undefined ? [] : decodePacket(left).messages;
    deepStrictEqual(comparable(leftMessages), comparable(messages.filter(isKept)));
    if (left === undefined) return;
    strictEqual(
      exploitInPacket(left, () => true, isDatagram),
      undefined,
      'quarantine makes no exploit',
    );
  },
});
