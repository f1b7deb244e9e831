/**
 * The demo's scenario and its simulated pods. Two rings form, a member dies, and a pod of the other cluster reuses its
 * address. Members that remember the address keep dialling it. Without fences, this merges the rings. With fences, the
 * attempts are rejected and counted.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import type { Chapters } from './chapters.ts';
import { type EmbeddedMember, startMember, type TransportMaker } from './member.ts';
import type { Narrator, NarratorTone } from './narrator.ts';
import { LAN_TIMING } from './settings.ts';

/** The pause between two events, so that people can follow. */
const PACE_MS = 1_500;
/** How often a member dials the address that it remembers, as dskit does when it rejoins from stale DNS. */
const REJOIN_MS = 5_000;
const SUMMARY_MS = 10_000;
const FORM_TIMEOUT_MS = 10_000;
/** How long rings without fences may take to merge. */
const MERGE_TIMEOUT_MS = 20_000;
/** How many connection attempts are printed. Later ones appear only in the summary's count. */
const DIALS_TOLD_MAX = 3;

/** What the fences have rejected so far. */
export interface Rejected {
  readonly packets: number;
  readonly streams: number;
}

export interface StoryFences {
  rejected(): Rejected;
  isEnforcing(cluster: ClusterName): boolean;
  /** Forces every fence to the stage `observe`. */
  observe(): Promise<void>;
}

type EnforceCommand = (ring: ClusterName) => string;

export interface Play {
  readonly pods: Pods;
  readonly narrator: Narrator;
  readonly chapters: Chapters;
  /** Stops the scenario. */
  readonly signal: AbortSignal;
  /** The speed-up factor of the scenario, for tests. */
  readonly speed: number;
}

const TONES: Readonly<Record<ClusterName, NarratorTone>> = { 'tempo-blue': 'blue', 'tempo-green': 'green' };

/** Plays the opening, in which the rings form and an address is reused. Rejects if a pod cannot start, or on abort. */
export async function playOpening({ pods, narrator, chapters, signal, speed }: Play): Promise<void> {
  for (const [cluster, names] of [
    ['tempo-blue', ['blue-0', 'blue-1']],
    ['tempo-green', ['green-0', 'green-1', 'green-2']],
  ] as const) {
    for (const name of names) await startAndJoin(pods, name);
    await until(() => pods.running(cluster).every((pod) => listOf(pod).length === names.length), signal);
    narrator.say(TONES[cluster], cluster, `the ring has formed: ${names.join(', ')}`);
  }
  chapters.add(
    'tempo-blue and tempo-green are separate rings of simulated members. Each member has a fence, which labels its gossip.',
  );
  await sleep(PACE_MS / speed, undefined, { signal });
  const [lost] = pods.running('tempo-green').filter(({ spec }) => spec.name === 'green-2');
  const address = lost?.spec.endpoint.address ?? '';
  await pods.kill('green-2');
  narrator.say('green', 'tempo-green', `green-2 crashes; its address ${address} is free again`);
  await sleep(PACE_MS / speed, undefined, { signal });
  await startAndJoin(pods, 'blue-2');
  narrator.say('blue', 'tempo-blue', `scales up: the new pod blue-2 gets green-2's old address, ${address}`);
  chapters.add(`green-2 crashes. A new pod, blue-2, gets its address, ${address}.`);
}

async function startAndJoin(pods: Pods, name: string): Promise<Pod> {
  const pod = await pods.start(name);
  const [first] = pods.running(pod.spec.cluster);
  if (first !== undefined && first !== pod) await pod.member.join(first.spec.endpoint);
  return pod;
}

async function replaceGreen2({ pods, narrator }: Play): Promise<void> {
  await startAndJoin(pods, 'green-3');
  narrator.say('green', 'tempo-green', 'green-3 replaces green-2, at a new address');
}

/** Makes a member of the ring tempo-green dial the address that the dead pod green-2 had. */
async function rejoin({ pods, narrator, chapters, signal }: Play, turn: number): Promise<void> {
  const greens = pods.running('tempo-green').filter(({ spec }) => spec.name !== 'green-3');
  const dialler = greens[turn % greens.length];
  const target = pods.running('tempo-blue').find(({ spec }) => spec.name === 'blue-2');
  if (dialler === undefined || target === undefined) return;
  const where = formatEndpoint(target.spec.endpoint);
  const tell = (tone: NarratorTone, what: string) => {
    if (turn < DIALS_TOLD_MAX && !signal.aborted) narrator.say(tone, 'tempo-green', what);
  };
  tell('green', `${dialler.spec.name} still has the old address ${where}, and tries to join it`);
  try {
    const states = await dialler.member.join(target.spec.endpoint);
    narrator.say('alarm', 'tempo-green', `${dialler.spec.name} received ${states} members of another cluster`);
  } catch (error) {
    tell('green', `${dialler.spec.name} was rejected: ${error instanceof Error ? error.message : String(error)}`);
    if (turn === 0)
      chapters.add(
        `${dialler.spec.name} still has green-2's old address in its peer list, and tries to join it. The fence of blue-2 rejects the connection.`,
      );
  }
  if (turn === DIALS_TOLD_MAX - 1)
    narrator.print(
      `          (this repeats every ${REJOIN_MS / 1_000} s; further attempts appear only in the summary)`,
    );
}

/** Plays the rest of the demo with fences, until `signal` is aborted. Call it after `playOpening`. */
export async function playFenced(play: Play, fences: StoryFences, mergeCommand: string): Promise<never> {
  const { chapters, signal, speed } = play;
  const openedMs = performance.now();
  let summaryMs = openedMs + SUMMARY_MS / speed;
  for (let turn = 0; ; turn++) {
    await rejoin(play, turn);
    if (turn === 0) {
      // If green-3 saw green-2 fail, its own fence could not tell for five minutes that green-2 has been replaced.
      const isDead = () => play.pods.running('tempo-green').every((pod) => !listOf(pod).includes('green-2'));
      // On a slow machine, the demo continues anyway.
      await until(isDead, signal).catch(() => signal.throwIfAborted());
      await replaceGreen2(play);
      chapters.add('tempo-green keeps retrying. The fence rejects every attempt, and the rings stay separate.');
      chapters.end('To see a merge, restart with:', mergeCommand);
    }
    const nextMs = openedMs + ((turn + 1) * REJOIN_MS) / speed;
    await sleep(Math.max(0, nextMs - performance.now()), undefined, { signal });
    if (performance.now() < summaryMs) continue;
    summaryMs += SUMMARY_MS / speed;
    summarise(play, fences.rejected());
  }
}

/**
 * Plays the rest of the demo, until `signal` is aborted. Call it after `playOpening`. The fences reject one join. The
 * demo then lowers them to `observe`, so that the rings merge.
 */
export async function playMerge(play: Play, fences: StoryFences, enforceCommand: EnforceCommand): Promise<never> {
  const { pods, narrator, chapters, signal, speed } = play;
  await replaceGreen2(play);
  await rejoin(play, 0);
  await sleep(REJOIN_MS / speed, undefined, { signal });
  await fences.observe();
  narrator.say('fence', 'all fences', 'are forced back to observe, so they no longer label or reject gossip');
  chapters.add('The demo forces every fence back to observe, so gossip is no longer labelled or rejected.');
  await sleep(PACE_MS / speed, undefined, { signal });
  const hasGreens = (pod: Pod) => listOf(pod).some((name) => name.startsWith('green'));
  do {
    await rejoin(play, 1);
    await sleep(PACE_MS / speed, undefined, { signal });
  } while (!pods.running('tempo-blue').some(hasGreens));
  chapters.add(
    "The next join succeeds, and the rings merge. Blue's fences detect the merge, because they saw green's cluster label earlier.",
  );
  const guided = guideSeparation(play, fences, enforceCommand);
  const summaries = keepSummarising(play, fences);
  await Promise.all([guided, summaries]);
  return summaries;
}

/** Asks the user for one command at a time, until both rings are at `enforce`. */
async function guideSeparation(play: Play, fences: StoryFences, enforceCommand: EnforceCommand): Promise<void> {
  const { narrator, chapters, signal } = play;
  const ask = async (ring: ClusterName, text: string): Promise<void> => {
    if (fences.isEnforcing(ring)) return;
    chapters.add(text, enforceCommand(ring));
    narrator.print(`\n${text}\n\n${enforceCommand(ring)}\n`);
    await until(() => fences.isEnforcing(ring), signal, Number.POSITIVE_INFINITY);
  };
  await ask(
    'tempo-blue',
    'In this demo it is fine to skip the safety checks. To separate the rings, run this in a second terminal:',
  );
  await ask('tempo-green', 'tempo-blue is protected again. Protect tempo-green too, skipping accept and label:');
  const ending = "Both rings are at enforce again, and reject each other's gossip.";
  chapters.end(ending);
  narrator.print(`\n${ending}\n`);
}

async function keepSummarising(play: Play, fences: StoryFences): Promise<never> {
  for (;;) {
    summarise(play, fences.rejected());
    await sleep(SUMMARY_MS / play.speed, undefined, { signal: play.signal });
  }
}

function summarise({ pods, narrator }: Play, { packets, streams }: Rejected): void {
  const rings = CLUSTERS.map((cluster) => {
    const lists = pods.running(cluster).map(listOf);
    const own = lists.every((list) => list.every((name) => name.startsWith(cluster.replace('tempo-', ''))));
    return own
      ? `${cluster} ${Math.max(...lists.map((list) => list.length))} members`
      : `${cluster} HAS FOREIGN MEMBERS`;
  });
  narrator.say('fence', 'summary', `${rings.join(' · ')} · rejected ${packets} packets, ${streams} connections`);
}

/**
 * Continues after the opening, without fences. Resolves with whether the rings merged, meaning that every member lists
 * all members of both clusters.
 */
export async function playBare(play: Play): Promise<boolean> {
  const { pods, narrator, signal } = play;
  const everyone = () => CLUSTERS.flatMap((cluster) => pods.running(cluster));
  await replaceGreen2(play);
  await rejoin(play, 0);
  const names = () => everyone().map(({ spec }) => spec.name);
  const merged = () => everyone().every((pod) => names().every((name) => listOf(pod).includes(name)));
  const done = await until(merged, signal, MERGE_TIMEOUT_MS).then(
    () => true,
    (error: unknown) => {
      if (signal.aborted) throw error;
      return false;
    },
  );
  // Members may still list the dead green-2. The rings merge quickly, but members take several seconds to detect that
  // green-2 has died.
  const alive = new Set(names());
  for (const pod of everyone()) {
    const list = listOf(pod).map((name) => (alive.has(name) ? name : `${name} (dead, not detected yet)`));
    narrator.say(done ? 'alarm' : 'plain', pod.spec.name, `${list.length} members in its list: ${list.join(' ')}`);
  }
  return done;
}

/** Resolves once `condition` holds; rejects after `timeoutMs`, or on abort. */
async function until(condition: () => boolean, signal: AbortSignal, timeoutMs = FORM_TIMEOUT_MS): Promise<void> {
  const deadlineMs = performance.now() + timeoutMs;
  while (!condition()) {
    if (performance.now() > deadlineMs)
      throw new Error(`the rings did not reach the expected state within ${timeoutMs} ms`);
    await sleep(50, undefined, { signal });
  }
}

const CLUSTERS = ['tempo-blue', 'tempo-green'] as const;
type ClusterName = (typeof CLUSTERS)[number];

/** Tempo's gossip port. */
export const GOSSIP_PORT = 7946;

/** Runs push/pull more often than the LAN default of 30 s, so that viewers need not wait. */
const TIMING = { ...LAN_TIMING, pushPullIntervalMs: 5_000, streamTimeoutMs: 3_000 };

export interface PodSpec {
  readonly name: string;
  readonly cluster: ClusterName;
  /** The endpoint at which other members dial this pod. */
  readonly endpoint: Endpoint;
}

/** All pods, in one /24 like those of a Kubernetes node. blue-2 starts late, at the address that green-2 had. */
export function podSpecs(net: string, port: number): readonly PodSpec[] {
  const pod = (name: string, cluster: ClusterName, host: number): PodSpec => ({
    name,
    cluster,
    endpoint: { address: `${net}.${host}`, port },
  });
  return [
    pod('blue-0', 'tempo-blue', 11),
    pod('blue-1', 'tempo-blue', 12),
    pod('blue-2', 'tempo-blue', 23),
    pod('green-0', 'tempo-green', 21),
    pod('green-1', 'tempo-green', 22),
    pod('green-2', 'tempo-green', 23),
    pod('green-3', 'tempo-green', 24),
  ];
}

/** Connects a pod to its peers, directly or through a fence that starts and stops with the pod. */
export type ConnectPod = (pod: PodSpec) => Promise<{ readonly transport: TransportMaker; close(): Promise<void> }>;

interface Pod {
  readonly spec: PodSpec;
  readonly member: EmbeddedMember;
}

interface Pods {
  running(cluster: ClusterName): readonly Pod[];
  start(name: string): Promise<Pod>;
  /** Stops the pod at once, without leaving the ring. */
  kill(name: string): Promise<void>;
  /** Makes every pod leave its ring, and then stops the pods. Waits at most `timeoutMs` for them to leave. */
  leaveAll(timeoutMs: number): Promise<void>;
}

export function createPods(specs: readonly PodSpec[], connect: ConnectPod): Pods {
  const running = new Map<string, Pod & { close(): Promise<void> }>();
  let ended = false;
  return {
    running: (cluster) => [...running.values()].filter(({ spec }) => spec.cluster === cluster),
    async start(name) {
      const spec = specs.find((pod) => pod.name === name);
      if (spec === undefined) throw new Error(`no pod is named ${name}`);
      const { transport, close } = await connect(spec);
      try {
        const member = await startMember({ name, advertise: spec.endpoint, timing: TIMING }, transport);
        if (ended) {
          await member.stop();
          throw new Error('the demo has ended');
        }
        const pod = { spec, member, close };
        running.set(name, pod);
        return pod;
      } catch (error) {
        await close();
        throw error;
      }
    },
    async kill(name) {
      const pod = running.get(name);
      running.delete(name);
      await pod?.member.stop();
      await pod?.close();
    },
    async leaveAll(timeoutMs) {
      ended = true;
      const pods = [...running.values()];
      running.clear();
      await Promise.all(pods.map(({ member }) => member.leave(timeoutMs)));
      await Promise.all(pods.map(({ close }) => close()));
    },
  };
}

/** The names that a pod lists as alive, sorted. */
function listOf({ member }: Pod): string[] {
  return member
    .members()
    .filter(({ state }) => state === 'alive')
    .map(({ name }) => name)
    .sort();
}
