/** The report of `ringfence inject`: one line per workload, followed by notes to read before applying the manifests. */

import { oneLine } from '../../../base/process/exit.ts';
import { ANNOTATION_PREFIX } from '../../../inputs/kubernetes/pod.ts';
import type { FencedRing } from '../../../modes/sidecar/configuration.ts';
import type { ManifestOptions, RewriteResult, WorkloadOutcome } from '../../../modes/sidecar/manifests/manifests.ts';
import { titleOf } from '../../../modes/sidecar/manifests/objects.ts';
import { POD_SECURITY_LABEL } from '../../../modes/sidecar/obstacles.ts';
import { injectedWith } from '../../../modes/sidecar/pod-parts.ts';
import { isListenMode, UNKNOWN_NAMESPACE } from '../../../modes/sidecar/target.ts';
import { DEFAULT_IMAGE } from './flags.ts';

function line(word: string, text: string): string {
  return `${word.padEnd(10)} ${oneLine(text)}`;
}

export function refusalLines(unfit: readonly WorkloadOutcome[]): string[] {
  return [
    ...grouped(unfit, ({ why = '' }) => [why]).map((text) => line('REFUSED', text)),
    'ringfence: inject: nothing was written. Use --unfit skip to leave these workloads unchanged and inject the others',
  ];
}

export function reportLines({ outcomes, missed, roles }: RewriteResult, options: ManifestOptions): string[] {
  return [
    ...outcomes.map((outcome) => line(outcome.action === 'unfit' ? 'SKIPPED' : outcome.action, outcomeText(outcome))),
    ...roles.added.map((role) =>
      line('added', `${titleOf(role)}, so that the service account may read the namespace's pods`),
    ),
    ...roles.removed.map((role) =>
      line('removed', `${titleOf(role)}; kubectl apply does not delete it from a cluster`),
    ),
    ...grouped(outcomes, ({ warnings = [] }) => warnings).map((text) => line('WARNING', text)),
    ...missed.map((text) => line('WARNING', text)),
    ...notes(outcomes, options).map((text) => line('note', text)),
  ];
}

/** Workloads with the same message share one line. */
function grouped(
  outcomes: readonly WorkloadOutcome[],
  wordsOf: (outcome: WorkloadOutcome) => readonly string[],
): string[] {
  const titles = new Map<string, string[]>();
  for (const outcome of outcomes) {
    for (const words of new Set(wordsOf(outcome))) titles.getOrInsert(words, []).push(titleOf(outcome.workload.object));
  }
  return [...titles].map(
    ([words, [first, ...more]]) => `${first}${more.length > 0 ? ` (and ${more.length} more)` : ''} ${words}`,
  );
}

function outcomeText({ workload: { object, target }, sidecar, why }: WorkloadOutcome): string {
  const title = titleOf(object);
  if (sidecar === undefined) return why === undefined ? `the sidecar of ${title}` : `${title} ${why}`;
  const { stage, 'config-map': configMap } = target.values;
  if (configMap !== undefined) return `${title}: configured by the ConfigMap ${configMap}`;
  return `${title}: ${sidecar.rings.map(ringText).join('; ')}${stage === undefined ? '' : `; stage ${stage}`}`;
}

function ringText({ cluster, port, admit: { dns = [], cidrs = [], pods } = {} }: FencedRing): string {
  const rules = [...dns, ...cidrs, ...(pods === undefined ? [] : [`pods with ${pods.selector.join(' or ')}`])];
  return `ring ${cluster}, port ${port}, allows ${rules.join(' and ') || 'everyone'}`;
}

function notes(outcomes: readonly WorkloadOutcome[], { uninject }: ManifestOptions): string[] {
  const fenced = outcomes.filter(({ sidecar }) => sidecar !== undefined).map(({ workload }) => workload.target);
  const removes = outcomes.some(({ action }) => action === 'removed');
  const all: [applies: boolean | undefined, text: string][] = [
    [
      removes,
      'Before you apply these manifests, lower the ring to observe, one stage at a time. Fences at label or enforce cut off a member without the cluster label.',
    ],
    [
      outcomes.some(({ action, workload }) => action === 'removed' && workload.object.metadata['uid'] !== undefined),
      'Use kubectl replace for these manifests. kubectl apply may leave the sidecar in place, because it removes only what an earlier apply added.',
    ],
    [
      fenced.some(({ context }) => context.namespace === undefined),
      `${UNKNOWN_NAMESPACE} stands for the namespace in which the pod will run.`,
    ],
    [uninject && !removes, 'There was no sidecar to remove.'],
    [
      !uninject && outcomes.every(({ action }) => action === 'untouched'),
      `NOTHING WAS INJECTED. Annotate the members' pod templates with ${ANNOTATION_PREFIX}inject: enabled, or use --all. Pods that a Kubernetes operator creates need the webhook.`,
    ],
    [
      fenced.some(({ values }) => values.stage === undefined && values['config-map'] === undefined),
      "No stage is set, so a new fence takes the stage of the ring's other fences, or observe if there are none. With --set stage=auto, the fences advance when it is safe.",
    ],
    [
      fenced.some(
        (target) => !isListenMode(target) && target.context.namespaceLabels?.[POD_SECURITY_LABEL] === undefined,
      ),
      `The Pod Security levels baseline and restricted reject these pods, because the pods need NET_ADMIN and NET_RAW. The error appears only in the events of the pods' controller, such as a ReplicaSet. Check the namespace's level first: kubectl get namespaces -L ${POD_SECURITY_LABEL}`,
    ],
    [
      outcomes.some(({ sidecar }) => injectedWith(sidecar?.pod)?.image === DEFAULT_IMAGE),
      `The image ${DEFAULT_IMAGE} has no registry. Unless your nodes already have it, the pods cannot start: set --image.`,
    ],
  ];
  return all.filter(([applies]) => applies).map(([, text]) => text);
}
