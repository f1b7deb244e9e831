/** How long one ring's pings wait while the same gateway quarantines the large state of another ring. */
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Status } from '../src/control/api/status.ts';
import { COMPRESS_ALGORITHM, compressMessage } from '../src/core/protocol/codec/compression.ts';
import { createKeyring, openSealedStream, sealStream } from '../src/core/protocol/encryption.ts';
import { DSKIT_STREAM } from '../src/core/protocol/stream-header.ts';
import { ingesters, largePushPull, TOKENS } from '../test/core/gossip/large-state.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { type LabPod, startGateway } from '../test/lab/gateway.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { BUILDS, copyOf } from './builds.ts';
import { makeTrips, openUdpArm, type Trips, udpSinkArgs } from './datagrams.ts';
import { gossipPacket } from './payloads.ts';
import { CORES, native, type Program, park, sleep, start, unpark } from './processes.ts';
import { type AddRow, figure, median, type Pace, type Section } from './section.ts';
import { APP_UID, addSender, GOSSIP_PORT, guard, inLab, OTHER_PORT, startOtherProxy } from './stand.ts';

const OWN = ingesters('mimir', 1, 500);
const FOREIGN = ingesters('other', 2, 20);
const KEY = Buffer.alloc(32, 7);
const KEYRING = createKeyring([KEY]);
const NO_BYTES = new Uint8Array(0);
const PACKET = gossipPacket({ label: 'small.default', broadcasts: false });
const PEER_SCRIPT = readFileSync(join(import.meta.dirname, 'large-state-peer.cjs'), 'utf8');

const EXCHANGES_PER_ROUND = 2;
/** Each exchange begins this long after the one before it. */
const EXCHANGE_EVERY_MS = 1_000;
const WARM_EXCHANGES = 3;
/** Lets a gateway finish its inspection before its turn ends. */
const REST_MS = 500;

export const LARGE_STATES: Section = {
  title: 'Pings beside a large state',
  method: ({ rounds }) =>
    `A gateway has two rings. One exchanges a compressed push/pull of ${OWN.length} ingesters with ${TOKENS} tokens each, once a second. Quarantine removes ${FOREIGN.length} foreign
ingesters from both the request and the response. The other ring is pinged 1,000 times a second. If a slow ping delays the next ones, the delay counts towards
their round trips. nginx forwards the same traffic unchanged, with one process for each ring. The proxies take turns on core 1, for ${rounds} rounds of ${EXCHANGES_PER_ROUND} exchanges.
The slowest round trip is that of all rounds, and the other figures are medians.`,
  columns: ['gateway', RELEASED, 'nginx', `gateway ÷ ${RELEASED}`],
  async measure(addRow, pace) {
    for (const isEncrypted of [false, true])
      await inLab((lab) => measureStates(lab, BUILDS.map(copyOf), isEncrypted, addRow, pace));
  },
};

interface Setup {
  readonly lab: Lab;
  readonly sender: Host;
  readonly isEncrypted: boolean;
  readonly files: Readonly<Record<'script' | 'request' | 'answer' | 'keys', string>>;
}

interface Arm {
  /** The target of udp-rtt. */
  readonly pinged: string;
  readonly peer: Program;
  /** The file with the last request that reached the app. Undefined if the proxy does not quarantine. */
  readonly quarantined?: string;
  /** Undefined for nginx, which does nothing between its turns. */
  readonly gatewayPid?: number;
}

type Round = Trips & { readonly exchangeMs: number };

async function measureStates(lab: Lab, builds: readonly Dist[], isEncrypted: boolean, addRow: AddRow, pace: Pace) {
  const timestamp = Math.floor(Date.now() / 1_000);
  const state = compressMessage(largePushPull([...FOREIGN, ...OWN], timestamp), COMPRESS_ALGORITHM.lzw);
  const setup = {
    lab,
    sender: addSender(lab),
    isEncrypted,
    files: writeFiles(lab, state, isEncrypted),
  };
  const arms: Arm[] = [];
  for (const [i, build] of builds.entries()) arms.push(await openGatewayArm(setup, build, i));
  arms.push(await openNginxArm(setup));
  const results = arms.map((): Round[] => []);
  for (const arm of arms) await playRound(setup.sender, arm, WARM_EXCHANGES);
  for (let round = 0; round < pace.rounds; round++)
    for (const [i, arm] of arms.entries()) results[i]?.push(await playRound(setup.sender, arm, EXCHANGES_PER_ROUND));
  checkQuarantine(arms, state.length, isEncrypted);
  const add = (what: string, of: (rounds: readonly Round[]) => number) =>
    addRow(`${isEncrypted ? 'encrypted' : 'not encrypted'}: ${what}, ms`, async () => {
      const [current = Number.NaN, released = Number.NaN, nginx = Number.NaN] = results.map(of);
      return [...[current, released, nginx].map(figure), (current / released).toFixed(3)];
    });
  await add('the slowest round trip', (rounds) => Math.max(...rounds.map(({ max }) => max)) / 1_000);
  await add('the 99th percentile', (rounds) => median(rounds.map(({ p99 }) => p99)) / 1_000);
  await add('a whole push/pull', (rounds) => median(rounds.map(({ exchangeMs }) => exchangeMs)));
}

function writeFiles(lab: Lab, state: Uint8Array, isEncrypted: boolean): Setup['files'] {
  const message = isEncrypted ? sealStream(KEYRING, state, NO_BYTES, 1, 0) : state;
  const [request, answer] = [lab.file('request', ''), lab.file('answer', '')];
  writeFileSync(request, Buffer.concat([Uint8Array.of(DSKIT_STREAM), message]));
  writeFileSync(answer, message);
  return { request, answer, script: lab.file('peer.cjs', PEER_SCRIPT), keys: lab.file('keys', KEY.toString('base64')) };
}

/** Every build must deliver the same bytes, and these must lack the foreign ingesters' tokens. */
function checkQuarantine(arms: readonly Arm[], sentBytes: number, isEncrypted: boolean): void {
  const files = arms.flatMap(({ quarantined }) => quarantined ?? []);
  const [first = NO_BYTES, ...others] = files.map((file) => plainOf(readFileSync(file), isEncrypted));
  const tokenBytes = FOREIGN.length * TOKENS * Uint32Array.BYTES_PER_ELEMENT;
  if (sentBytes - first.length < tokenBytes)
    throw new Error(`quarantine removed only ${sentBytes - first.length} bytes`);
  if (others.some((other) => Buffer.compare(first, other) !== 0))
    throw new Error('the builds delivered different states');
}

function plainOf(request: Uint8Array, isEncrypted: boolean): Uint8Array {
  if (!isEncrypted) return request.subarray(1);
  const opened = openSealedStream(KEYRING, request.subarray(1), NO_BYTES);
  if (!opened.ok) throw new Error(`the request cannot be decrypted: ${opened.reason}`);
  return opened.value.plain;
}

async function playRound(sender: Host, { pinged, peer, gatewayPid }: Arm, exchanges: number): Promise<Round> {
  if (gatewayPid !== undefined) unpark(gatewayPid);
  const stay = exchanges * EXCHANGE_EVERY_MS;
  const pinging = makeTrips(sender, PACKET, [`ring=${pinged}`], { stay, turns: 1, isContinuous: true });
  const durations: number[] = [];
  await sleep(EXCHANGE_EVERY_MS / 10);
  for (let i = 0; i < exchanges; i++) {
    peer.write('\n');
    const [duration] = await Promise.all([peer.line(), sleep(EXCHANGE_EVERY_MS)]);
    durations.push(Number(duration));
  }
  const trips = (await pinging)['ring'] as Trips;
  if (trips.lost > 0) throw new Error(`${trips.lost} pings to ${pinged} were lost`);
  await sleep(REST_MS);
  if (gatewayPid !== undefined) park(gatewayPid);
  return { ...trips, exchangeMs: median(durations) };
}

/** The ends of the push/pull share a core with those of the pings, and must not delay them. */
function startEnd({ files }: Setup, host: Host, args: readonly string[], uid = 0): Program {
  return start(host, CORES.load, 'chrt', ['--idle', '0', process.execPath, files.script, ...args], uid);
}

/** Starts the large ring's app on `host`, and a peer that dials the gossip port there. */
async function startLargeRing(setup: Setup, host: Host, appPort: number): Promise<{ peer: Program; received: string }> {
  const { lab, sender, files } = setup;
  const received = lab.file(`received-${host.name}`, '');
  chmodSync(received, 0o666);
  await startEnd(setup, host, ['app', `${appPort}`, files.answer, received], APP_UID).line();
  return { received, peer: startEnd(setup, sender, ['peer', `${host.ipv4}:${GOSSIP_PORT}`, files.request]) };
}

async function openGatewayArm(setup: Setup, build: Dist, number: number): Promise<Arm> {
  const { lab, isEncrypted, files } = setup;
  const [small, large] = [lab.addHost(`small-${number}`), lab.addHost(`large-${number}`)];
  const pinged = `${small.ipv4}:${GOSSIP_PORT}`;
  await start(
    small,
    CORES.load,
    native('udp-sink'),
    [...udpSinkArgs(PACKET, true, pinged), '--echo', 'yes'],
    APP_UID,
  ).line();
  const { peer, received } = await startLargeRing(setup, large, GOSSIP_PORT);
  const gateway = await startGateway(lab.addHost(`node-${number}-${isEncrypted ? 'keys' : 'plain'}`), build, {
    stage: 'accept',
    admit: { cidrs: ['10.0.0.0/15', '10.77.0.0/16'] },
    ...(isEncrypted && { encryption: { keyFiles: [files.keys] } }),
  });
  const foreign = FOREIGN.map(({ name, address }): LabPod => {
    const host = { name, ipv4: address, ipv6: `fd02::${address}` } as Host;
    return { host, name, release: 'other', node: 'elsewhere' };
  });
  await guard(gateway, [
    { host: small, name: small.name, release: 'small' },
    { host: large, name: large.name, release: 'mimir' },
    ...foreign,
  ]);
  for (const { name, stage } of ((await gateway.get('/api/v1/status')) as Status).fences)
    if (stage !== 'accept') await gateway.post('/api/v1/stage', { fence: name, stage: 'accept', force: true });
  const gatewayPid = gateway.process().pid;
  park(gatewayPid);
  return { pinged, peer, quarantined: received, gatewayPid };
}

async function openNginxArm(setup: Setup): Promise<Arm> {
  const { lab } = setup;
  const { listen } = await openUdpArm(lab, 'nginx', PACKET, ['--echo', 'yes']);
  const large = lab.addHost('large-nginx');
  const { peer } = await startLargeRing(setup, large, OTHER_PORT);
  const route = {
    protocol: 'tcp',
    listen: `${large.ipv4}:${GOSSIP_PORT}`,
    app: `${large.ipv4}:${OTHER_PORT}`,
  } as const;
  await startOtherProxy(lab, large, 'nginx', route);
  return { pinged: `${listen}/bare`, peer };
}
