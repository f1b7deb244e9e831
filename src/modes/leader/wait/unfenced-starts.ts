/** Predicts which of a ring's apps would start before their fences, after a reboot or on a new node. Pure. */

import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { nameList } from '../../../report/findings/words.ts';
import type { PlannedMember } from '../../gateway/gateway.ts';
import { hasOptedOut } from '../../gateway/plan.ts';
import { type WaitObstacle, waitObstacleOf } from '../../gateway/wait/may-wait.ts';
import { escapedPodName } from './waiting-pods.ts';
import type { WebhookStatus } from './webhook-probe.ts';

export interface UnfencedStarts {
  /** The escaped names of the members that lack the init container. */
  readonly pods: readonly string[];
  /** Sentences that say how to give them the init container. */
  readonly fix: string;
  /** Set if no new pod of the ring would wait either. The sentences give the cause, the cost and the fix. */
  readonly newPodsProblem: string | undefined;
}

const COST =
  'Above observe, an app that starts on a new or rebooted node before its gateway is cut off until the gateway runs. Its pod can be Ready meanwhile, so requests to it fail, and it can merge with another ring.';

const RESTART =
  'Restart them once, so that the webhook adds the init container. If that does not help, see docs/design/joins.md.';

/** `members` excludes the siblings that do not gossip. `webhook` is undefined while its state is unknown. */
export function predictUnfencedStarts(
  members: readonly PlannedMember[],
  webhook: WebhookStatus | undefined,
): UnfencedStarts {
  const fenced = members.filter((one) => !hasOptedOut(one) && !one.pod.hostNetwork).map(({ pod }) => pod);
  const lacking = fenced.filter(({ awaitsFence }) => !awaitsFence);
  const pullSecrets = webhook?.pullSecrets ?? [];
  const obstacleOf = (pod: Pod): WaitObstacle | undefined => waitObstacleOf(pod, pullSecrets);
  const obstacles = [...new Set(lacking.map(obstacleOf))];
  const fixes = obstacles.map((one) => (one === undefined ? RESTART : obstacleText(one, pullSecrets)));
  const isAnyEligible = fenced.some((pod) => pod.awaitsFence || obstacleOf(pod) === undefined);
  const cause = (webhook && webhookProblem(webhook)) ?? (isAnyEligible ? undefined : fixes.join(' '));
  return {
    pods: lacking.map(escapedPodName).sort(),
    fix: fixes.sort().join(' '),
    newPodsProblem:
      cause === undefined || fenced.length === 0
        ? undefined
        : `New pods do not wait for their fences. ${COST} ${cause}`,
  };
}

function webhookProblem({ state }: WebhookStatus): string | undefined {
  switch (state) {
    case 'off':
      return 'To fix this, set the chart value webhook.awaitGateway=auto, and then restart the members. If it is already set, find out why the webhook has no pods.';
    case 'down':
      return "No pod of the webhook is running. To fix this, check the webhook's Deployment in the gateways' namespace.";
    case 'unreachable':
      return "The API server cannot call the webhook. To fix this, open the webhook's port (webhook.port) in your firewall, or set networkPolicy.defaultDeny. The leader's log has the error.";
    case 'on':
      return undefined;
  }
}

function obstacleText(obstacle: WaitObstacle, pullSecrets: readonly string[]): string {
  switch (obstacle) {
    case 'namespace':
      return 'The webhook skips pods in kube-system: move the app to another namespace.';
    case 'platform':
      return 'The webhook skips pods on Windows, on Fargate and on virtual nodes, which have no gateways: move the app to ordinary Linux nodes.';
    case 'memory':
      return 'The webhook skips pods with a memory limit below 100 MB: raise the limit.';
    case 'pull_secrets':
      return `The webhook skips pods that may be unable to pull Ringfence's image: give them the imagePullSecrets of the chart (${nameList(pullSecrets)}).`;
  }
}
