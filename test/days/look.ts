/** Asks the members for their tables, and keeps what explains a finding. */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { NODES } from '../kubernetes/rig/nodes/cluster.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { containerOf, listPods, podsPath } from './api.ts';
import type { Side, Sight, Table } from './judge.ts';
import type { Pair } from './pair.ts';
import type { World } from './world.ts';

/** Five heartbeats. */
export const HEARTBEAT_MAX_AGE_MS = 15_000;

/** Rejects while a member does not answer. Only heartbeats from after `sinceMs` count. */
export async function look(world: World, pair: Pair, sinceMs: number): Promise<Sight> {
  const freshFromS = Math.floor(Math.max(sinceMs, Date.now() - HEARTBEAT_MAX_AGE_MS) / 1_000);
  const sideOf = async (name: string): Promise<Side> => {
    const pods = await listPods(world.api, name);
    const expected = pair.indices.length;
    if (pods.length !== expected) throw new Error(`${name} has ${pods.length} pods, not ${expected}`);
    const idle = pods.filter((pod) => envOf(pod, 'ROLE') === 'idle');
    const tables = await Promise.all(pods.filter((pod) => !idle.includes(pod)).map((pod) => readTable(world, pod)));
    return { name, tables, idle: idle.map(({ metadata }) => metadata.name) };
  };
  const [fenced, twin] = (await Promise.all(pair.groups.map(sideOf))) as [Side, Side];
  return { fenced, twin, status: await pair.status(), freshFromS };
}

export function envOf({ spec }: KubernetesObject, variable: string): string | undefined {
  return spec.containers[0].env.find(({ name }: { name: string }) => name === variable)?.value;
}

export function readTable(world: World, pod: KubernetesObject): Promise<Table> {
  return pod.spec.containers[0].command.includes('serf') ? serfTable(world, pod) : dskitTable(world, pod);
}

async function dskitTable({ api }: World, pod: KubernetesObject): Promise<Table> {
  const { metadata } = pod;
  const answer = await api<Table>('GET', `${podsPath(metadata.namespace)}/${metadata.name}:3200/proxy/`);
  return {
    ...answer,
    name: ownName(metadata.name, answer.name),
    pod: metadata.name,
    gone: [],
    lacksInstance: (envOf(pod, 'ROLE') ?? 'ingester') !== 'ingester',
  };
}

/** By the id of their container. */
const serfNames = new Map<string, string>();

async function serfTable({ cluster }: World, pod: KubernetesObject): Promise<Table> {
  const ask = async (what: string) =>
    JSON.parse(await cluster.run('timeout', '10', 'serf', what, `-rpc-addr=${pod.status.podIP}:7373`, '-format=json'));
  const name = serfNames.get(containerOf(pod)) ?? ownName(pod.metadata.name, (await ask('info')).agent.name);
  serfNames.set(containerOf(pod), name);
  const { members } = (await ask('members')) as { members: { name: string; status: string }[] };
  // The API server may still list the container, while another agent has its address.
  if (!members.some(({ name: other, status }) => other === name && status === 'alive'))
    throw new Error(`${name} no longer runs at ${pod.status.podIP}`);
  const named = (isAlive: boolean) =>
    members.filter(({ status }) => (status === 'alive') === isAlive).map((one) => one.name);
  return { pod: pod.metadata.name, name, alive: named(true), gone: named(false) };
}

/** After a power cut the API server lists old addresses for a while. */
function ownName(pod: string, member: string): string {
  if (!member.startsWith(`${pod}-`)) throw new Error(`${member} answers at the address of ${pod}`);
  return member;
}

/** Writes `facts`, the objects, each gateway's status, and the logs of gateways and members into the folder. */
export async function keepEvidence(world: World, folder: string, facts: object): Promise<void> {
  mkdirSync(folder, { recursive: true });
  const keep = (name: string, text: string) => writeFileSync(join(folder, name), text);
  const kubectl = (...args: string[]) => world.cluster.run('kubectl', ...args).catch(String);
  keep('finding.json', JSON.stringify(facts, undefined, 2));
  keep('pods.txt', await kubectl('get', 'pods', '-A', '-o=wide'));
  keep('gossiprings.yaml', await kubectl('get', 'gossiprings', '-A', '-o=yaml'));
  keep('events.txt', await kubectl('get', 'events', '-A', '--field-selector=involvedObject.kind=GossipRing'));
  for (const gateway of await world.runningGateways()) {
    const { metadata, spec } = gateway;
    const logs = (...flags: string[]) => kubectl('logs', '-n', 'ringfence', metadata.name, ...flags);
    keep(`${spec.nodeName}-status.txt`, await world.ringfence(['status', '--verbose'], gateway));
    keep(`${spec.nodeName}-gateway.log`, `${await logs('--previous')}\n${await logs()}`);
  }
  for (const node of NODES)
    cpSync(join(world.cluster.folder(node, 'log'), 'members'), join(folder, 'members'), { recursive: true });
}
