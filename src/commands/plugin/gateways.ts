/** Chooses the gateway that runs a command. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Overview } from '../../report/admin/overview/model.ts';
import { type Choice, chosenRings } from '../cli/client/overview.ts';
import type { Cluster } from './context.ts';
import { listCommand } from './installation.ts';
import { likelyNodes, onNodesFirst } from './likely-nodes.ts';
import { note, pluginError } from './messages.ts';
import { ringNames } from './rings.ts';
import { type Probe, type RespondingGateway, type SearchResult, searchGateways, type Unresponsive } from './search.ts';

export class Gateways {
  readonly #cluster: Cluster;
  readonly #pods: readonly Pod[];
  readonly #probe: Probe;
  readonly #skipped = new Map<Pod, Unresponsive>();

  /** `pods` must not be empty, and is in order of preference. */
  constructor(cluster: Cluster, pods: readonly Pod[], probe: Probe) {
    this.#cluster = cluster;
    this.#pods = pods;
    this.#probe = probe;
  }

  /** Returns the first gateway that responds. Rejects with a CliError. */
  async findAny(): Promise<RespondingGateway> {
    const { found, unresponsive } = await this.#search(this.#pods, () => true);
    if (found !== undefined) return found;
    const first = unresponsive[0] as Unresponsive;
    throw pluginError(`no gateway responds. See ${listCommand(this.#cluster, first.pod)} (${describeFailure(first)})`);
  }

  /** Returns a gateway that has a fence in the chosen ring, preferably `first`. Rejects with a CliError. */
  async findWith(choice: Choice, first: RespondingGateway): Promise<RespondingGateway> {
    const hasChoice = (overview: Overview) => chosenRings(overview, choice).length > 0;
    if ((choice.ring ?? choice.fence) === undefined || hasChoice(first.overview)) return first;
    const likely = await likelyNodes(this.#cluster, choice);
    const others = onNodesFirst(this.#pods, likely).filter((pod) => pod !== first.pod);
    const { found, unsuitable } = await this.#search(others, hasChoice);
    if (found !== undefined) return found;
    throw this.#notFound(choice, [first, ...unsuitable]);
  }

  /** Prints a line for each gateway that was passed over in favour of `chosen`. */
  noteSkipped(chosen: RespondingGateway): void {
    for (const skipped of this.#skipped.values()) {
      if (skipped.pod !== chosen.pod) note(`Skipped ${describeFailure(skipped)}`);
    }
  }

  async #search(pods: readonly Pod[], isSuitable: (overview: Overview) => boolean): Promise<SearchResult> {
    const result = await searchGateways(pods, this.#probe, isSuitable, SYSTEM_CLOCK);
    for (const one of result.unresponsive) this.#skipped.set(one.pod, one);
    return result;
  }

  #notFound({ ring, fence }: Choice, answered: readonly RespondingGateway[]): Error {
    const rings = [...new Set(answered.flatMap(({ overview }) => ringNames(overview)))].sort();
    if (ring !== undefined && !rings.includes(ring)) {
      return pluginError(`no ring named ${ring}. Known rings: ${rings.join(', ') || 'none'}`);
    }
    const wanted = fence === undefined ? `a fence in ring ${ring}` : `a fence named ${fence}`;
    return pluginError(
      `no gateway that responded (${answered.length} of ${this.#pods.length}) has ${wanted}. Check the gateway on a member's node, and choose it with --node`,
    );
  }
}

export function describeGateway({ namespace, name, node }: Pod): string {
  return `gateway ${namespace}/${name} on ${node}`;
}

function describeFailure({ pod, why }: Unresponsive): string {
  return `${describeGateway(pod)}: ${why}`;
}
