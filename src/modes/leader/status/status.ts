/** The schema of a GossipRing's `status`, which only the leader writes. The CRD's schema is generated from it. */
import { createHash } from 'node:crypto';
import * as z from 'zod';
import { isRecord } from '../../../base/process/json.ts';
import { type FleetStep, STEP_KINDS } from '../../../control/adoption/manual-step.ts';
import {
  answerSchema,
  findingSchema,
  labelHandoverSchema,
  pastMergeSchema,
  signalSchema,
  verdictSchema,
} from '../../../control/api/summaries.ts';
import { STAGES } from '../../../core/policy/stage.ts';

const stage = z.enum(STAGES);
const count = z.int().min(0);

const condition = z.object({
  type: z.string(),
  status: z.enum(['True', 'False', 'Unknown']),
  reason: z.string(),
  message: z.string(),
  observedGeneration: count,
  lastTransitionTime: z.string(),
});
export type Condition = z.output<typeof condition>;

export const objectionsSchema = z
  .array(z.object({ key: z.string(), cuts: z.boolean() }))
  .optional()
  .describe(
    'Details of each problem that `against` lists. `key` identifies the problem. `cuts` is true if advancing would cut off a member.',
  );

export const fleetStepSchema = z.object({ stage, atMs: count });

export const manualStepSchema = z.object({
  kind: z
    .enum(STEP_KINDS)
    .describe(
      'The effect of the command. `down` means that it lowered the stage, and stops the ring from advancing. `up` means that it cancelled an earlier `down` command. `ended` means that it no longer applies.',
    ),
  stage,
  sequence: count.describe(
    'The sequence number of this --fleet command. Later commands have higher numbers. It is 0 if the ring has had no command with a sequence number.',
  ),
  atMs: count.describe('When the command was run, in milliseconds since the epoch.'),
});

export type GatewayCondition = 'Running' | 'Missing' | 'Unschedulable' | 'NotReady' | 'Unresponsive';

const waitingPodSchema = z.object({
  pod: z.string(),
  node: z.string(),
  gateway: z
    .string()
    .describe("The state of the node's gateway: Running, Missing, Unschedulable, NotReady or Unresponsive."),
  stuck: z
    .string()
    .optional()
    .describe(
      "Set if the init container cannot run. The value is WrongArchitecture, or the kubelet's reason, such as ImagePullBackOff.",
    ),
});
export type WaitingPod = z.output<typeof waitingPodSchema>;

export const statusSchema = z.object({
  observedGeneration: count,
  installation: z
    .string()
    .describe("The UID of the gateways' Lease. Gateways ignore stage changes from another installation."),
  confirmedAt: z
    .string()
    .optional()
    .describe(
      'When this status was last confirmed. The leader renews it every 5 minutes, so an older status is stale. The verdicts Off and Uninstalled are not renewed.',
    ),
  conditions: z.array(condition).describe('Ready, Isolated, Reconciling and Stalled.'),
  ring: z
    .string()
    .optional()
    .describe("The ring's name, with special characters escaped. Absent if this object matches no ring."),
  namespaces: z
    .array(z.string())
    .optional()
    .describe(
      "The namespaces where the ring's members run, or last ran. GossipRings and Pending pods in other namespaces are ignored.",
    ),
  handovers: count.optional().describe('How many times the ring has moved to a GossipRing in another namespace.'),
  settings: z.record(z.string(), z.unknown()).optional().describe('The last accepted spec, which the gateways apply.'),
  label: z
    .string()
    .optional()
    .describe(
      "The fences normally use the ring's name as the cluster label. If they use a label that the apps set instead, this field holds that label.",
    ),
  secondLabel: z
    .string()
    .optional()
    .describe('While the cluster label changes: the next or previous label, which the fences also accept.'),
  isLabelShared: z
    .boolean()
    .optional()
    .describe(
      'True if another ring has the same cluster label. The fences then do not allow a peer just because it sends the label.',
    ),
  needsListing: z
    .boolean()
    .optional()
    .describe(
      "If true, the fences allow labelled gossip only from the ring's pods and the addresses in admit. This applies only while the gateways' pod list is up to date.",
    ),
  outsideMembers: z
    .array(z.string())
    .optional()
    .describe(
      'Addresses of members that are not on the allowlist. While the ring has such members, the fences allow any address that sends the cluster label.',
    ),
  appLabels: z.array(z.string()).optional().describe("The cluster labels that the ring's apps set."),
  labelProblem: z
    .string()
    .optional()
    .describe('Set if another ring uses the same cluster label as this ring or its apps.'),
  labelHandover: labelHandoverSchema
    .optional()
    .describe("Whether the ring still needs its fences, or its apps' own cluster label protects it."),
  app: z.string().optional().describe("The most common app name among the ring's pods."),
  release: z
    .string()
    .optional()
    .describe('The Helm release of the gateways. Gateways of other releases ignore status.namings.'),
  namings: z
    .record(z.string(), z.string())
    .optional()
    .describe(
      'For each app, how its ring was named. `release`: by the template in gateway.cluster. `app`: as APP.RELEASE.NAMESPACE. `table`: by the built-in list of known apps. `selector`: by the template, for pods that gateway.selector matches. The value does not change while the app has pods.',
    ),
  members: count.optional().describe('The number of pods in the ring.'),
  fenced: count.optional().describe('The number of pods that have a fence on a reachable gateway.'),
  podDigests: z
    .array(z.string())
    .optional()
    .describe('Identifies the running pods that this status describes, with a digest of their UIDs per namespace.'),
  idle: count.optional().describe('The number of fenced pods that have never opened their gossip port.'),
  startUnfenced: count
    .optional()
    .describe(
      'The number of pods that would start before their fence after a reboot, because they lack the init container ringfence-await.',
    ),
  startUnfencedPods: z.array(z.string()).optional().describe('The names of up to 20 of those pods.'),
  newPodsProblem: z
    .string()
    .optional()
    .describe("Set if the ring's new pods would not wait for their fences. It gives the cause, the cost and the fix."),
  waitingPods: z
    .array(waitingPodSchema)
    .optional()
    .describe('Up to 20 pods whose apps have not started for 20 s, because of the init container ringfence-await.'),
  foreign: count.optional().describe('The number of live members from other rings.'),
  stage: stage.optional().describe('The lowest stage of any fence.'),
  stages: z
    .array(stage)
    .optional()
    .describe('The stages of all fences whose app has gossiped. New fences start at one of them.'),
  otherStage: stage.optional().describe("The highest stage of the ring's sidecars and hosts, if it has any."),
  goal: stage.optional().describe('The target stage.'),
  goalSource: z
    .string()
    .optional()
    .describe(
      'The source of the target stage: operator (a manual stage change), spec, pod annotation, namespace annotation, gateway.rings or gateway.stage.',
    ),
  configured: z
    .object({ stage: z.enum([...STAGES, 'auto']), source: z.string() })
    .optional()
    .describe(
      'The configured stage and its source. It is the target stage unless a manual stage change or a pod annotation overrides it.',
    ),
  verdict: z.string().optional().describe('A copy of the reason field of the Isolated condition.'),
  findings: verdictSchema
    .optional()
    .describe("The summary of the ring's health that the web UI and `ringfence status` show."),
  signals: z
    .array(signalSchema.extend({ lastTransitionTime: z.string().optional() }))
    .optional()
    .describe(
      'The measurements that decide whether the ring is healthy. The state of each is good, bad, unknown or not_measured.',
    ),
  allFindings: z
    .array(findingSchema)
    .optional()
    .describe('The findings of all nodes with their codes, most severe first. Notes that need no action are omitted.'),
  merges: z.array(pastMergeSchema).optional().describe('The merges with other rings in the last 24 hours.'),
  knocks: answerSchema.optional().describe('A summary of rejected senders in the last hour, from one of the nodes.'),
  silentNodes: z
    .array(z.string())
    .optional()
    .describe('Nodes with an unresponsive gateway. Only nodes that run pods of this ring are listed.'),
  gatewayProblems: z
    .array(z.string())
    .optional()
    .describe(
      'Problems with the gateways: a gateway pod is Pending for lack of capacity, or the gateways rejected a Helm value.',
    ),
  next: z
    .object({
      stage,
      readiness: z.enum(['safe', 'unsafe', 'unknown']),
      against: z.array(z.string()),
      objections: objectionsSchema,
      againstTotal: count,
    })
    .optional()
    .describe('The next stage, and what blocks it.'),
  step: z
    .object({
      from: stage,
      to: stage,
      closesGap: z
        .boolean()
        .optional()
        .describe('Fences are two or more stages apart, and this change closes the gap.'),
    })
    .optional()
    .describe('The stage change in progress. It is kept until every fence has applied it.'),
  manualStep: manualStepSchema
    .optional()
    .describe('The last ringfence stage --fleet command. Gateways that missed it read it here.'),
  fleetStep: fleetStepSchema
    .optional()
    .describe(
      'A copy of manualStep for gateways of earlier releases. Set only if the last --fleet command lowered the stage.',
    ),
  rollback: z
    .object({ isActive: z.boolean(), manualStep: manualStepSchema.optional() })
    .optional()
    .describe(
      "Set if Ringfence 0.4.0 would reject the ring's encrypted gossip or relabelled pods. While it is active, it holds the last command, and status.manualStep only tells gateways of 0.4.0 to turn off filtering.",
    ),
  raisedTo: stage
    .optional()
    .describe('The stage that all fences were manually advanced to, if it is above the configured stage.'),
  wentBack: z
    .object({ members: z.string(), isUnderWay: z.boolean().optional() })
    .optional()
    .describe('Deprecated: no longer set, because Ringfence never lowers a stage by itself.'),
  heldAt: stage
    .optional()
    .describe('The stage that the ring was manually lowered to. The ring must be advanced manually.'),
});
export type RingStatus = z.output<typeof statusSchema>;

/**
 * The fields that describe a `--fleet` command in a GossipRing's status or in a gateway's report. `fleetStep` repeats a
 * command that lowers the stage. Keep writing it: 0.4.0 reads it to decide whether the ring is still lowered.
 */
export type FleetStepFields = Pick<RingStatus, 'manualStep' | 'fleetStep'>;

/** Converts a command into the fields that a status or a report carries. */
export function toFleetStepFields(step: FleetStep | undefined): FleetStepFields {
  return { manualStep: step, fleetStep: step?.kind === 'down' ? { stage: step.stage, atMs: step.atMs } : undefined };
}

/** Parses a status. Undefined if no leader has written one yet. */
export function readStatus(status: unknown): RingStatus | undefined {
  const stored = statusSchema.safeParse(status).data;
  if (!stored?.rollback?.isActive) return stored;
  // See rollback.ts.
  return { ...stored, ...toFleetStepFields(stored.rollback.manualStep), rollback: { isActive: true } };
}

/** The maximum length of a message. Every gateway watches every GossipRing, so GossipRings must stay small. */
const MESSAGE_MAX_CHARS = 1_000;

export function truncateMessage(text: string): string {
  return text.length > MESSAGE_MAX_CHARS ? `${text.slice(0, MESSAGE_MAX_CHARS - 3)}...` : text;
}

/** Returns a digest for comparing values. It ignores the order of keys, because the API server sorts them. */
export function digestOf(value: unknown): string {
  const sorted = (_key: string, part: unknown) =>
    isRecord(part) ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1))) : part;
  return createHash('sha256')
    .update(JSON.stringify(value ?? {}, sorted))
    .digest('base64url')
    .slice(0, 22);
}
