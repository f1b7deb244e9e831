/** Prints the result of the emergency command. */

import { EXIT, oneLine } from '../../../base/process/exit.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { print } from '../../../base/terminal/print.ts';
import { count, toned } from '../../../base/terminal/text.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { fenceChangeText } from '../../cli/stage/fleet-results.ts';
import { restartWarnings } from '../../cli/stage/remark.ts';
import type { Cluster } from '../context.ts';
import { listCommand } from '../installation.ts';
import { note, pluginError } from '../messages.ts';
import type { FleetResult } from './fleet-command.ts';
import {
  areOtherNodesUninvolved,
  failedNodes,
  fencesIn,
  type GatewayOutcome,
  isLowered,
  stillMissed,
} from './outcome.ts';

export interface Result {
  readonly cluster: Cluster;
  readonly ring: string;
  /** Undefined if no gateway that responded has a fence in the ring. */
  readonly fleet: FleetResult | undefined;
  /** Includes every gateway of the installation. */
  readonly outcomes: ReadonlyMap<Pod, GatewayOutcome>;
  readonly contacted: readonly Pod[];
}

/** Returns the exit code. Throws a CliError if the ring does not exist. */
export function printResult(result: Result): number {
  const { cluster, ring, fleet, outcomes } = result;
  const nodes = failedNodes(outcomes);
  if (fleet === undefined && nodes.length === 0) throw pluginError(noSuchRing(result));
  if (fleet !== undefined && 'stdout' in fleet) process.stdout.write(fleet.stdout);
  print(directChanges(result));

  const failures = [...memberFailures(result), ...nodes.map(({ node, why }) => `${node}: ${why}`)];
  if (failures.length === 0) {
    print([toned('good', oneLine(`Filtering is off in ring ${ring} on all nodes.`))]);
    return EXIT.ok;
  }
  if (fleet !== undefined && 'isComplete' in fleet && areOtherNodesUninvolved(fleet, outcomes)) {
    for (const { node, why } of nodes) note(`${node} has no pod of the ring, and did not respond: ${why}`);
    print([toned('good', oneLine(`Filtering is off in ring ${ring} on all of its nodes.`))]);
    return EXIT.ok;
  }
  const lines: Block[] = failures.map((text) => paragraph(toned('bad', 'FAILED  '), oneLine(text)));
  if (nodes.length === 0) {
    lines.push('All gateways have confirmed. In any other fence, run: ringfence stage observe --force');
  } else {
    const [pod] = outcomes.keys();
    const names = nodes.map(({ node }) => oneLine(node)).join(', ');
    lines.push(
      ['For the state of these gateways, run: ', toned('command', listCommand(cluster, pod as Pod))],
      toned('bad', `Could not change ${count(nodes.length, 'node')}: ${names}`),
    );
  }
  print(lines, process.stderr);
  return EXIT.failure;
}

/** Lists the fences of the gateways that the plugin contacted itself, in the format of the `--fleet` command. */
function directChanges({ contacted, outcomes }: Result): readonly Block[] {
  const changes = contacted.flatMap((pod) =>
    fencesIn(outcomes.get(pod))
      .filter(isLowered)
      .map((row) => ({ pod, row })),
  );
  if (changes.length === 0) return [];
  const lines = changes.map(({ pod, row: { fence, from, stage } }) =>
    paragraph('  ', oneLine(`${fence} (${pod.node}): ${fenceChangeText(from, stage, 'observe')}`), 4),
  );
  return ['Through kubectl exec:', ...lines, ...restartWarnings(changes.map(({ row }) => row))];
}

function memberFailures(result: Result): readonly string[] {
  const { fleet, outcomes } = result;
  if (fleet === undefined) return [`among the gateways that responded, there is ${noSuchRing(result)}`];
  if ('why' in fleet) return [`members with sidecars, if there are any, were not contacted: ${fleet.why}`];
  return stillMissed(fleet.missed, outcomes.values()).map(({ address, text }) => (address ? `member ${text}` : text));
}

function noSuchRing({ ring, outcomes }: Result): string {
  const rings = new Set([...outcomes.values()].flatMap((outcome) => ('why' in outcome ? [] : outcome.rings)));
  return `no ring named ${ring}. Known rings: ${[...rings].sort().join(', ') || 'none'}`;
}
