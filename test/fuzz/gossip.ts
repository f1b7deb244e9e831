/** What the targets of gossip share: seeds from the golden vectors, valid layers around mutated messages, and a ring with a foreigner. */

import { ok } from 'node:assert';
import type { FrameSource } from '../../src/core/gossip/gossip.ts';
import { createQuarantine, NO_QUARANTINE_RULES, type QuarantineSet } from '../../src/core/gossip/merge/quarantine.ts';
import { createGossipView, type GossipView } from '../../src/core/gossip/view.ts';
import { COMPRESS_ALGORITHM, compressMessage } from '../../src/core/protocol/codec/compression.ts';
import { encodeKvPair, type KvPair, RING_CODEC } from '../../src/core/protocol/dskit-ring.ts';
import { createKeyring, type Keyring } from '../../src/core/protocol/encryption.ts';
import { encodeMessage, encodePushPull } from '../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../src/core/protocol/packet.ts';
import { finish } from '../../src/core/protocol/work.ts';
import { alive, dead, frame, ping, row, START_MS, suspect } from '../core/gossip/frames.ts';
import { ringDesc } from '../core/gossip/ring-desc-fixture.ts';
import { DOCUMENTS, unhex, type Vector } from '../core/protocol/golden.ts';
import { encodeKvRun, encodeUserStream } from '../core/protocol/wire-kit.ts';

export const KEYRING: Keyring = createKeyring([new Uint8Array(16).fill(1), new Uint8Array(32).fill(2)]);

export const FOREIGNER = { name: 'alien', address: '10.9.9.9', port: 7946 } as const;
export const RING_KEY = 'collectors/ring';

export const QUARANTINE: QuarantineSet = createQuarantine({
  ...NO_QUARANTINE_RULES,
  foreign: [FOREIGNER],
  declaredLeft: ['gone'],
  instances: [{ key: RING_KEY, id: FOREIGNER.name, address: `${FOREIGNER.address}:9095`, timestamp: 1_000 }],
});

/** Longer seeds slow the fuzzer down, and reach no other code. */
const SEED_MAX_BYTES = 1_200;

/** There are hundreds of similar vectors, which would crowd out the other seeds. */
const GOLDEN_SEEDS_MAX = 16;

/** For each of these kinds, an even sample of the golden vectors that are short. */
export function goldenSeeds(...kinds: readonly Vector['kind'][]): Uint8Array[] {
  return sampleOf(kinds, () => true);
}

/** The same, of the vectors without label and encryption. */
export function plainGoldenSeeds(...kinds: readonly Vector['kind'][]): Uint8Array[] {
  return sampleOf(kinds, ({ labelHex, seal }) => labelHex === '' && seal === undefined);
}

function sampleOf(kinds: readonly Vector['kind'][], isWanted: (vector: Vector) => boolean): Uint8Array[] {
  const vectors = DOCUMENTS.flatMap((document) => document.vectors).filter(isWanted);
  return kinds.flatMap((wanted) => {
    const fitting = vectors.filter(({ kind, hex }) => kind === wanted && hex.length <= 2 * SEED_MAX_BYTES);
    const step = Math.ceil(fitting.length / GOLDEN_SEEDS_MAX);
    return fitting.filter((_, i) => i % step === 0).map(({ hex }) => unhex(hex));
  });
}

export function ringPair(value: Uint8Array): KvPair {
  return { key: RING_KEY, value, codec: RING_CODEC, deleted: false, updateTimeMs: 5 };
}

export const RING: Uint8Array = ringDesc([
  { id: 'a', address: '10.0.0.1:9095', zone: 'z', timestamp: 1_000, registered: 900 },
  { id: FOREIGNER.name, address: `${FOREIGNER.address}:9095`, zone: '', timestamp: 1_000 },
]);

/** Packets, without label and layers, about members and the foreigner. */
export function packetSeeds(): Uint8Array[] {
  const messages = [
    alive('a'),
    alive(FOREIGNER.name, FOREIGNER.address),
    suspect('a', 2, FOREIGNER.name),
    dead('gone'),
    ping('a', FOREIGNER.name),
    ping('a', 'b'),
    { type: 'user', data: finish(encodeKvPair(ringPair(RING))) } as const,
  ].map(encodeMessage);
  const nested = messages.map((message, i) => compressMessage(message, i % 2 === 0 ? 0 : 1));
  return [...messages, encodeCompound(messages), encodeCompound(nested)];
}

/** The same for streams. */
export function streamSeeds(): Uint8Array[] {
  const nodes = [row('a'), row(FOREIGNER.name, 'alive', FOREIGNER.address), row('b', 'dead', '10.0.0.2')];
  return [
    encodePushPull({ join: true, nodes: nodes.slice(0, 1), userState: new Uint8Array(0) }),
    encodePushPull({ join: false, nodes, userState: encodeKvRun([ringPair(RING)]) }),
    encodeUserStream(Buffer.from('what an app has to say')),
    encodeMessage(ping('a')),
    encodeMessage(ping(FOREIGNER.name)),
  ];
}

export const COMPRESSIONS = ['none', 'lzw', 'snappy'] as const;

export function compressed(message: Uint8Array, compression: (typeof COMPRESSIONS)[number]): Uint8Array {
  return compression === 'none' ? message : compressMessage(message, COMPRESS_ALGORITHM[compression]);
}

/** A choice of where a frame comes from. */
export const SOURCES: readonly FrameSource[] = [
  frame({ transport: 'dskit' }),
  frame(),
  frame({ transport: 'dskit', direction: 'outbound' }),
  frame({ transport: 'dskit', direction: 'outbound', answer: true }),
  frame({ labelState: 'foreign', label: Buffer.from('blue'), rejected: true }),
  frame({ peer: FOREIGNER }),
];

/** Gives `read` a new gossip view, and then asks the view everything that a fence asks. Returns what it shows of members and instances. */
export function viewAfter(read: (view: GossipView) => void): unknown {
  const view = createGossipView({
    startedMs: START_MS,
    warmUpMs: 0,
    identity: { cidrs: [{ address: '10.0.0.0', prefix: 16, family: 'ipv4' }], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  read(view);
  const nowMs = START_MS + 1;
  createQuarantine(view.quarantineRules(nowMs));
  view.addressRules(nowMs);
  const members = view.members(nowMs);
  const counted = Object.values(view.memberCounts(nowMs)).reduce((sum, count) => sum + count, 0);
  ok(counted === members.length, `${members.length} members are listed, and ${counted} counted`);
  return [members, view.instances(nowMs), view.foreignTuples(nowMs), view.alarms(nowMs), view.warnings(nowMs)];
}
