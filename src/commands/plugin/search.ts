/** Probes gateways in order until a suitable one answers, without waiting long for one that hangs. */

import type { Clock } from '../../base/process/clock.ts';
import { CliError } from '../../base/process/exit.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Overview } from '../../report/admin/overview/model.ts';
import { withDeadline } from '../check/deadline.ts';

/** If a gateway has not answered after this long, the next one is probed too. */
export const NEXT_PROBE_AFTER_MS = 2_000;

/** A gateway that has not answered after this long is considered down. */
export const PROBE_MAX_MS = 10_000;

/** How many gateways one search probes. Each probe starts a kubectl process. */
export const PROBES_MAX = 20;

/**
 * Rejects with a CliError if the failure would affect every gateway, and with any other error if only this one is down.
 */
export type Probe = (pod: Pod, deadline: AbortSignal) => Promise<Overview>;

export interface RespondingGateway {
  readonly pod: Pod;
  readonly overview: Overview;
}

export interface Unresponsive {
  readonly pod: Pod;
  readonly why: string;
}

export interface SearchResult {
  readonly found: RespondingGateway | undefined;
  /** The gateways that answered, but were not suitable. */
  readonly unsuitable: readonly RespondingGateway[];
  /**
   * The gateways that failed or had not answered when the search ended. If `found` is set, this lists only the gateways
   * that come before it in the order of preference.
   */
  readonly unresponsive: readonly Unresponsive[];
}

export function searchGateways(
  pods: readonly Pod[],
  probe: Probe,
  isSuitable: (overview: Overview) => boolean,
  clock: Clock,
): Promise<SearchResult> {
  const waiting = pods.slice(0, PROBES_MAX);
  const unsuitable: RespondingGateway[] = [];
  const unanswered = new Map<Pod, string>();
  const search = new AbortController();
  let running = 0;
  let cancelTimer = (): void => {};

  return new Promise<SearchResult>((resolve, reject) => {
    const finish = (found: RespondingGateway | undefined) => {
      const unresponsive = [...unanswered]
        .filter(([pod]) => found === undefined || pods.indexOf(pod) < pods.indexOf(found.pod))
        .map(([pod, why]) => ({ pod, why }));
      resolve({ found, unsuitable, unresponsive });
    };
    const probeOne = async (pod: Pod) => {
      running++;
      unanswered.set(pod, `no response within ${NEXT_PROBE_AFTER_MS / 1_000} s`);
      try {
        const overview = await withDeadline(clock, PROBE_MAX_MS, (deadline) => probe(pod, deadline), search.signal);
        unanswered.delete(pod);
        if (isSuitable(overview)) return finish({ pod, overview });
        unsuitable.push({ pod, overview });
      } catch (error) {
        if (error instanceof CliError) return reject(error);
        unanswered.set(pod, (error as Error).message);
      }
      running--;
      probeNext();
    };
    const probeNext = () => {
      cancelTimer();
      if (search.signal.aborted) return;
      const pod = waiting.shift();
      if (pod !== undefined) {
        cancelTimer = clock.after(NEXT_PROBE_AFTER_MS, probeNext);
        void probeOne(pod);
      } else if (running === 0) finish(undefined);
    };
    probeNext();
  }).finally(() => {
    cancelTimer();
    search.abort(new Error('the search is over'));
  });
}
