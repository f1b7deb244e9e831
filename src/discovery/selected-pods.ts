/** `admit.pods`: watches the selected pods, and answers look-ups with their addresses as a gateway does for its rings. */
import { openSelection, type PodSelection, selectionText } from '../kubernetes/pod-selection.ts';
import { createPodWatch, type PodWatch } from '../kubernetes/pod-watch.ts';
import { podsOf } from '../policy/ring-pods.ts';
import type { Clock } from '../process/clock.ts';
import type { Fault } from '../proxy/engine.ts';
import type { Lookup } from './lookup.ts';
import { createRings } from './rings.ts';

const NO_POD = 'no pod with an address fits the selector';

interface SelectedPodsOptions {
  readonly clock: Clock;
  /** A look-up has a new answer. */
  onChange(): void;
  onFault(fault: Fault): void;
}

export interface SelectedPods {
  readonly lookup: Lookup;
  stop(): void;
}

/** Starts at once, and never throws: a selection that cannot be watched is a look-up that fails. */
export function watchSelectedPods(
  selection: PodSelection,
  { clock, onChange, onFault }: SelectedPodsOptions,
): SelectedPods {
  const cluster = selectionText(selection);
  const about = podsOf(cluster);
  const rings = createRings(clock);
  const report = (code: string, text: string) => onFault({ code, about, message: `admit.pods (${cluster}): ${text}` });
  let watch: PodWatch | undefined;
  let wasEmpty = false;

  const takePods = () => {
    // A fence that knows half of its ring would cut the other half.
    if (watch?.synced() !== true) return;
    // The addresses of a finished pod may be another's by now.
    const living = watch.pods().filter(({ finished }) => !finished);
    rings.take(living.map((pod) => ({ pod, rings: [{ cluster }] })));
    if (living.length === 0 && !wasEmpty) report('pods_empty', `${NO_POD}, so it admits nobody`);
    wasEmpty = living.length === 0;
    onChange();
  };
  const onProblem = (why: string | undefined) => {
    rings.setProblem(why);
    const until = watch?.synced() ? 'the known pods stay admitted' : 'it admits nobody until the API server answers';
    if (why === undefined) report('pods_answers', 'the API server answers again');
    else report('pods_failing', `${why}; ${until}`);
    onChange();
  };

  const opened = openSelection(selection, clock);
  if ('why' in opened) onProblem(opened.why);
  else watch = createPodWatch({ ...opened, selector: selection.selector, clock, onChange: takePods, onProblem });
  watch?.start();
  return {
    async lookup(...question) {
      const answer = await rings.lookup(...question);
      // Like a name that DNS does not know: a mistyped selector must not end the rules that were in force before it.
      return answer.addresses.length > 0 ? answer : { ...answer, isAbsent: true, problem: answer.problem ?? NO_POD };
    },
    stop: () => watch?.stop(),
  };
}
