/** The operations `block` and `stall`. Each does the same to a fenced member and to its twin. */

import { gapsIn, NETWORK_CODES } from '../days/judge.ts';
import type { Cluster } from './cluster.ts';
import type { Protocol } from './model/firewall.ts';
import type { AppPod } from './model/pod.ts';
import { GOSSIP_PORT, type Sandbox } from './model/sandbox.ts';
import type { World } from './model/world.ts';
import { type Block, CLEARED_WITHIN_MS, REPORTED_WITHIN_MS } from './report-judge.ts';
import type { SimulatedRing } from './ring.ts';

/** A blocked connection may first be noticed at a push/pull, and those are 30 s apart. */
const BLOCK_MS = REPORTED_WITHIN_MS + 60_000;
/** A ring has recovered when its members have logged no problem for this long. */
const RECOVERED_MS = 20_000;
const POLL_MS = 2_500;
/**
 * Both are long enough for a member to be suspected, and too short for anyone to be declared dead. If the network stalled
 * for longer than a probe interval, the stalled member's own accusations would be dropped. The accused peer could then
 * miss its chance to refute them, with or without fences.
 */
const STALL_MS = { app: 3_000, network: 1_000 } as const;

const PROTOCOLS: Readonly<Record<string, readonly Protocol[]>> = { tcp: ['tcp'], udp: ['udp'], both: ['tcp', 'udp'] };

/** Blocks a member's gossip port for a while. Resolves once the ring has recovered, or has had the time for that. */
export async function block({ world, faults }: Cluster, ring: SimulatedRing, words: readonly string[]): Promise<void> {
  const [number, direction, protocol = ''] = words;
  const index = Number(number) % ring.size;
  const pods = ring.podsAt(index);
  const peers = ring.podsAt((index + 1) % ring.size);
  const protocols = PROTOCOLS[protocol] as readonly Protocol[];
  for (const [side, pod] of pods.entries()) {
    sandboxOf(pod).firewall = {
      directions: [direction === 'in' ? 'in' : 'out'],
      protocols,
      port: GOSSIP_PORT,
      peer: direction === 'peer' ? peers[side]?.sandbox?.address : undefined,
    };
  }
  const fenced = pods[0] as AppPod;
  const started: Block = {
    pod: fenced.spec.name,
    address: sandboxOf(fenced).address,
    isIncoming: direction === 'in',
    protocols,
    startedMs: world.nowMs,
  };
  ring.lastBlock = started;
  await faults.during({ kind: 'network', pod: started.pod }, () => world.sleep(BLOCK_MS));

  for (const pod of pods) sandboxOf(pod).firewall = undefined;
  ring.lastBlock = { ...started, endedMs: world.nowMs };
  world.log('scene', `${started.pod} is no longer blocked`);
  await awaitRecovery(world, ring);
}

/** Pauses a member's app, or drops all of its gossip, for a moment. */
export async function stall({ world }: Cluster, ring: SimulatedRing, [number, what]: readonly string[]): Promise<void> {
  const pods = ring.podsAt(Number(number) % ring.size);
  if (what === 'app') {
    await Promise.all(pods.map((pod) => pod.pauseApp(STALL_MS.app)));
    return;
  }
  for (const pod of pods) {
    sandboxOf(pod).firewall = { directions: ['in', 'out'], protocols: ['tcp', 'udp'], port: GOSSIP_PORT };
  }
  await world.sleep(STALL_MS.network);
  for (const pod of pods) sandboxOf(pod).firewall = undefined;
}

export async function awaitRecovery(world: World, ring: SimulatedRing): Promise<void> {
  const untilMs = world.nowMs + Math.max(...Object.values(CLEARED_WITHIN_MS));
  await world.sleep(RECOVERED_MS);
  while (world.nowMs < untilMs && !hasRecovered(world, ring)) await world.sleep(POLL_MS);
}

function hasRecovered(world: World, ring: SimulatedRing): boolean {
  const { fenced, twin, status } = ring.look();
  const isWhole = [fenced, twin].every((side) => gapsIn(side, 0).length === 0);
  const isQuiet = ring.symptoms.every(({ atMs }) => world.nowMs - atMs >= RECOVERED_MS);
  const isReported = status?.allFindings?.some(({ code }) => NETWORK_CODES.includes(code));
  return isWhole && isQuiet && !isReported;
}

function sandboxOf(pod: AppPod): Sandbox {
  if (pod.sandbox === undefined) throw new Error(`${pod.spec.name} has not started`);
  return pod.sandbox;
}
