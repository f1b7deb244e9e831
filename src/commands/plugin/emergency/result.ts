/** Decides which nodes and members the emergency command has changed, and prints that. */

import { EXIT, oneLine } from '../../../base/process/exit.ts';
import { paragraph } from '../../../base/terminal/layout.ts';
import { print } from '../../../base/terminal/print.ts';
import { toned } from '../../../base/terminal/text.ts';
import type { FleetChange } from '../../../control/api/fleet-change.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import { nodeNameOf, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { memberNameOf } from '../../cli/client/adoption.ts';
import { fenceChangeText, stagesMeeting } from '../../cli/stage/fleet-results.ts';
import { remark, restartCauses } from '../../cli/stage/remark.ts';
import { note } from '../messages.ts';
import type { GatewayChange, GatewayReport } from './scripts.ts';

export interface RingResult {
  readonly ring: string;
  readonly gateways: readonly Pod[];
  /** The first survey. */
  readonly reports: ReadonlyMap<Pod, GatewayReport>;
  /** The gateways that the plugin had to contact itself are in one of these two. */
  readonly changes: ReadonlyMap<Pod, GatewayChange>;
  readonly errors: ReadonlyMap<Pod, string>;
  /** Undefined if no gateway that responded has a fence in the ring. */
  readonly fleet: FleetChange | Error | undefined;
}

/** Returns the exit code. */
export function printResult(result: RingResult): number {
  printChanges(result);
  const { ring, fleet } = result;
  const failed = failedGateways(result);
  const nodes = [...failed].map(([pod, why]) => `${nodeNameOf(pod)}: gateway ${pod.name}: ${why}`).sort();
  // If all of the ring's pods have confirmed, the other nodes do not matter.
  const isConfirmed = !(fleet instanceof Error) && fleet?.isConfirmed;
  const isExcused = isConfirmed && ![...failed.keys()].some((pod) => ringsOf(result, pod).includes(ring));
  const failures = isExcused ? [] : [...describeMissedMembers(result), ...nodes];
  if (failures.length > 0) {
    const lines = failures.map((text) => paragraph(toned('bad', 'FAILED  '), oneLine(text)));
    print(lines, process.stderr);
    return EXIT.failure;
  }
  for (const text of nodes) note(`No pod of the ring runs on ${text}`);
  print([toned('good', oneLine(`Filtering is off in ring ${ring} on all of its nodes.`))]);
  return EXIT.ok;
}

/** During a rolling update, a node has two gateways. If one has confirmed, one that starts or stops may be silent. */
export function failedGateways(result: RingResult): ReadonlyMap<Pod, string> {
  const { ring, gateways, changes, errors } = result;
  const failed = new Map(errors);
  for (const [pod, { fences }] of changes) {
    const refused = fences.find((fence) => !isLowered(fence));
    if (refused) failed.set(pod, `${refused.fence}: ${refused.error ?? `it reports stage ${refused.stage}`}`);
  }
  // A gateway that is still starting may yet restore fences at their stored stage.
  for (const pod of gateways) {
    if (!failed.has(pod) && !pod.ready && !ringsOf(result, pod).includes(ring))
      failed.set(pod, 'it is not ready, and may not have started its fences');
  }
  const confirmedNodes = new Set(gateways.filter((pod) => !failed.has(pod)).map(nodeNameOf));
  const isRequired = (pod: Pod) => (pod.ready && !pod.leaving) || ringsOf(result, pod).includes(ring);
  return new Map([...failed].filter(([pod]) => isRequired(pod) || !confirmedNodes.has(nodeNameOf(pod))));
}

/** Describes the members that neither route has lowered. They have a sidecar, no fence, or a failed gateway. */
export function describeMissedMembers(result: RingResult): readonly string[] {
  const { ring, gateways, changes, fleet } = result;
  if (fleet === undefined) {
    const known = [...new Set(gateways.flatMap((pod) => ringsOf(result, pod)))].sort().join(', ');
    return [`the gateways that responded have no ring named ${ring}. Known rings: ${known || 'none'}`];
  }
  if (fleet instanceof Error) return [`members with sidecars, if there are any, were not contacted: ${fleet.message}`];
  const lowered = [...changes.values()].flatMap(({ fences }) => fences).filter(isLowered);
  const addresses = new Set(lowered.flatMap((fence) => fence.addresses ?? []));
  const names = new Set(lowered.flatMap((fence) => memberNameOf(fence) ?? []));
  return fleet.confirmations
    .filter(({ isOk, subject }) => !isOk && (subject === 'member' || subject === 'ring'))
    .filter(({ name = '', address = '' }) => !addresses.has(address) && !names.has(name))
    .map(({ address, text }) => (address ? `member ${text}. If it has a fence, run the command there` : text));
}

function printChanges({ changes, fleet }: RingResult): void {
  const { confirmations = [], warnings = [] } = fleet instanceof Error ? {} : (fleet ?? {});
  const lines = confirmations.filter(({ isOk, subject }) => isOk && subject !== 'gateway').map(({ text }) => text);
  for (const [{ node }, { fences }] of changes) {
    for (const { fence, from, stage } of fences.filter(isLowered))
      lines.push(`${fence} (${node}, through kubectl exec): ${fenceChangeText(from, stage, 'observe')}`);
  }
  const causes = new Set([...warnings, ...restartCauses([...changes.values()].flatMap(({ fences }) => fences))]);
  print([...lines.map(oneLine), ...[...causes].map((text) => remark('warning', oneLine(text)))]);
}

function ringsOf({ reports, changes }: RingResult, pod: Pod): readonly string[] {
  return (changes.get(pod) ?? reports.get(pod))?.rings.map(({ name }) => name) ?? [];
}

function isLowered({ error, stage }: FenceResult): boolean {
  return error === undefined && stagesMeeting('observe').includes(stage);
}
