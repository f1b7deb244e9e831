/** The cluster in which days are played: real nodes, the chart, and a pair of rings for each name. */
import { randomBytes } from 'node:crypto';
import type { Test } from 'tap';
import { type Cluster, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { loadMembersImage } from '../kubernetes/rig/nodes/member-images.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { createAuthority } from '../lab/certificates.ts';
import { RELEASED } from '../lab/dist.ts';
import { type Api, isRunning, listPods, openApi } from './api.ts';
import { type Day, RING_NAMES, type RingName } from './draw.ts';
import { FaultLog } from './fault-log.ts';
import { heirOf, Pair } from './pair.ts';
import { Pods } from './pods.ts';

const SECRETS = '/api/v1/namespaces/ringfence/secrets';
const KEY_MOUNT = [
  // The strictest mode: the file belongs to root, and the gateway does not run as root.
  `extraVolumes[0].name=gossip,extraVolumes[0].secret.secretName=gossip,extraVolumes[0].secret.defaultMode=${0o400}`,
  'extraVolumeMounts[0].name=gossip,extraVolumeMounts[0].mountPath=/etc/ringfence/gossip',
];

export const newKey = (): string => randomBytes(32).toString('base64');

interface Values {
  readonly version: gateways.Version;
  readonly stage: string;
  readonly stageOfRing: Partial<Record<RingName, string>>;
  /** Another number replaces the gateways. */
  readonly rollout: number;
}

export class World {
  readonly cluster: Cluster;
  readonly api: Api;
  readonly pods: Pods;
  readonly faults = new FaultLog(this);
  readonly pairs = RING_NAMES.map((name) => new Pair(this, name));
  readonly today: gateways.Version;
  /** Loaded only if a day rolls back. */
  readonly released: gateways.Version | undefined;
  /** Of the ring `sealed` and its twin. */
  key = newKey();
  values: Values;
  /** Helm refuses two upgrades at a time. */
  #helm: Promise<unknown> = Promise.resolve();

  constructor(cluster: Cluster, api: Api, today: gateways.Version, released: gateways.Version | undefined) {
    this.cluster = cluster;
    this.api = api;
    this.pods = new Pods(cluster, api);
    this.today = today;
    this.released = released;
    this.values = { version: today, stage: 'auto', stageOfRing: {}, rollout: 0 };
  }

  get nowMs(): number {
    return Date.now();
  }

  pair(name: RingName): Pair {
    return this.pairs[RING_NAMES.indexOf(name)] as Pair;
  }

  /** Does not wait for the gateways. */
  async setValues(change: Partial<Values>): Promise<void> {
    this.values = { ...this.values, ...change };
    const done = this.#helm.then(() =>
      gateways.helm(this.cluster, 'upgrade', '--install', ...helmArguments(this.values)),
    );
    this.#helm = Promise.allSettled([done]);
    await done;
    await this.#hurry();
  }

  async giveGatewaysKeys(...keys: readonly string[]): Promise<void> {
    await this.api('PATCH', `${SECRETS}/gossip`, { stringData: { keys: keys.join('\n') } });
    await this.#hurry();
  }

  async runningGateways(): Promise<readonly KubernetesObject[]> {
    return (await listPods(this.api, 'ringfence')).filter(isRunning);
  }

  /** Runs the command line in a gateway's pod. Resolves with what it printed, also if it fails: the rings show what it has done. */
  async ringfence(args: readonly string[], gateway?: KubernetesObject): Promise<string> {
    const name = (gateway ?? (await this.runningGateways())[0])?.metadata.name ?? 'ds/ringfence';
    return this.cluster
      .run('timeout', '60', 'kubectl', 'exec', '-n', 'ringfence', name, '--', 'ringfence', ...args)
      .catch(String);
  }

  /** That fails for a gateway that ends just then, whose successor has the new files anyway. */
  async #hurry(): Promise<void> {
    await gateways.hurryValues(this.cluster).catch(() => {});
  }
}

function helmArguments({ version, stage, stageOfRing, rollout }: Values): readonly string[] {
  const rings = RING_NAMES.map((name) => ({
    ring: `*.${name}`,
    stage: stageOfRing[name],
    ...(name === 'sealed' && { encryption: { keyFiles: ['/etc/ringfence/gossip/keys'] } }),
  }));
  const values = [
    ...gateways.imageValues(version.image),
    ...gateways.QUICK_CLIMB,
    gateways.BUSY_NODE,
    `gateway.stage=${stage}`,
    ...KEY_MOUNT,
    `podAnnotations.rollout=number-${rollout}`,
    gateways.WITHOUT_WAIT,
  ];
  return [version.chart, ...gateways.set(values), '--set-json', `gateway.rings=${JSON.stringify(rings)}`];
}

/** The gateways run, and no ring does yet. COMMIT names a commit to run in place of the checkout. */
export async function startWorld(t: Test, days: readonly Day[]): Promise<World> {
  const { cert, key } = createAuthority(t.testdir(), 'members');
  const cluster = await startCluster(t);
  await loadMembersImage(cluster);
  const today = await gateways.loadVersion(t, cluster, process.env['COMMIT']);
  const rollsBack = days.flat(2).some(({ kind }) => kind === 'roll-back');
  const released = rollsBack ? await gateways.loadVersion(t, cluster, RELEASED) : undefined;
  const world = new World(cluster, await openApi(t, cluster), today, released);
  for (const [name, content] of Object.entries({ cert, 'cert-key': key, 'gossip-key': world.key }))
    world.pods.writeSecret(name, content);
  await gateways.createNamespace(cluster);
  await world.api('POST', SECRETS, { metadata: { name: 'gossip' }, stringData: { keys: world.key } });
  await world.setValues({});
  const groups = world.pairs.flatMap((pair) => [...pair.groups, ...pair.groups.map(heirOf)]);
  await Promise.all(groups.map((group) => world.pods.createGroup(group)));
  await gateways.untilReplaced(cluster);
  return world;
}
