/** The ways to fence a ring: a fence on each host, a sidecar in each pod, or one gateway for all pods. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Status } from '../../src/control/api/status.ts';
import { eventually } from '../interop/alertmanagers.ts';
import type { Dist } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { ADMIN_PORT, API_URL, installGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import type { Host, Lab } from '../lab/lab.ts';
import { type LabProcess, PATIENCE_MS } from '../lab/process.ts';
import { APP_USER, GOSSIP_PORTS } from './apps.ts';
import type { Case } from './draw.ts';
import { GATEWAY } from './judge.ts';
import { type Listed, NODE, type Source, startSource } from './sources.ts';

/** A process that has an admin API on its host's loopback address. */
export interface Reporter {
  readonly name: string;
  readonly host: Host;
  readonly process: LabProcess;
}

export interface Deployment {
  /** Puts a host on the allowlist. */
  list(host: Host): Promise<void>;
  /** Lists a host and fences it, or replaces its fence. `mistake` is a word of the event `setting`. */
  fence(host: Host, mistake?: string): Promise<void>;
  /** Brings the fences to the case's stage, once the ring has formed. */
  reachStage(): Promise<void>;
  /** Announces that the host's member is about to leave. */
  terminate(host: Host): Promise<void>;
  /** Takes a host off the allowlist. */
  unlist(host: Host): Promise<void>;
  loseSource(action: string): void;
  reporters(): readonly Reporter[];
  close(): void;
}

/** The twin's. */
export const UNFENCED: Deployment = {
  async list() {},
  async fence() {},
  async reachStage() {},
  async terminate() {},
  async unlist() {},
  loseSource() {},
  reporters: () => [],
  close() {},
};

const WRONG_PORT = 7000;
const WRONG_LABEL = 'shop.defualt';
const wrongTransport = ({ app }: Case) => (app === 'dskit' ? 'native' : 'dskit');

export async function deploy(lab: Lab, dist: Dist, drawn: Case): Promise<Deployment> {
  const source = await startSource(lab, drawn);
  if (drawn.deployment !== 'gateway') return new OwnFences(source, dist, drawn);
  const node = lab.addHost(NODE, { ipv4: '10.77.0.100' });
  await source.serve(node);
  // A gateway keeps its files under the root of its build, which the cases share.
  const root = join(dist.root, lab.name);
  mkdirSync(root);
  const gateway = new OneGateway(source, node, { ...dist, root }, drawn);
  await gateway.start();
  return gateway;
}

/** Keeps the source up to date. */
class Listing {
  protected readonly listed = new Map<Host, Listed>();
  protected readonly source: Source;

  constructor(source: Source) {
    this.source = source;
  }

  list(host: Host, state: Omit<Listed, 'host'> = {}): Promise<void> {
    this.listed.set(host, { host, ...state });
    return this.source.list([...this.listed.values()]);
  }

  terminate(host: Host): Promise<void> {
    return this.list(host, { isTerminating: true });
  }

  unlist(host: Host): Promise<void> {
    this.listed.delete(host);
    return this.source.list([...this.listed.values()]);
  }

  loseSource(action: string): void {
    this.source.lose(action);
  }

  close(): void {
    this.source.close();
  }
}

/** Hosts and sidecars. */
class OwnFences extends Listing implements Deployment {
  readonly #fences = new Map<Host, Fence>();
  readonly #dist: Dist;
  readonly #case: Case;

  constructor(source: Source, dist: Dist, drawn: Case) {
    super(source);
    this.#dist = dist;
    this.#case = drawn;
  }

  async fence(host: Host, mistake?: string): Promise<void> {
    await this.list(host);
    const previous = this.#fences.get(host);
    this.#fences.delete(host);
    if (previous === undefined) await this.source.serve(host);
    else await previous.stop();
    const config = { admin: { address: `0.0.0.0:${ADMIN_PORT}` }, fences: [this.#settings(mistake)] };
    const options = this.#case.deployment === 'host' ? { hasNetAdmin: true } : {};
    const fence = await startFence(host, this.#dist, config, options);
    // As in a pod, nothing else happens until the fence has passed its startup probe.
    await eventually(`the fence of ${host.name} has started`, PATIENCE_MS, () =>
      fetchIn(host, `http://127.0.0.1:${ADMIN_PORT}/startupz`).then(Boolean, () => false),
    );
    this.#fences.set(host, fence);
  }

  /** These fences start at their configured stage. */
  async reachStage(): Promise<void> {}

  override unlist(host: Host): Promise<void> {
    this.#fences.delete(host);
    return super.unlist(host);
  }

  reporters(): readonly Reporter[] {
    return Array.from(this.#fences, ([host, fence]) => ({ name: host.name, host, process: fence.process() }));
  }

  #settings(mistake = ''): object {
    const { app, deployment, stage } = this.#case;
    const transparent = { port: GOSSIP_PORTS[app], ...(deployment === 'host' && { host: { user: APP_USER.name } }) };
    const mistakes: Readonly<Record<string, object>> = {
      label: { cluster: WRONG_LABEL },
      stage: { stage: 'observe' },
      port: { transparent: { ...transparent, port: WRONG_PORT } },
      allowlist: { admit: { cidrs: ['10.99.0.0/24'] } },
      takes: { app: { sends: 'none', takes: 'own' } },
      sends: { app: { sends: 'own', takes: 'own' } },
      transport: { app: { transport: wrongTransport(this.#case) } },
      user: { transparent: { ...transparent, host: { user: 'daemon' } } },
    };
    return {
      name: 'ring',
      cluster: 'shop.default',
      stage,
      transparent,
      admit: this.source.admit,
      ...mistakes[mistake],
    };
  }
}

class OneGateway extends Listing implements Deployment {
  readonly #gateway;
  readonly #node: Host;
  readonly #case: Case;
  #isSourceLost = false;

  constructor(source: Source, node: Host, dist: Dist, drawn: Case) {
    super(source);
    this.#gateway = installGateway(node, dist, { api: { server: API_URL }, stage: drawn.stage });
    this.#node = node;
    this.#case = drawn;
  }

  async start(): Promise<void> {
    this.#gateway.start();
    await this.#gateway.process().waitFor(/admin API on/);
  }

  async fence(host: Host, mistake = ''): Promise<void> {
    const mistakes: Readonly<Record<string, Readonly<Record<string, string>>>> = {
      label: { 'ringfence.dev/cluster': WRONG_LABEL },
      stage: { 'ringfence.dev/stage': 'observe' },
      port: { 'ringfence.dev/port': `${WRONG_PORT}` },
      takes: { 'ringfence.dev/sends': 'none', 'ringfence.dev/takes': 'own' },
      sends: { 'ringfence.dev/sends': 'own', 'ringfence.dev/takes': 'own' },
      transport: { 'ringfence.dev/transport': wrongTransport(this.#case) },
    };
    this.#setSandboxes([...new Set([...this.listed.keys(), host])]);
    await this.list(host, { annotations: mistakes[mistake] ?? {} });
    if (this.#isSourceLost) return;
    await eventually(`${host.name} has a fence`, PATIENCE_MS, async () => {
      const { fences } = (await this.#gateway.get('/api/v1/status')) as Status;
      return fences.some(({ name }) => name.includes(host.name));
    });
  }

  /** If `accept` is configured, a gateway starts a new ring at `observe`, and advances it only after half a minute. */
  async reachStage(): Promise<void> {
    const { stage } = this.#case;
    const { fences } = (await this.#gateway.get('/api/v1/status')) as Status;
    for (const { name } of fences.filter((fence) => fence.stage !== stage))
      await this.#gateway.post('/api/v1/stage', { fence: name, stage, force: true });
  }

  override async unlist(host: Host): Promise<void> {
    await super.unlist(host);
    this.#setSandboxes([...this.listed.keys()]);
  }

  override loseSource(action: string): void {
    this.#isSourceLost = true;
    super.loseSource(action);
  }

  reporters(): readonly Reporter[] {
    return [{ name: GATEWAY, host: this.#node, process: this.#gateway.process() }];
  }

  #setSandboxes(hosts: readonly Host[]): void {
    this.#gateway.setSandboxes(hosts.map((host) => ({ host, uid: host.name })));
  }
}
