/**
 * Decides when a gateway is ready. A DaemonSet update stops a node's old gateway as soon as the new one is ready. So
 * the new gateway reports ready only when no pod would lose its fence if the old gateway stopped.
 *
 * A new gateway waits for:
 * - The list of pods.
 * - The first few attempts to fence each pod, however long they take on a busy node.
 * - A fence for every pod, for up to 15 s.
 * - A fence for each pod that the old gateway protects, without a time limit. An unresponsive old gateway is assumed to
 *   protect every pod. To proceed anyway, delete the old gateway's pod.
 * - The API server, unless the old gateway reports that it cannot reach it either.
 * - Usable keys, certificates and `netnsDir`. The new gateway waits for these only if an old gateway is running, or if
 *   the new gateway cannot fence any pod.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import type { ApiServerState } from '../../../control/telemetry/gateway-state.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { sampleFence } from '../../../inputs/config/gateway.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import { resolveFence } from '../../../inputs/config/resolve.ts';
import { findUnusableFiles } from '../../../inputs/config/secrets/unusable-files.ts';
import type { LocalPod } from '../guard/pod-reconciler.ts';
import { qualifiedName } from '../members/survey.ts';
import type { PreviousGateway } from './predecessors.ts';

/**
 * How long the gateway delays readiness while it waits for all pods to be fenced. The time starts at the first
 * readiness probe after the API server has listed the pods. Because of this wait, the fences are running when `helm
 * install --wait` returns.
 */
export const INITIAL_FENCE_WAIT_MS = 15_000;

export interface ReadinessOptions {
  readonly clock: Clock;
  readonly log: Pick<Log, 'warn'>;
  readonly settings: GatewayFile;
  /** Set to the reason if this gateway is unlikely to find the network namespace of any pod. */
  readonly namespacesProblem: string | undefined;
  apiServer(): ApiServerState;
  /** False while the gateway uses cached pods, or cannot watch the API server. */
  isClusterCurrent(): boolean;
  pods(): readonly LocalPod[];
  /** Queries the node's other gateways. Never rejects. */
  predecessors(): Promise<readonly PreviousGateway[]>;
}

/**
 * Returns the readiness probe. It resolves with one line for each reason why the gateway is not ready. Concurrent
 * probes share one result.
 */
export function createReadinessProbe(options: ReadinessOptions): () => Promise<readonly string[]> {
  const { clock, log } = options;
  let pendingProbe: Promise<readonly string[]> | undefined;
  let listedMs: number | undefined;
  let logged: string | undefined;

  const probe = async (): Promise<readonly string[]> => {
    const { isKnown, problem } = options.apiServer();
    if (!isKnown) return [`the API server has not listed the pods yet${problem === undefined ? '' : `: ${problem}`}`];
    listedMs ??= clock.now();
    const isInitialWait = clock.now() - listedMs < INITIAL_FENCE_WAIT_MS;
    const waiting = options.pods().filter((one) => isWaiting(one) && (isInitialWait || one.isOpening));
    if (waiting.length > 0) return waiting.map(({ pod, why }) => oneLine(`${qualifiedName(pod)} ${why}`));
    const reasons = (await findTakeoverBlockers(options)).map((reason) => oneLine(reason));
    if (reasons[0] !== undefined && reasons[0] !== logged) log.warn({}, `this gateway is not ready: ${reasons[0]}`);
    [logged] = reasons;
    return reasons;
  };

  return async () => {
    pendingProbe ??= probe();
    const reasons = await pendingProbe;
    // Once a gateway is ready, it stays ready. The reason is that during an update, Kubernetes immediately deletes an
    // old gateway that is not ready, even if the new gateway is not ready either.
    if (reasons.length > 0) pendingProbe = undefined;
    return reasons;
  };
}

async function findTakeoverBlockers({
  settings,
  namespacesProblem,
  apiServer,
  isClusterCurrent,
  pods,
  predecessors,
}: ReadinessOptions): Promise<readonly string[]> {
  const fileProblems = await findFileProblems(settings);
  const hasFences = pods().some(({ why }) => why === undefined);
  const ownProblems =
    hasFences || namespacesProblem === undefined ? fileProblems : [namespacesProblem, ...fileProblems];
  // Misconfigured pods count too. If a pod's settings have become invalid, the old gateway keeps the pod's fence, but a
  // new gateway does not open one. The pod would therefore lose its fence when the old gateway stops.
  const unfenced = pods().filter(
    (one) => isWaiting(one) || (one.why !== undefined && one.plan.skipped?.isMisconfigured),
  );
  const lacksApiServer = !isClusterCurrent();
  if (ownProblems.length === 0 && unfenced.length === 0 && !lacksApiServer) return [];
  const others = await predecessors();
  const outages = lacksApiServer ? others.flatMap((other) => whyKeptForApiServer(other, apiServer())) : [];
  const losses = unfenced.flatMap(({ pod, why }) =>
    others.flatMap(({ name, fencedPods }) => {
      if (typeof fencedPods === 'string')
        return `${name} may be protecting ${qualifiedName(pod)} (${fencedPods}), but this gateway has no fence for that pod: ${why}`;
      return fencedPods.has(qualifiedName(pod))
        ? `${name} protects ${qualifiedName(pod)}, but this gateway has no fence for it: ${why}`
        : [];
    }),
  );
  // Unusable keys, certificates or `netnsDir` would also affect pods that are scheduled to this node later. These
  // problems block readiness in two cases. In the first, the node has another gateway, which keeps running while this
  // one is not ready. In the second, some pods need a fence and this gateway has fenced no pod at all.
  const doProblemsBlock = others.length > 0 || (!hasFences && unfenced.length > 0);
  return [...outages, ...(doProblemsBlock ? ownProblems : []), ...losses];
}

/** A gateway without the API server cannot fence new pods, so it must not replace one that can. */
function whyKeptForApiServer({ name, hasApiServer }: PreviousGateway, { problem }: ApiServerState): readonly string[] {
  if (hasApiServer === false) return [];
  const other = hasApiServer ? `${name} can` : `${name} does not say whether it can`;
  return [`this gateway cannot reach the API server, and ${other}${problem === undefined ? '' : `: ${problem}`}`];
}

function isWaiting({ why, plan, isPortTaken }: LocalPod): boolean {
  return why !== undefined && plan.fences.length > 0 && !isPortTaken;
}

/** Returns an error for each unusable key or certificate of any ring, whether or not a local pod currently needs it. */
async function findFileProblems(settings: GatewayFile): Promise<readonly string[]> {
  const samples = [[], ...settings.rings.map((entry) => [entry])].map((rings) =>
    resolveFence(sampleFence(settings, rings)),
  );
  const errors = (await Promise.all(samples.map(findUnusableFiles))).flat();
  return [...new Set(errors.map(({ setting, message }) => `${setting}: ${message}`))];
}
