/** A fenced ring and its unfenced twin, as in test/days/pair.ts. Whatever happens to the pods of one happens to those of the other. */

import type { PeerFailure } from '../../src/commands/demo/member.ts';
import type { TableEvent } from '../../src/commands/demo/table.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import { type RingStatus, readStatus } from '../../src/modes/leader/status/status.ts';
import { RING_NAMES, type RingName } from '../days/draw.ts';
import type { Side, Sight, Table } from '../days/judge.ts';
import { firstSizeOf, idlePodsOf } from '../days/layout.ts';
import type { ObjectKey } from './model/api-server.ts';
import type { ClusterNode } from './model/node.ts';
import { AppPod } from './model/pod.ts';
import type { World } from './model/world.ts';
import type { Block, Symptom } from './report-judge.ts';
import type { StageModel } from './stage-model.ts';

const STAGE_ANNOTATION = 'ringfence.dev/stage';
const MEMBER_LABELS = { 'app.kubernetes.io/part-of': 'memberlist' };
/** As `minReadySeconds`. */
const READY_MS = 2_000;
const REJOIN_INTERVAL_MS = 15_000;
const PERSISTENT_JOIN_MS = 2_000;

export interface FenceView {
  readonly pod: AppPod;
  /** The stage by which the fence, or else the kernel fallback, treats gossip. */
  readonly stage: Stage;
}

export class SimulatedRing {
  readonly name: RingName;
  /** What the gateways call it. */
  readonly id: string;
  readonly model: StageModel;
  /** The names of the fenced pods and of their twins are these and a number. */
  readonly groups: readonly [string, string];
  /** The number of pods that gossip. */
  size = 0;
  label = 'none';
  /** Overrides `label` for new fenced pods, and with a suffix for their twins. */
  exactLabel: string | undefined;
  /** Whether a fenced member has learned of a foreign member in this round. */
  hasMetForeignMember = false;
  hasEverMetForeignMember = false;
  /** What the fenced members have noticed of each other in this round. */
  symptoms: Symptom[] = [];
  lastBlock: Block | undefined;
  /** The numbers of the pods whose memory limit is too low to wait for a fence. */
  smallPods: readonly number[] = [];
  /** The Kubernetes labels of new fenced pods, by their number, in addition to the release. By default, the member label. */
  readonly podLabels = new Map<number, Readonly<Record<string, string>>>();
  /** signal-judge.ts describes the fields. */
  readonly problems = { incompleteSinceMs: undefined as number | undefined, troubledMs: 0, tamperedMs: 0 };
  /** The members that were declared dead in this round, once for each time. */
  #declaredDead: string[] = [];
  readonly #world: World;
  readonly #release: string;
  readonly #pods = new Map<string, AppPod>();
  /** A pod's replacements stay on its node, as long as that is in service. */
  readonly #placements = new Map<number, ClusterNode>();

  constructor(world: World, name: RingName, release: string, model: StageModel) {
    this.#world = world;
    this.#release = release;
    this.name = name;
    this.id = `${release}.${name}`;
    this.model = model;
    this.groups = [name, `twin-${name}`];
  }

  /** The numbers of all pods, the idle ones included. */
  get indices(): readonly number[] {
    return this.#indicesAt(this.size);
  }

  /** Starts the ring at `enforce`, for a scene that is not about the first steps. Users do not start rings this way. */
  async create(): Promise<void> {
    this.annotateNamespace('enforce');
    await this.#world.sleep(100);
    await this.scale(firstSizeOf(this.name));
    await this.#world.sleep(10_000);
    this.annotateNamespace(undefined);
  }

  startRound(): void {
    // A single member cannot advance.
    if (this.size > 1) this.model.startRound();
    this.hasMetForeignMember = false;
    this.symptoms = [];
    this.#declaredDead = [];
  }

  async remove(): Promise<void> {
    await Promise.all([...this.#pods.values()].map((pod) => pod.crash()));
  }

  /** The first member starts with only the idle pods, and all others at once. */
  async scale(size: number): Promise<void> {
    if (this.size === 0 && size > 1) await this.scale(1);
    const before = this.indices;
    const after = this.#indicesAt(size);
    await this.#delete(before.filter((index) => !after.includes(index)));
    await this.start(after.filter((index) => !before.includes(index)));
    this.size = size;
  }

  /** `addresses` gives the address for the new pod of a group. */
  async start(indices: readonly number[], addresses?: ReadonlyMap<string, string | undefined>): Promise<void> {
    const pods = this.groups.flatMap((group) => indices.map((index) => this.#createPod(group, index)));
    for (const pod of pods) this.#pods.set(pod.spec.name, pod);
    await Promise.all(pods.map((pod) => pod.start(addresses?.get(pod.spec.namespace))));
    await this.#world.sleep(READY_MS);
  }

  async replace(indices: readonly number[]): Promise<void> {
    await this.#delete(indices);
    await this.start(indices);
  }

  async roll(): Promise<void> {
    for (const index of this.indices.toReversed()) await this.replace([index]);
  }

  /** The pod with that number, and its twin. */
  podsAt(index: number): readonly AppPod[] {
    return this.groups.flatMap((group) => this.#pods.get(`${group}-${index}`) ?? []);
  }

  /** Makes the next pod with that number start on `node`. */
  place(index: number, node: ClusterNode): void {
    this.#placements.set(index, node);
  }

  /** Creates a pod and its twin on `node`. The judge does not expect them in the members' tables. */
  createUncountedPods(index: number, node: ClusterNode): readonly AppPod[] {
    this.place(index, node);
    return this.groups.map((group) => this.#createPod(group, index));
  }

  /** Creates the pod of another ring, which the gateways do not select. One that is not quiet tries to join `group`, and a persistent one never stops. */
  createForeignPod(group: string, node: ClusterNode, manner: string, label?: string): AppPod {
    const foreignGroup = `heir-of-${group}`;
    const app = {
      label: label ?? this.#foreignLabel(group, manner),
      resolvePeers: () => (manner === 'quiet' ? [] : this.#addressesOf(group)),
      rejoinIntervalMs: manner === 'persistent' ? PERSISTENT_JOIN_MS : undefined,
      onMemberEvent() {},
    };
    const name = `${foreignGroup}-${this.#world.api.version}`;
    return new AppPod(node, { namespace: foreignGroup, name, labels: {}, annotations: {}, app });
  }

  annotateNamespace(stage: string | undefined): void {
    this.#annotate({ resource: 'namespaces', name: this.name }, stage);
  }

  /** Annotates the first pod, and the pods that replace it. */
  annotatePod(stage: Stage | undefined): void {
    this.model.annotatePod(stage);
    this.#annotate({ resource: 'pods', namespace: this.name, name: `${this.name}-0` }, stage);
  }

  setSpecStage(stage: string | undefined): void {
    this.#world.api.patch(this.#objectKey(), { spec: { stage: stage ?? null } });
  }

  status(): RingStatus | undefined {
    return readStatus(this.#world.api.get(this.#objectKey())?.status);
  }

  /** The fences that have a stage. */
  fences(): readonly FenceView[] {
    return this.#podsOf(this.name).flatMap((pod) => {
      const path = pod.sandbox?.isAttached && pod.sandbox.hasRules ? pod.sandbox.path : undefined;
      return path === undefined || path.isStarting ? [] : { pod, stage: path.stage };
    });
  }

  /** The fenced members that still run, and that another one has declared dead in this round, once for each time. */
  declaredDead(): readonly string[] {
    const running = this.#podsOf(this.name).map(({ member }) => member?.name);
    return this.#declaredDead.filter((name) => running.includes(name));
  }

  /** What the judge of test/days reads. */
  look(): Sight {
    const [fenced, twin] = this.groups;
    return { fenced: this.#sideOf(fenced), twin: this.#sideOf(twin), status: this.status(), freshFromS: 0 };
  }

  #sideOf(group: string): Side {
    const pods = this.#podsOf(group);
    const tables = pods.flatMap(({ spec, member }): Table | [] => {
      if (member === undefined) return [];
      const names = (isAlive: boolean) =>
        member
          .members()
          .filter(({ state }) => (state === 'alive' || state === 'suspect') === isAlive)
          .map(({ name }) => name);
      return { pod: spec.name, name: member.name, alive: names(true), gone: names(false) };
    });
    const idle = pods.filter(({ spec }) => spec.app === undefined).map(({ spec }) => spec.name);
    const waiting = pods.filter(({ isWaiting }) => isWaiting).map(({ spec }) => spec.name);
    return { name: group, tables, idle, waiting };
  }

  #createPod(group: string, index: number): AppPod {
    const name = `${group}-${index}`;
    const isFenced = group === this.name;
    const stage = isFenced && index === 0 ? this.model.podAnnotation : undefined;
    const app = {
      label: this.#labelOf(group),
      resolvePeers: () => this.#addressesOf(group),
      rejoinIntervalMs: this.name === 'logs' ? REJOIN_INTERVAL_MS : undefined,
      // The app of a force-deleted pod is no member any more, so it does not matter whom it declares dead.
      onMemberEvent: (event: TableEvent) => pod.exists && this.#recordEvent(name, event),
      onPeerFailure: (failure: PeerFailure) => pod.exists && this.#recordFailure(name, failure),
    };
    const pod: AppPod = new AppPod(this.#nodeOf(index), {
      namespace: group,
      name,
      labels: isFenced
        ? { ...(this.podLabels.get(index) ?? MEMBER_LABELS), 'app.kubernetes.io/instance': this.#release }
        : {},
      annotations: stage === undefined ? {} : { [STAGE_ANNOTATION]: stage },
      app: idlePodsOf(this.name).includes(index) ? undefined : app,
      hasLowMemoryLimit: this.smallPods.includes(index),
    });
    return pod;
  }

  /** With two nodes, even pods run on the first. With more, each ring begins at another node. */
  #nodeOf(index: number): ClusterNode {
    const { nodes } = this.#world;
    const placed = this.#placements.get(index);
    if (placed !== undefined && nodes.includes(placed)) return placed;
    const node = nodes[(index + 2 * RING_NAMES.indexOf(this.name)) % nodes.length] as ClusterNode;
    this.place(index, node);
    return node;
  }

  async #delete(indices: readonly number[]): Promise<void> {
    const pods = indices.flatMap((index) => this.podsAt(index));
    await Promise.all(pods.map((pod) => pod.delete()));
    for (const pod of pods) this.#pods.delete(pod.spec.name);
  }

  #recordEvent(pod: string, { kind, name }: TableEvent): void {
    const isOurs = (one: string) => one.startsWith(`${this.name}-`);
    // The twin is another ring. If it has met a fenced pod, it rightly declares that pod dead once the fences separate the two.
    if (kind === 'died' && isOurs(pod) === isOurs(name)) this.#declaredDead.push(name);
    if (isOurs(pod) && !isOurs(name)) this.hasMetForeignMember = true;
    this.hasEverMetForeignMember ||= this.hasMetForeignMember;
    if (kind === 'suspected') this.#recordSymptom(pod, kind, name);
    this.#world.log(pod, `${name} ${kind}`);
  }

  #recordFailure(pod: string, { kind, name }: PeerFailure): void {
    this.#recordSymptom(pod, kind, name);
    this.#world.log(pod, `${name}: ${kind}`);
  }

  /** Ignores the twin, and members that no longer run. */
  #recordSymptom(observer: string, kind: Symptom['kind'], memberName: string): void {
    const pods = this.#podsOf(this.name);
    const pod = pods.find(({ member }) => member?.name === memberName);
    if (pod === undefined || !pods.some(({ spec }) => spec.name === observer)) return;
    this.symptoms.push({ atMs: this.#world.nowMs, kind, pod: pod.spec.name });
  }

  #annotate(key: ObjectKey, stage: string | undefined): void {
    this.#world.api.patch(key, { metadata: { annotations: { [STAGE_ANNOTATION]: stage ?? null } } });
  }

  #labelOf(group: string): string {
    if (this.exactLabel !== undefined) return group === this.name ? this.exactLabel : `${this.exactLabel}-${group}`;
    return this.label === 'none' ? '' : `${this.label}-${group}`;
  }

  /** The ring's own label keeps nobody out until its status has `needsListing`. Until then, `same-label` is the same as `knocking`. */
  #foreignLabel(group: string, manner: string): string {
    if (manner === 'plain') return '';
    const status = this.status();
    if (manner !== 'same-label' || !status?.needsListing) return this.#labelOf(`heir-of-${group}`);
    return group === this.name ? (status.label ?? this.id) : this.#labelOf(group);
  }

  #podsOf(group: string): readonly AppPod[] {
    return [...this.#pods.values()].filter(({ spec }) => spec.namespace === group);
  }

  #addressesOf(group: string): readonly string[] {
    // The pods of a lost node stay in DNS until their objects are deleted.
    const isListed = (pod: AppPod) => pod.sandbox?.isAttached || (pod.exists && !this.#world.nodes.includes(pod.node));
    return this.#podsOf(group).flatMap((pod) => (isListed(pod) ? (pod.sandbox?.address ?? []) : []));
  }

  #indicesAt(size: number): readonly number[] {
    return size === 0 ? [] : [...Array(size).keys(), ...idlePodsOf(this.name)];
  }

  #objectKey(): ObjectKey {
    return { resource: 'gossiprings', namespace: this.name, name: this.id };
  }
}
