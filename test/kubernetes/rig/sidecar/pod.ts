/** The life of a pod under a kubelet: the order in which its containers start and stop, their hooks and probes. */
import { setTimeout as sleep } from 'node:timers/promises';
import { fetchIn, type RequestOptions } from '../../../lab/http.ts';
import type { Host } from '../../../lab/lab.ts';
import type { LabProcess } from '../../../lab/process.ts';
import { until } from '../../../netns/transparent-kit.ts';
import type { RunningContainer } from '../container.ts';
import type { ContainerSpec, Probe } from './pod-spec.ts';
import type { Sandbox } from './sandbox.ts';

const LOG_LINES = 40;

export class Pod {
  readonly sandbox: Sandbox;
  /** Probes that failed often enough for a kubelet to restart a container, or to take the pod out of its Services. */
  readonly failedProbes: string[] = [];
  readonly #node: Host;
  readonly #containers = new Map<string, RunningContainer>();
  #isStopping = false;

  /** Probes come from `node`. */
  constructor(sandbox: Sandbox, node: Host) {
    this.sandbox = sandbox;
    this.#node = node;
  }

  get name(): string {
    return this.sandbox.pod.metadata.name;
  }

  /** The latest run of a container. */
  container(name: string): RunningContainer {
    const found = this.#containers.get(name);
    if (found === undefined) throw new Error(`${this.name} has not started a container ${name}`);
    return found;
  }

  /** Resolves once the pod is ready. A startup probe holds back later containers only where an init container has it. */
  async start(): Promise<void> {
    const { initContainers, containers } = this.sandbox.pod.spec;
    for (const spec of initContainers) {
      await this.#launch(spec);
      await this.#awaitProbe(spec, spec.startupProbe);
    }
    for (const spec of containers) await this.#launch(spec);
    for (const spec of [...initContainers, ...containers]) await this.#awaitReady(spec);
  }

  /** Kills a container where it runs, and starts it again. None restarts by itself: that would hide a failed join. */
  async restart(name: string): Promise<void> {
    const { initContainers, containers } = this.sandbox.pod.spec;
    await kill(this.container(name));
    for (const spec of [...initContainers, ...containers].filter((one) => one.name === name)) {
      await this.#launch(spec);
      await this.#awaitReady(spec);
    }
  }

  /** Ends all ordinary containers at once, then the sidecars from the last to the first. Rejects unless each ends well within the pod's grace. */
  async stop(): Promise<void> {
    const { initContainers, containers, terminationGracePeriodSeconds } = this.sandbox.pod.spec;
    const endMs = Date.now() + terminationGracePeriodSeconds * 1_000;
    const end = async ({ name }: ContainerSpec) => {
      await this.container(name).signal('TERM');
      await succeeds(name, this.container(name), endMs - Date.now());
    };
    this.#isStopping = true;
    await Promise.all(containers.map(end));
    for (const spec of initContainers.toReversed()) await end(spec);
  }

  async kill(): Promise<void> {
    this.#isStopping = true;
    await Promise.all([...this.#containers.values()].map(kill));
  }

  /** Asks from the node; rejects unless the answer is a success. */
  get(port: number, path: string, options?: RequestOptions): Promise<string> {
    return fetchIn(this.#node, `http://${this.sandbox.host.ipv4}:${port}${path}`, options);
  }

  logs(): string {
    const each = [...this.#containers].map(([name, one]) => [`${this.name} ${name}:`, one.lines().slice(-LOG_LINES)]);
    return each.flat(2).join('\n');
  }

  /** Resolves after its postStart hook; of an init container that is no sidecar, after its end. */
  async #launch(spec: ContainerSpec): Promise<void> {
    const { name, lifecycle, restartPolicy } = spec;
    const running = this.sandbox.run(spec);
    this.#containers.set(name, running);
    await until(`${name} starts`, () => running.hasStarted() || !running.running());
    if (lifecycle !== undefined) await succeeds('postStart', running.spawn(...lifecycle.postStart.exec.command));
    if (this.sandbox.pod.spec.initContainers.includes(spec) && restartPolicy === undefined)
      await succeeds(name, running);
  }

  async #awaitReady(spec: ContainerSpec): Promise<void> {
    await this.#awaitProbe(spec, spec.startupProbe);
    void this.#watch(spec, spec.livenessProbe);
    await this.#awaitProbe(spec, spec.readinessProbe);
    void this.#watch(spec, spec.readinessProbe);
  }

  async #awaitProbe({ name }: ContainerSpec, probe: Probe | undefined): Promise<void> {
    if (probe === undefined) return;
    for (let failures = 1; ; failures++) {
      const why = await this.#ask(probe);
      if (why === undefined) return;
      if (failures >= probe.failureThreshold || !this.container(name).running()) throw new Error(`${name}: ${why}`);
      await sleep(probe.periodSeconds * 1_000);
    }
  }

  async #watch({ name }: ContainerSpec, probe: Probe | undefined): Promise<void> {
    const watched = this.container(name);
    let failures = 0;
    while (probe !== undefined && watched.running() && !this.#isStopping) {
      const why = await this.#ask(probe);
      failures = why === undefined ? 0 : failures + 1;
      if (failures === probe.failureThreshold) this.failedProbes.push(`${name}: ${why}`);
      await sleep(probe.periodSeconds * 1_000, undefined, { ref: false });
    }
  }

  /** Resolves with why the probe failed. */
  #ask({ httpGet: { port, path }, timeoutSeconds }: Probe): Promise<string | undefined> {
    return this.get(port, path, { timeoutMs: timeoutSeconds * 1_000 }).then(
      () => undefined,
      (error: Error) => error.message,
    );
  }
}

async function succeeds(what: string, process: LabProcess, timeoutMs?: number): Promise<void> {
  const code = await process.exited(timeoutMs);
  if (code !== 0) throw new Error(`${what} ended with ${code}:\n${process.lines().slice(-LOG_LINES).join('\n')}`);
}

/** By the runtime, which then removes the container's cgroups. */
async function kill(container: RunningContainer): Promise<void> {
  await container.signal('KILL');
  await container.exited();
}
