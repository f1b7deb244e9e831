/**
 * A Tempo-shaped ring and its unfenced control, with clients, for tests of pods that start before their gateway. Both
 * rings run on node 1, and get extra pods on node 2.
 */
import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import type { Component } from '../../../lab/chart-shapes.ts';
import { buildImage } from '../image.ts';
import { type Cluster, PATIENCE_MS, sleep, startCluster, waitUntil } from './cluster.ts';
import { BUSY_NODE, imageIn, set } from './gateways.ts';
import { makeGatewaysBlockable } from './late-gateways.ts';
import { loadServingImage } from './member-images.ts';
import { waitFor } from './ring-objects.ts';
import { NAMESPACE, prepareRings, type Ring } from './rings.ts';
import { scene } from './scene.ts';
import {
  applyExtraPods,
  clientLog,
  extraWorkloadOf,
  installServingRing,
  SERVING_TEMPO,
  startClient,
} from './serving-rings.ts';

export const TESTED: Ring = { name: 'tempo', app: 'dskit', isFenced: true, shape: SERVING_TEMPO };
export const CONTROL: Ring = { ...TESTED, name: 'control-dskit', isFenced: false };
const BOTH = [TESTED, CONTROL];

export const DISTRIBUTOR: Component = { name: 'distributor', role: 'client', replicas: 1 };
/** It lacks the `part-of` label. */
export const QUERIER: Component = { name: 'querier', role: 'client', replicas: 1 };
export const INGESTER: Component = { name: 'ingester', role: 'ingester', replicas: 1 };

const INSTALL = /^## Install\n([\s\S]*?)^## /m.exec(readFileSync('README.md', 'utf8'))?.[1] ?? '';
export const README_IMAGE = imageIn(INSTALL);
/** How long the clients keep running after a scene has settled. */
const WATCH_MS = 10_000;
/** A request of the control that failed this close in time excuses a failed request. */
const SAME_TIME_MS = 1_000;

/** The control has a cluster label, so that no foreign ring can make its requests fail and excuse ours. */
const labelOf = (ring: Ring): string => (ring.isFenced ? '' : 'control');

/** Starts the nodes, both rings with the `extra` components, and the clients. Ringfence is not installed yet. */
export async function startServingRings(t: Test, extra: readonly Component[] = []): Promise<Cluster> {
  const cluster = await startCluster(t);
  await prepareRings(cluster, []);
  await loadServingImage(cluster);
  // The nodes can pull nothing, so they get the image under the README's name.
  await cluster.load(buildImage(), README_IMAGE);
  await Promise.all(BOTH.map((ring) => installServingRing(t, cluster, ring, { node: 1, label: labelOf(ring) })));
  await scene(t, cluster, expectedWith(extra), () => addExtraPods(cluster, extra));
  await Promise.all(BOTH.map((ring) => startClient(cluster, ring, 1)));
  return cluster;
}

/** Runs the README's commands up to `helm install`, and waits for `enforce`. VALUES adds values to the install. */
export async function installAsInReadme(cluster: Cluster, values: readonly string[] = [BUSY_NODE]): Promise<void> {
  const flags = set([...values, ...(process.env['VALUES']?.split(' ') ?? [])]).join(' ');
  const commands = INSTALL.match(/^(?:kubectl|helm) .*/gm) ?? [];
  const last = commands.findIndex((command) => command.startsWith('helm install'));
  await cluster.run('bash', '-ec', `${commands.slice(0, last + 1).join('\n')} ${flags}`);
  await untilEnforced(cluster);
}

/** Prepares a new installation for late gateways, and waits until the running ring has reached `enforce`. */
export async function untilEnforced(cluster: Cluster): Promise<void> {
  await makeGatewaysBlockable(cluster);
  await waitFor(cluster, TESTED, 'jsonpath={.status.stage}=enforce', 2 * PATIENCE_MS);
}

export async function addExtraPods(cluster: Cluster, extra: readonly Component[]): Promise<void> {
  await Promise.all(
    BOTH.flatMap((ring) => extra.map((one) => applyExtraPods(cluster, ring, one, { node: 2, label: labelOf(ring) }))),
  );
}

export async function removeExtraPods(cluster: Cluster, extra: readonly Component[]): Promise<void> {
  await addExtraPods(
    cluster,
    extra.map((component) => ({ ...component, replicas: 0 })),
  );
  const names = BOTH.flatMap((ring) => extraPodsOf(ring, extra));
  await waitUntil('the extra pods are gone', async () => (await appStates(cluster, names)).map(({ name }) => name));
}

export function extraPodsOf(ring: Ring, extra: readonly Component[]): readonly string[] {
  return extra.map((component) => `${extraWorkloadOf(ring, component)}-0`);
}

export interface AppState {
  readonly name: string;
  readonly initContainers: readonly string[];
  /** When the app's container last started, to the second. 0 if it is not running. */
  readonly startedMs: number;
  readonly isReady: boolean;
}

interface ListedPod {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly initContainers?: readonly { readonly name: string }[] };
  readonly status: {
    readonly containerStatuses?: readonly { ready: boolean; state: { running?: { startedAt: string } } }[];
  };
}

/** Omits the pods that do not exist. */
export async function appStates(cluster: Cluster, names: readonly string[]): Promise<readonly AppState[]> {
  const json = await cluster.run('kubectl', 'get', 'pods', '-n', NAMESPACE, '-o', 'json');
  const pods = (JSON.parse(json) as { items: ListedPod[] }).items;
  return pods
    .filter(({ metadata }) => names.includes(metadata.name))
    .map(({ metadata, spec, status }) => {
      const [app] = status.containerStatuses ?? [];
      return {
        name: metadata.name,
        initContainers: spec.initContainers?.map(({ name }) => name) ?? [],
        startedMs: app?.state.running === undefined ? 0 : Date.parse(app.state.running.startedAt),
        isReady: app?.ready === true,
      };
    });
}

/**
 * Waits until the apps have started after `sinceMs`, and resolves with their states. After a power cut, the API server
 * lists the earlier containers for a while.
 */
export async function untilStarted(
  cluster: Cluster,
  names: readonly string[],
  sinceMs = 0,
): Promise<readonly AppState[]> {
  let states: readonly AppState[] = [];
  await waitUntil('the apps have started', async () => {
    states = await appStates(cluster, names);
    return names.filter((name) => !states.some((state) => state.name === name && state.startedMs > sinceMs));
  });
  return states;
}

/**
 * Runs `act` as a scene after which both rings have the `extra` components. Also asserts that no request fails unless
 * one of the control's fails at the same time.
 */
export async function servingScene(
  t: Test,
  cluster: Cluster,
  extra: readonly Component[],
  act: () => Promise<void>,
): Promise<void> {
  const before = new Map(BOTH.map((ring) => [ring, clientLog(cluster, ring).length]));
  await scene(t, cluster, expectedWith(extra), act);
  await sleep(WATCH_MS);
  for (const kind of ['write', 'read']) {
    const requestsOf = (ring: Ring) =>
      clientLog(cluster, ring)
        .slice(before.get(ring))
        .filter((line) => line.includes(` ${kind} `));
    const [tested, control] = [requestsOf(TESTED), requestsOf(CONTROL)];
    const [failed, failedInControl] = [tested.filter(isFailure), control.filter(isFailure)];
    const unexcused = failed.filter((line) => !failedInControl.some((other) => areSimultaneous(line, other)));
    t.ok(tested.length > 0, `the client has sent ${kind}s`);
    t.equal(unexcused.length, 0, `no ${kind} fails that the control takes`, { first: unexcused.slice(0, 3) });
    const counts = `${failed.length} of ${tested.length}, and ${failedInControl.length} of ${control.length}`;
    t.comment(`NOTE: ${t.name}: failed ${kind}s in the fenced ring and the control: ${counts}`);
  }
}

/** Runs `act` as a scene after which both rings have the `extra` components. Requests may fail meanwhile. */
export async function lossyScene(
  t: Test,
  cluster: Cluster,
  extra: readonly Component[],
  act: () => Promise<void>,
): Promise<void> {
  await scene(t, cluster, expectedWith(extra), act);
}

function expectedWith(extra: readonly Component[]) {
  const shape = { ...SERVING_TEMPO, components: [...SERVING_TEMPO.components, ...extra] };
  return { size: 0, rings: BOTH.map((ring) => ({ ...ring, shape })), isQuiet: true };
}

/** The mock ingesters hand over no data, so a read can miss an earlier trace in any ring whose ingesters change. */
const isFailure = (line: string): boolean => line.includes(' failed: ') && !line.includes('404 page not found');

function areSimultaneous(line: string, other: string): boolean {
  const timeOf = (text: string) => Date.parse(`1970-01-01T${/\d\d:\d\d:\d\d\.\d{3}/.exec(text)?.[0]}Z`);
  return Math.abs(timeOf(line) - timeOf(other)) <= SAME_TIME_MS;
}
