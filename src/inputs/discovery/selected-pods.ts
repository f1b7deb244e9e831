/** Implements `admit.pods` for a sidecar: watches the selected pods, and lists their addresses for the allowlist. */

import type { Clock } from '../../base/process/clock.ts';
import { sourceText } from '../../core/policy/source.ts';
import type { Fault } from '../../proxy/contract.ts';
import { matchesAsCopy, matchesOnlyBySuffix, selectorWithCopies } from '../kubernetes/copies.ts';
import { likelyGossipPorts } from '../kubernetes/gossip-ports.ts';
import type { Pod } from '../kubernetes/pod.ts';
import { openSelection, type PodSelection, selectionText } from '../kubernetes/pod-selection.ts';
import { createPodWatch, type PodWatch } from '../kubernetes/pod-watch.ts';
import { ReleasePods, releaseLabelOf } from '../kubernetes/release-pods.ts';
import { createPodLists, type WatchedPods } from './pod-lists.ts';

const NO_POD = 'no pod with an address matches the selector';

export interface SelectedPodsOptions {
  readonly clock: Clock;
  /** Called when a look-up would return a new answer. */
  onChange(): void;
  onFault(fault: Fault): void;
}

/** Starts watching immediately. Never throws: if the pods cannot be watched, `lookup` fails instead. */
export function watchSelectedPods(
  selection: PodSelection,
  { clock, onChange, onFault }: SelectedPodsOptions,
): WatchedPods {
  const cluster = selectionText(selection);
  const about = sourceText({ kind: 'pods', name: cluster });
  const lists = createPodLists(clock);
  // This callback is empty because `takePods` calls `onChange` itself. `takePods` does so even if the addresses are
  // unchanged, to show that the list of addresses is still up to date.
  const pods = lists.of(cluster).watch(() => {});
  const report = (code: string, text: string) => onFault({ code, about, message: `admit.pods (${cluster}): ${text}` });
  let watch: PodWatch | undefined;
  let wasEmpty = false;
  let running: readonly Pod[] = [];

  const takePods = () => {
    // Wait for the complete list. With a partial list, the fence would cut off the remaining members.
    if (watch?.synced() !== true) return;
    // The addresses of a finished pod may belong to another pod by now.
    running = membersAmong(
      watch.pods().filter(({ finished }) => !finished),
      selection.selector,
    );
    const members = running.map((pod) => ({
      pod,
      rings: likelyGossipPorts(pod).map(({ port }) => ({ cluster, port })),
    }));
    lists.take(new Map([[cluster, members]]));
    if (running.length === 0 && !wasEmpty) report('pods_empty', `${NO_POD}, so no pod is allowed`);
    wasEmpty = running.length === 0;
    onChange();
  };
  const onProblem = (why: string | undefined) => {
    lists.setProblem(why);
    const until = watch?.synced()
      ? 'the known pods stay on the allowlist'
      : 'no pod is allowed until the API server responds';
    if (why === undefined) report('pods_answers', 'the API server is responding again');
    else report('pods_failing', `${why}; ${until}`);
    onChange();
  };

  const opened = openSelection(selection, clock);
  const selector = selection.selector.map(selectorWithCopies);
  const releasePods = 'why' in opened ? undefined : new ReleasePods(opened.api, clock);
  if ('why' in opened) onProblem(opened.why);
  else watch = createPodWatch({ ...opened, selector, clock, onChange: takePods, onProblem });
  watch?.start();
  return {
    async lookup(...question) {
      const answer = await pods.lookup(...question);
      // If the selector matches no pod, treat that like NXDOMAIN, so that a mistyped selector does not replace the
      // previous allowlist.
      return answer.addresses.length > 0 ? answer : { ...answer, isAbsent: true, problem: answer.problem ?? NO_POD };
    },
    releasePodsAt: (addresses) => releasePods?.at(addresses, running) ?? [],
    stop: () => watch?.stop(),
  };
}

/**
 * Returns the pods that match a selector, and their copies. A copy must have the namespace, release and configured ring
 * name of a matching pod, if there is one. Between two rollouts, Flagger runs only copies.
 */
function membersAmong(pods: readonly Pod[], selectors: readonly string[]): readonly Pod[] {
  const ringOf = (pod: Pod): string => {
    const name = pod.annotations['cluster']?.replace(/\{([^}]+)\}/g, (text, key: string) => pod.labels[key] ?? text);
    return `${pod.namespace} ${releaseLabelOf(pod)?.value} ${name}`;
  };
  const matching = pods.filter((pod) => !matchesOnlyBySuffix(selectors, pod));
  const rings = new Set(matching.map(ringOf));
  const copies = pods.filter((pod) => matchesAsCopy(selectors, pod) && (rings.size === 0 || rings.has(ringOf(pod))));
  return [...matching, ...copies];
}
