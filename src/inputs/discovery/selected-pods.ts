/**
 * Implements the `admit.pods` setting for a sidecar. This module watches the pods that match the setting's selector,
 * and lists their addresses for the allowlist. A gateway lists the pods of its rings in the same way.
 */

import type { Clock } from '../../base/process/clock.ts';
import { sourceText } from '../../core/policy/source.ts';
import type { Fault } from '../../proxy/contract.ts';
import { likelyGossipPorts } from '../kubernetes/gossip-ports.ts';
import { openSelection, type PodSelection, selectionText } from '../kubernetes/pod-selection.ts';
import { createPodWatch, type PodWatch } from '../kubernetes/pod-watch.ts';
import { createPodLists, type WatchedPods } from './pod-lists.ts';

const NO_POD = 'no pod with an address matches the selector';

export interface SelectedPodsOptions {
  readonly clock: Clock;
  /** Called when a look-up would return a new answer. */
  onChange(): void;
  onFault(fault: Fault): void;
}

/**
 * Starts watching the selected pods immediately. Never throws. If the pods cannot be watched, calls to `lookup` on the
 * returned object fail instead.
 */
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

  const takePods = () => {
    // Wait for the complete list. With a partial list, the fence would cut off the remaining members.
    if (watch?.synced() !== true) return;
    // The addresses of a finished pod may belong to another pod by now.
    const running = watch.pods().filter(({ finished }) => !finished);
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
  if ('why' in opened) onProblem(opened.why);
  else watch = createPodWatch({ ...opened, selector: selection.selector, clock, onChange: takePods, onProblem });
  watch?.start();
  return {
    async lookup(...question) {
      const answer = await pods.lookup(...question);
      // If the selector matches no pod, treat that like NXDOMAIN, so that a mistyped selector does not replace the
      // previous allowlist.
      return answer.addresses.length > 0 ? answer : { ...answer, isAbsent: true, problem: answer.problem ?? NO_POD };
    },
    stop: () => watch?.stop(),
  };
}
