/**
 * The emergency command, `stage observe --force`. One gateway passes it on to the others, which is fast at any scale.
 * The plugin runs it with `kubectl exec` in each gateway that does not confirm, because a NetworkPolicy or an outage
 * may have cut the gateways off from each other or from the API server.
 *
 * Fences that are two stages apart drop each other's gossip. So the plugin first finds out which gateways are cut off,
 * and then starts both routes together.
 */

import { SYSTEM_CLOCK, within } from '../../../base/process/clock.ts';
import { count } from '../../../base/terminal/text.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Cluster } from '../context.ts';
import { likelyNodes, onNodesFirst } from '../likely-nodes.ts';
import { note } from '../messages.ts';
import { type FleetResult, runFleetCommand } from './fleet-command.ts';
import { fencesIn, type GatewayOutcome } from './outcome.ts';
import { printResult } from './result.ts';
import { GatewayScripts } from './scripts.ts';
import { SWEEP_LANES, sweep } from './sweep.ts';

/** How long the `--fleet` command gets before the plugin checks on the gateways that it should have reached. */
const CONFIRM_AFTER_MS = 1_500;

export class FilteringSwitch {
  readonly #cluster: Cluster;
  readonly #ring: string;
  readonly #scripts: GatewayScripts;
  readonly #outcomes = new Map<Pod, GatewayOutcome>();
  /** The gateways that the plugin has contacted itself, in the order of their responses. */
  readonly #contacted: Pod[] = [];
  #likelyNodes: readonly string[] = [];

  constructor(cluster: Cluster, ring: string) {
    this.#cluster = cluster;
    this.#ring = ring;
    this.#scripts = new GatewayScripts(cluster, ring);
  }

  /** `pods` are all gateways of the installation, and `first` is one that responds. Resolves with the exit code. */
  async turnOff(pods: readonly Pod[], first: Pod): Promise<number> {
    const running = pods.filter((pod) => pod.running);
    for (const pod of pods) if (!pod.running) this.#outcomes.set(pod, { why: 'it is not running' });
    // This only improves the order, so nothing waits for it.
    if (running.length > SWEEP_LANES) {
      void likelyNodes(this.#cluster, { ring: this.#ring }).then((nodes) => {
        this.#likelyNodes = nodes;
      });
    }

    const reachable = await this.#scripts.survey(first, running);
    for (const [pod, report] of reachable) this.#outcomes.set(pod, report);
    const withFences = running.filter((pod) => this.#hasFences(pod));
    const runner = withFences.includes(first) ? first : withFences[0];
    const fleet = runner && runFleetCommand(this.#cluster, runner, this.#ring);
    await Promise.all([
      this.#contact(running.filter((pod) => !reachable.has(pod))),
      fleet && within(SYSTEM_CLOCK, CONFIRM_AFTER_MS, fleet).then(() => this.#confirm(first, withFences)),
    ]);
    return printResult({
      cluster: this.#cluster,
      ring: this.#ring,
      fleet: await this.#reachOtherMembers(await fleet),
      outcomes: this.#outcomes,
      contacted: this.#contacted,
    });
  }

  #hasFences(pod: Pod): boolean {
    return fencesIn(this.#outcomes.get(pod)).length > 0;
  }

  /** A fence that was at `observe` anyway confirms nothing. Without a record of the command, it could still advance. */
  async #confirm(from: Pod, pods: readonly Pod[]): Promise<void> {
    const unconfirmed = new Set(pods);
    for (const [pod, report] of await this.#scripts.survey(from, pods)) {
      if (!report.fences.every(({ stage, origin }) => stage === 'observe' && origin === 'api')) continue;
      this.#outcomes.set(pod, report);
      unconfirmed.delete(pod);
    }
    await this.#contact([...unconfirmed]);
  }

  async #contact(pods: readonly Pod[]): Promise<void> {
    if (pods.length === 0) return;
    note(`Running the command directly in ${count(pods.length, 'gateway')} that did not confirm it`);
    const visit = async (pod: Pod): Promise<void> => {
      this.#outcomes.set(pod, await this.#scripts.lower(pod).catch(({ message }: Error) => ({ why: message })));
      this.#contacted.push(pod);
    };
    await sweep(onNodesFirst(pods, this.#likelyNodes), visit, SYSTEM_CLOCK);
  }

  /** Only the `--fleet` command reaches members with sidecars. If it has not run, a contacted gateway runs it now. */
  async #reachOtherMembers(fleet: FleetResult | undefined): Promise<FleetResult | undefined> {
    if (fleet !== undefined && !('why' in fleet)) return fleet;
    const runner = this.#contacted.find((pod) => this.#hasFences(pod));
    return runner === undefined ? fleet : runFleetCommand(this.#cluster, runner, this.#ring);
  }
}
