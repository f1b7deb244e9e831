/** The message of a stream: its two decoders, the shield, quarantine, and what the gossip view learns. */

import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { quarantinePushPull } from '../../../src/core/gossip/merge/quarantine-messages.ts';
import { createStreamInspection } from '../../../src/core/gossip/read-gossip.ts';
import { createStreamShield } from '../../../src/core/policy/shield.ts';
import {
  decodePushPull,
  decompressStream,
  NODE_STATE,
  type PushPull,
  type PushPullNode,
} from '../../../src/core/protocol/messages.ts';
import { createStreamReader } from '../../../src/core/protocol/stream-message.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { decodeUserStream } from '../../core/protocol/wire-kit.ts';
import { allocatingAtMost, assertPrintable, assertSameBytes, CHUNKINGS, chunksOf } from '../checks.ts';
import { COMPRESSIONS, compressed, plainGoldenSeeds, QUARANTINE, SOURCES, streamSeeds, viewAfter } from '../gossip.ts';
import { defineTarget } from '../target.ts';

/** Low bounds, which short inputs reach. */
const LIMITS = { pushPullNodes: 1_000, userStateBytes: 64 * 1024, decompressedBytes: 128 * 1024 } as const;
const BOUNDS = {
  nodes: LIMITS.pushPullNodes,
  userBytes: LIMITS.userStateBytes,
  expandedBytes: LIMITS.decompressedBytes,
};

/** Buffers double as they grow, and bytes are copied from layer to layer. */
const ALLOCATION_FACTOR = 8;

const rowText = (node: PushPullNode): string =>
  JSON.stringify(node, (_, field) => (field instanceof Uint8Array ? [...field] : (field?.data ?? field)));

function readInChunks(chunks: readonly Uint8Array[]) {
  const rows: string[] = [];
  const userData: Buffer[] = [];
  const reader = createStreamReader(
    { node: (node) => rows.push(rowText(node)), userData: (piece) => userData.push(Buffer.from(piece)) },
    BOUNDS,
  );
  const shield = createStreamShield(LIMITS);
  let verdict = finish(shield.push(new Uint8Array(0)));
  for (const chunk of chunks) {
    finish(reader.push(chunk));
    if (verdict.state === 'hold') verdict = finish(shield.push(chunk));
  }
  if (verdict.state === 'hold') verdict = shield.end();
  const { state } = reader.end();
  return { state, verdict, read: state === 'done' ? { rows, userData: Buffer.concat(userData) } : undefined };
}

function tableOf(bytes: Uint8Array): PushPull | undefined {
  const plain = decompressStream(bytes, LIMITS.decompressedBytes);
  if (!plain.ok) return undefined;
  decodeUserStream(plain.value.message);
  const table = decodePushPull(plain.value.message, LIMITS.pushPullNodes, LIMITS.userStateBytes);
  return table.ok ? table.value : undefined;
}

export const target = defineTarget({
  choices: { compression: COMPRESSIONS, chunking: CHUNKINGS, source: SOURCES },
  quickRuns: 400,
  seeds: () => [...streamSeeds(), ...plainGoldenSeeds('stream', 'answer')].map((bytes) => [bytes] as const),
  run(body, { compression, chunking, source }) {
    const bytes = compressed(body, compression);
    const chunks = chunksOf(bytes, chunking);
    const maxBytes = 2 * ALLOCATION_FACTOR * (LIMITS.decompressedBytes + bytes.length);
    const whole = allocatingAtMost(maxBytes, () => readInChunks([bytes]));
    deepStrictEqual(readInChunks(chunks), whole);

    const inspect = (pieces: readonly Uint8Array[]): unknown =>
      viewAfter((view) => {
        const inspection = createStreamInspection(view, source, undefined);
        for (const piece of pieces) finish(inspection.push(piece));
        assertPrintable(finish(inspection.end(true)).excerpt());
      });
    const [viewOfChunks, viewOfWhole] = [inspect(chunks), inspect([bytes])];
    if (whole.state === 'done') deepStrictEqual(viewOfChunks, viewOfWhole);

    const { message } = finish(quarantinePushPull(bytes, QUARANTINE, source, LIMITS.decompressedBytes));
    const table = tableOf(bytes);
    if (table === undefined || whole.verdict.state !== 'clear') return;
    // Quarantine relies on the reader to find the end of a table.
    ok(whole.read !== undefined, 'the reader reads every table that the decoder reads');
    deepStrictEqual(whole.read.rows, table.nodes.map(rowText));
    assertSameBytes(whole.read.userData, table.userState, 'the user state');
    const left = message && tableOf(message);
    ok(message !== undefined && left !== undefined, 'what quarantine writes is a table');
    strictEqual(readInChunks([message]).verdict.state, 'clear', 'quarantine makes no exploit');
    const living = (nodes: readonly PushPullNode[]) => nodes.filter(({ State }) => State === NODE_STATE.alive);
    const own = living(table.nodes).filter(({ Name, Addr, Port }) => !QUARANTINE.foreignAlive(Name, Addr, Port));
    deepStrictEqual(living(left.nodes).map(rowText), own.map(rowText));
  },
});
