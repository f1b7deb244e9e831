/** What `ringfence inspect` reads: pcap, pcapng and hex text, down to the report on a terminal. */
import { deepStrictEqual } from 'node:assert';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Analysis } from '../../../src/commands/inspect/analysis.ts';
import { buildReport } from '../../../src/commands/inspect/build-report.ts';
import { ETHERTYPE, LINK } from '../../../src/commands/inspect/capture/link.ts';
import { createCaptureReader } from '../../../src/commands/inspect/capture/reader.ts';
import { parsePorts } from '../../../src/commands/inspect/inspect.ts';
import { captureFindingText, frameText, reportText, summaryText } from '../../../src/commands/inspect/terminal/text.ts';
import { sealPacket, sealStream } from '../../../src/core/protocol/encryption.ts';
import { encodeCompound } from '../../../src/core/protocol/packet.ts';
import { ethernet, ip4, ip6, pcap, pcapng, type Record, udp } from '../../commands/inspect/capture/build.ts';
import { alive, capture, datagram, dskitPacket, exchange, labelled, pushPull, T0 } from '../../commands/inspect/kit.ts';
import { hex } from '../../core/protocol/golden.ts';
import { assertPrintable, CHUNKINGS, chunksOf, joinSections, sectionsOf } from '../checks.ts';
import { KEYRING, packetSeeds, streamSeeds } from '../gossip.ts';
import { defineTarget, NO_YES } from '../target.ts';

const PIPE = { write: () => undefined };
const [A, B, C] = ['10.0.0.1', '10.0.0.2', '10.9.9.9'];

/** Everything that the command would print. */
function inspect(chunks: readonly Uint8Array[], port: string, hasKeys: boolean): string {
  const lines: string[] = [];
  const analysis = new Analysis({
    ports: parsePorts([port]),
    keyring: hasKeys ? KEYRING : undefined,
    onFinding: (finding) => lines.push(captureFindingText(finding, PIPE)),
    onFrame: (line) => lines.push(frameText(line)),
  });
  const reader = createCaptureReader((frame) => analysis.frame(frame));
  chunks.every((chunk) => reader.push(chunk));
  reader.end();
  analysis.dissector.end();
  const report = buildReport({ file: 'fuzz', reader, analysis, label: undefined, notes: [] });
  return [...lines, reportText(report, PIPE), summaryText(report), JSON.stringify(report)].join('\n');
}

const tableOf = (ring: string, ...addresses: readonly string[]): Uint8Array =>
  pushPull(addresses.map((address, i) => [`${ring}${i}`, address]));

/** Each scene is a list of Ethernet frames. */
function scenes(): Record[][] {
  const message = labelled('blue', alive('a', A));
  const gossip = udp(7946, 7946, message);
  const inner = ethernet(ETHERTYPE.ipv4, ip4(A, B, 17, gossip));
  const overIp4 = (protocol: number, ...parts: readonly Uint8Array[]): Record[] => [
    { bytes: ethernet(ETHERTYPE.ipv4, ip4(A, B, protocol, Buffer.concat(parts)), [ETHERTYPE.vlan]) },
  ];
  const tunnel = (port: number, header: string) => udp(1, port, Buffer.concat([Buffer.from(header, 'hex'), inner]));
  const [ours, theirs] = [pushPull([['a', A]], true), pushPull([['c', C]])];
  const label = Buffer.from('blue');
  return [
    ...packetSeeds().map((packet) => [datagram(A, B, labelled('blue', packet)), datagram(C, B, packet)]),
    ...streamSeeds().map((stream) => exchange(A, B, Buffer.concat([Uint8Array.of(2), stream]), stream)),
    [datagram(A, B, alive('a', A)), datagram(B, A, alive('b', B)), ...exchange(A, C, ours, theirs)],
    [datagram(A, B, message), datagram(C, B, labelled('green', alive('c', C))), datagram(B, A, alive('c', C))],
    exchange(A, C, tableOf('g', A, B, C), tableOf('b', C, '10.9.9.1', '10.9.9.2')),
    exchange(A, C, tableOf('g', A, B), tableOf('b', C, '10.9.9.1')),
    exchange(A, B, dskitPacket(`${A}:7946`, message)),
    exchange(A, B, Buffer.from('GET /metrics HTTP/1.1\r\nUser-Agent: Prometheus\r\n\r\n')),
    exchange(A, B, labelled('blue', sealStream(KEYRING, ours, label, 1, 0)), sealStream(KEYRING, theirs, label, 1, 0)),
    [datagram(A, B, labelled('blue', sealPacket(KEYRING, alive('a', A), label, 1, 0)))],
    [{ bytes: ethernet(ETHERTYPE.ipv6, ip6('fd00::1', 'fd00::2', 17, gossip)) }],
    [
      { bytes: ethernet(ETHERTYPE.ipv4, ip4(A, B, 17, gossip.subarray(16), { id: 7, offset: 16 })) },
      { bytes: ethernet(ETHERTYPE.ipv4, ip4(A, B, 17, gossip.subarray(0, 16), { id: 7, more: true })) },
    ],
    overIp4(17, tunnel(4_789, '0800000000000100')),
    overIp4(17, tunnel(6_081, '0000655800000100')),
    overIp4(47, Buffer.from('00006558', 'hex'), inner),
    overIp4(47, Buffer.from(`100088be${'00'.repeat(12)}`, 'hex'), inner),
    overIp4(4, ip4(A, B, 17, gossip)),
  ];
}

function fileSeeds(): (Uint8Array | string)[] {
  const { bytes } = datagram(A, B, labelled('blue', alive('a', A)));
  const dumps = readFileSync(join(import.meta.dirname, '..', '..', 'fixtures', 'hex-dumps.txt'), 'utf8');
  const nextGeneration = NO_YES.map((isBig) => {
    const blocks = pcapng(isBig);
    return Buffer.concat([
      blocks.section(),
      blocks.interface(LINK.ethernet, 0, [blocks.option(9, Uint8Array.of(6)), blocks.option(14, new Uint8Array(8))]),
      blocks.enhanced(0, T0 * 1_000, bytes),
      blocks.obsolete(0, T0 * 1_000, bytes),
      blocks.simple(bytes.length, bytes),
    ]);
  });
  return [
    capture(exchange(A, B, pushPull([['a', A]]))),
    pcap([{ bytes, atMs: T0, wireBytes: 900 }], { big: true, nano: true }),
    ...nextGeneration,
    hex(bytes),
    [encodeCompound([alive('a', A), alive('b', B)]).subarray(0, 6), alive('a', A), alive('b', B)].map(hex).join('\n'),
    ...dumps.split(/^\$ .*\n/m).slice(1),
  ];
}

export const target = defineTarget({
  choices: {
    /** With `frames`, the sections of the body are put into a valid pcap file. */
    bodyIs: ['file', 'frames'],
    linkType: [LINK.ethernet, LINK.ethernet, LINK.raw, LINK.cooked, LINK.cooked2, LINK.null],
    gapMs: [1, 0, 20_000, 700_000, -1_000],
    port: ['7946', 'any'],
    hasKeys: NO_YES,
    chunking: CHUNKINGS,
  },
  quickRuns: 300,
  seeds: () => [
    ...fileSeeds().map((file) => [file] as const),
    ...scenes().map(
      (records) => [joinSections(...records.map(({ bytes }) => bytes)), { bodyIs: 'frames', hasKeys: true }] as const,
    ),
  ],
  run(body, { bodyIs, linkType, gapMs, port, hasKeys, chunking }) {
    const records = () => sectionsOf(body).map((bytes, i) => ({ bytes, atMs: T0 + i * gapMs }));
    const file = bodyIs === 'file' ? body : pcap(records(), { linkType });
    const printed = inspect([file], port, hasKeys);
    assertPrintable(printed);
    if (bodyIs === 'file') deepStrictEqual(inspect(chunksOf(file, chunking), port, hasKeys), printed);
  },
});
