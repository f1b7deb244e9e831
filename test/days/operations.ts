/** What each operation of draw.ts does on real nodes. */
import { isBelow, type Stage } from '../../src/core/policy/stage.ts';
import { NODES, type NodeNumber, problemsAfterWaiting, sleep, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { untilReplaced, type Version } from '../kubernetes/rig/nodes/gateways.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import type { ConfiguredStage } from '../simulation/stage-model.ts';
import { containerOf, isRunning, listPods, nodeOf, podsPath, signal } from './api.ts';
import type { Kind, RingKind, Round } from './draw.ts';
import { heirOf, type Pair, stageAnnotation } from './pair.ts';
import { say } from './progress.ts';
import { newKey, type World } from './world.ts';

/** Longer than the leader's Lease lasts, and shorter than the liveness probe waits. */
const OUTAGE_MS = 20_000;
/** Two rounds of the leader. */
const EMPTY_MS = 10_000;
/** The kubelet renews the file, and a gateway takes it once two looks agree. */
const KEY_FILE_MS = 8_000;

export type Undo = () => Promise<unknown>;

interface Context {
  readonly world: World;
  readonly words: readonly string[];
  /** The fault lasts until the rings have been judged. Then this takes it back, and they are judged again. */
  afterwards(undo: Undo): void;
}

const ON_A_RING: Record<RingKind, (pair: Pair, context: Context) => Promise<unknown>> = {
  /** A ring that is scaled to zero comes back. One that has the size already gets another. */
  async scale(pair, { words }) {
    const [before, size] = [pair.size, Number(words[0])];
    await pair.scale(size === before ? (size % 4) + 1 : size);
    if (size > 0) return;
    await sleep(EMPTY_MS);
    await pair.scale(before);
  },

  roll: (pair) => pair.roll(),

  restart(pair, { world }) {
    world.faults.forRound({ kind: 'joint_start', ring: pair.name });
    return pair.replace(pair.indices);
  },

  /** A killed process comes back in its pod, and a killed pod at a new address. */
  async kill(pair, { world, words: [number, what] }) {
    const index = Number(number) % pair.size;
    if (what === 'pod') {
      await pair.onBoth((group) => crash(world, group, index));
      return pair.start([index]);
    }
    await pair.onBoth(async (group) => {
      const pod = await world.pods.get(group, index);
      await signal(world.cluster, pod, 'KILL');
      await untilRestarted(world, [pod]);
    });
  },

  /** A member of another ring gets the address of a crashed pod. One that knocks also dials the ring, and a plain one does so without a label, a key or TLS. */
  async recycle(pair, { world, words: [number, manner], afterwards }) {
    const index = Number(number) % pair.size;
    world.faults.forRound({ kind: 'address_reused', ring: pair.name });
    afterwards(() => pair.onBoth((group) => world.pods.end(heirOf(group), [0], 1)));
    await pair.onBoth(async (group) => {
      const heir = {
        ...pair.template(heirOf(group)),
        ...(manner !== 'quiet' && { joins: group }),
        ...(manner === 'plain' && { env: {} }),
      };
      await world.pods.startAt(heir, await crash(world, group, index));
    });
    await pair.start([index]);
  },

  label(pair, { words: [label = 'none'] }) {
    pair.label = label;
    return pair.roll();
  },

  /** Nobody thinks of the gateways. */
  'switch-tls'(pair) {
    pair.hasTls = !pair.hasTls;
    pair.recordFaults();
    return pair.roll();
  },

  /** By serf's own commands. The manual says to give the gateways the key first. */
  async 'rotate-key'(pair, { world, words: [order], afterwards }) {
    const [old, key] = [world.key, newKey()];
    pair.lacksKey = order === 'gateways-last';
    afterwards(async () => {
      await world.giveGatewaysKeys(key);
      pair.lacksKey = false;
    });
    if (!pair.lacksKey) await world.giveGatewaysKeys(old, key).then(() => sleep(KEY_FILE_MS));
    world.key = key;
    world.pods.writeSecret('gossip-key', key);
    await pair.onBoth(async (group) => {
      const agent = `-rpc-addr=${(await world.pods.get(group, 0)).status.podIP}:7373`;
      for (const step of [`-install=${key}`, `-use=${key}`, `-remove=${old}`])
        await waitUntil(`${group} changes its key`, () =>
          world.cluster.run('serf', 'keys', agent, step).then(() => []),
        );
    });
  },

  /** Writes a stage, and removes those that outrank it. */
  async stage(pair, { world, words: [word, source] }) {
    const stage = word as ConfiguredStage;
    const overriding = { spec: {}, namespace: { spec: undefined }, values: { spec: undefined, namespace: undefined } };
    pair.model.configure({ ...overriding[source as keyof typeof overriding], [source as string]: stage });
    pair.recordFaults();
    if (source === 'values')
      await world.setValues({ stageOfRing: { ...world.values.stageOfRing, [pair.name]: stage } });
    if (source !== 'spec') await pair.annotateNamespace(source === 'namespace' ? stage : null);
    await pair.setSpec({ stage: source === 'spec' ? stage : null });
  },

  /** Forces one pod, one node or the ring down, also by two stages or three. */
  async lower(pair, { world, words: [word, scope = ''], afterwards }) {
    const stage = word as Stage;
    if (!isBelow(stage, (await pair.status())?.stage ?? 'observe')) return say(`  ${pair.name} is not above ${stage}`);
    await recordLowering(world, pair, stage, scope);
    if (scope !== 'pod') {
      const args = ['stage', stage, '--force', '--ring', pair.ring, ...(scope === 'fleet' ? ['--fleet'] : [])];
      // The gateway may be frozen just now, or the ring without pods. A command that misses some fences fails too, and has done its part.
      const command = async () =>
        [await world.ringfence(args)].filter((text) => text.startsWith('Error') && !text.includes(' -> '));
      for (const why of await problemsAfterWaiting(command, 2 * OUTAGE_MS))
        say(`  ${pair.name} was not lowered: ${why}`);
      return;
    }
    const annotate = (value: string | null) =>
      waitUntil('the pod is there', () =>
        world.api('PATCH', `${podsPath(pair.name)}/${pair.name}-0`, stageAnnotation(value)).then(() => []),
      );
    afterwards(() => annotate(null).then(() => pair.model.annotatePod(undefined)));
    return annotate(stage);
  },
};

/** Each calls `others` at the moment at which the round's other operations are to begin. */
const ON_THE_CLUSTER: Record<
  Exclude<Kind, RingKind>,
  (others: () => Promise<unknown>, context: Context) => Promise<unknown>
> = {
  'stage-all'(others, { world, words: [stage = ''] }) {
    for (const pair of world.pairs) {
      pair.model.configure({ default: stage as ConfiguredStage });
      pair.recordFaults();
    }
    return world.setValues({ stage }).then(others);
  },

  /** The node hands out its addresses anew after the boot, so pods get those of other rings. */
  async 'cut-power'(others, { world, words }) {
    const node = Number(words[0]) as NodeNumber;
    const { items } = await world.api<{ items: KubernetesObject[] }>(
      'GET',
      `/api/v1/pods?fieldSelector=spec.nodeName=node${node}`,
    );
    const end = world.faults.begin({ kind: 'gateway_down', node: `node${node}` });
    for (const { name } of world.pairs) world.faults.forRound({ kind: 'address_reused', ring: name });
    await world.cluster.cutPower(node);
    world.faults.forRound({ kind: 'power_cut', node: `node${node}` });
    const boot = world.cluster.boot(node).then(() => untilRestarted(world, items));
    await Promise.all([others(), boot.then(end)]);
  },

  async upgrade(others, { world }) {
    await world.setValues({ rollout: world.values.rollout + 1 });
    await Promise.all([others(), untilReplaced(world.cluster)]);
  },

  /** To the last release, and from there to today's again. */
  async 'roll-back'(others, { world }) {
    await world.setValues({ version: world.released as Version });
    await Promise.all([others(), untilReplaced(world.cluster)]);
    await world.setValues({ version: world.today });
    await untilReplaced(world.cluster);
  },

  /** A wiped gateway is killed, and has lost its stored stages. */
  async 'lose-gateway'(others, { world, words: [which = '', how] }) {
    const { cluster } = world;
    const pod = await gatewayOf(world, which);
    const end = world.faults.begin({ kind: 'gateway_down', node: pod.spec.nodeName });
    if (how === 'frozen') {
      await signal(cluster, pod, 'STOP');
      const resume = sleep(OUTAGE_MS).then(() => signal(cluster, pod, 'CONT'));
      return Promise.all([others(), resume.then(end)]);
    }
    if (how === 'wiped') {
      await signal(cluster, pod, 'STOP');
      await cluster.onNode(nodeOf(pod), 'find', '/var/lib/ringfence', '-type', 'f', '-delete');
    }
    await (how === 'deleted' ? deleteGateway(world, which) : signal(cluster, pod, 'KILL'));
    const restart = untilRestarted(world, [pod]).then(() => untilReplaced(cluster));
    return Promise.all([others(), restart.then(end)]);
  },

  /** The node's gateway cannot start, because its image cannot be pulled. */
  async 'lose-image'(others, { world, words: [node = ''], afterwards }) {
    const images = (...args: string[]) =>
      world.cluster.onNode(Number(node) as NodeNumber, 'ctr', '-n', 'k8s.io', 'images', ...args);
    const rename = (from: string, to: string) => images('tag', from, to).then(() => images('rm', from));
    const { image } = world.today;
    await rename(image, `${image}-hidden`);
    const end = world.faults.begin({ kind: 'gateway_down', node: `node${node}` });
    afterwards(async () => {
      await rename(`${image}-hidden`, image);
      await deleteGateway(world, node);
      await untilReplaced(world.cluster);
      end();
    });
    await deleteGateway(world, node);
    await others();
  },

  /** Only the gateways lose it, so pods come and go that they do not hear of. */
  async 'lose-api'(others, { world }) {
    const nft = (rule: string) => Promise.all(NODES.map((node) => world.cluster.onNode(node, 'nft', rule)));
    const end = world.faults.begin({ kind: 'pods_unseen' });
    await nft(
      'table inet cut { chain api { type filter hook forward priority 0; tcp dport 6443 reject with tcp reset; }; }',
    );
    const reconnect = sleep(OUTAGE_MS).then(() => nft('delete table inet cut'));
    await Promise.all([others(), reconnect.then(end)]);
  },
};

/** Does all operations of the round at once. Resolves with what takes the lasting ones back. */
export async function perform(world: World, round: Round): Promise<readonly Undo[]> {
  const undos: Undo[] = [];
  const context = (words: readonly string[]): Context => ({ world, words, afterwards: (undo) => undos.push(undo) });
  const onRings = () =>
    Promise.all(
      round.map(({ kind, ring, words }) => ring && ON_A_RING[kind as RingKind](world.pair(ring), context(words))),
    );
  const wide = round.find(({ ring }) => ring === undefined);
  await (wide ? ON_THE_CLUSTER[wide.kind as Exclude<Kind, RingKind>](onRings, context(wide.words)) : onRings());
  return undos;
}

/** A command without `--fleet` changes only the node of the first gateway. One with `--fleet` misses the gateways that are down. */
async function recordLowering(world: World, pair: Pair, stage: Stage, scope: string): Promise<void> {
  const { name: ring, model } = pair;
  const force = (fences: { node?: string; pod?: string }) =>
    world.faults.recordForcedStage({ ring, ...fences }, stage, model.stagesInRound());
  if (scope === 'pod') force({ pod: `${ring}-0` });
  if (scope === 'gateway') force({ node: (await world.runningGateways())[0]?.spec.nodeName });
  const outages = world.faults.all.filter(({ kind, untilMs }) => kind === 'gateway_down' && untilMs > world.nowMs);
  if (scope === 'fleet') for (const { node = '' } of outages) force({ node });
  if (scope === 'pod') model.annotatePod(stage);
  else model.recordPossibleStep({ direction: 'down', stage });
  pair.recordFaults();
}

/** Ends a pod without a goodbye, and resolves with what it was. A frozen process ignores SIGTERM, and is not restarted as a killed one would be. */
async function crash({ cluster, pods }: World, group: string, index: number): Promise<KubernetesObject> {
  const pod = await pods.get(group, index);
  await signal(cluster, pod, 'STOP');
  await pods.end(group, [index], 1);
  return pod;
}

/** Waits until each of the pods runs a new container, or is gone. */
function untilRestarted({ api }: World, pods: readonly KubernetesObject[]): Promise<void> {
  const before = new Map(pods.map((pod) => [pod.metadata.uid, containerOf(pod)]));
  return waitUntil('the pods run again', async () =>
    (await api<{ items: KubernetesObject[] }>('GET', '/api/v1/pods')).items
      .filter(
        (pod) => before.has(pod.metadata.uid) && (!isRunning(pod) || before.get(pod.metadata.uid) === containerOf(pod)),
      )
      .map(({ metadata }) => metadata.name),
  );
}

/** `which` is the number of a node, or `leader`. */
async function gatewayOf({ api }: World, which: string): Promise<KubernetesObject> {
  let found: KubernetesObject | undefined;
  await waitUntil(`there is a gateway for "${which}"`, async () => {
    const lease = await api('GET', '/apis/coordination.k8s.io/v1/namespaces/ringfence/leases/ringfence');
    found = (await listPods(api, 'ringfence')).find((pod) =>
      which === 'leader' ? pod.metadata.name === lease.spec.holderIdentity : `${nodeOf(pod)}` === which,
    );
    return found === undefined ? ['none'] : [];
  });
  return found as KubernetesObject;
}

async function deleteGateway(world: World, which: string): Promise<void> {
  const pod = await gatewayOf(world, which);
  await world.api('DELETE', `${podsPath('ringfence')}/${pod.metadata.name}`);
  await untilRestarted(world, [pod]);
}
