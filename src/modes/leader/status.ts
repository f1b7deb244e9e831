/** The schema of a GossipRing's `status`, which only the leader writes. The CRD's schema is generated from it. */
import { createHash } from 'node:crypto';
import * as z from 'zod';
import { STEP_KINDS } from '../../control/adoption/manual-step.ts';
import { STAGES } from '../../core/policy/stage.ts';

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

/** One answer in the web UI's overview. `kind` is any string, because a later release may add kinds. */
export const answerSchema = z.object({ kind: z.string(), head: z.string(), text: z.string(), short: z.string() });

export const verdictSchema = answerSchema.extend({ code: z.string().optional() });

export const findingSchema = z.object({
  code: z.string(),
  level: z.enum(['problem', 'warning', 'note']),
  text: z.string(),
  subject: z.string().optional(),
});

export const objectionsSchema = z
  .array(z.object({ key: z.string(), cuts: z.boolean() }))
  .optional()
  .describe('For each sentence of `against`: what identifies it, and whether the step would cut a member off.');

export const fleetStepSchema = z.object({ stage, atMs: count });

export const manualStepSchema = z.object({
  kind: z
    .enum(STEP_KINDS)
    .describe(
      'down: the ring does not advance. up: it withdrew earlier steps down. ended: the command no longer applies.',
    ),
  stage,
  sequence: count.describe("Counts the ring's --fleet commands, and orders them. 0: there was none with a counter."),
  atMs: count.describe('When the command was given, in milliseconds since the epoch.'),
});

export const statusSchema = z.object({
  observedGeneration: count,
  installation: z.string().describe("The UID of the gateways' Lease. Gateways follow no step of another installation."),
  conditions: z.array(condition).describe('Ready, Isolated, Reconciling and Stalled.'),
  ring: z.string().optional().describe("The ring's name, escaped. Absent where the object stands for no ring."),
  namespaces: z
    .array(z.string())
    .optional()
    .describe("Where the ring's members run, or last ran. Objects and Pending pods in other namespaces do not count."),
  handovers: count.optional().describe('How often the ring has moved to an object in another namespace.'),
  settings: z
    .record(z.string(), z.unknown())
    .optional()
    .describe('The last spec that was accepted. The gateways go by this.'),
  label: z
    .string()
    .optional()
    .describe("The label that the ring's apps set, where the fences go by it and not by the ring's name."),
  secondLabel: z
    .string()
    .optional()
    .describe('While the label changes: the coming or the former one, which the fences accept too.'),
  isLabelShared: z.boolean().optional().describe('Another ring has the label too, so it admits nobody by itself.'),
  needsListing: z
    .boolean()
    .optional()
    .describe(
      "The label admits only the ring's pods and what admit names, while the gateways' list of pods is current.",
    ),
  outsideMembers: z
    .array(z.string())
    .optional()
    .describe('Addresses of members that no rule names. Because of them the label admits everybody who shows it.'),
  appLabels: z.array(z.string()).optional().describe("The labels that the ring's apps set."),
  labelProblem: z
    .string()
    .optional()
    .describe("Set where the ring's label, or that of its apps, is another ring's too."),
  app: z.string().optional().describe('What most of the pods call their app.'),
  release: z.string().optional().describe('The Helm release of the gateways that go by `namings`.'),
  namings: z
    .record(z.string(), z.string())
    .optional()
    .describe(
      'How the ring got its name, for each of its apps: release, app, table or selector. They keep it while they have pods.',
    ),
  members: count.optional().describe('The pods of the ring.'),
  fenced: count.optional().describe('How many of them have a fence of a gateway that answers.'),
  idle: count.optional().describe('How many of the fenced pods have never opened their gossip port.'),
  startUnfenced: count
    .optional()
    .describe(
      'How many of them would start before their fence after a reboot, because webhook.awaitGateway has not changed them.',
    ),
  foreign: count.optional().describe('Members of other rings that are alive in this one.'),
  stage: stage.optional().describe('The lowest stage of any fence.'),
  stages: z
    .array(stage)
    .optional()
    .describe('Every stage at which there are fences whose app has gossiped. New fences start there.'),
  goal: stage.optional().describe('The stage that the ring should have.'),
  goalSource: z
    .string()
    .optional()
    .describe('Who says so: operator, spec, pod annotation, namespace annotation, gateway.rings or gateway.stage.'),
  configured: z
    .object({ stage: z.enum([...STAGES, 'auto']), source: z.string() })
    .optional()
    .describe(
      'The stage that is written for the ring, and where. It is the goal unless an operator or the annotation of a pod outranks it.',
    ),
  verdict: z.string().optional().describe('The reason of the condition Isolated.'),
  findings: verdictSchema.optional().describe('The verdict as the page and ringfence status word it.'),
  allFindings: z
    .array(findingSchema)
    .optional()
    .describe('The findings of all nodes with their codes, the worst first, without standing notes.'),
  knocks: answerSchema.optional().describe('Who was denied in the last hour, on one of the nodes.'),
  silentNodes: z.array(z.string()).optional().describe('Nodes with pods of the ring whose gateways do not answer.'),
  gatewayProblems: z
    .array(z.string())
    .optional()
    .describe('Nodes whose gateway waits for room, and values that the gateways refuse.'),
  next: z
    .object({
      stage,
      readiness: z.enum(['safe', 'unsafe', 'unknown']),
      against: z.array(z.string()),
      objections: objectionsSchema,
      againstTotal: count,
    })
    .optional()
    .describe('The next step up, and who stands against it.'),
  step: z
    .object({
      from: stage,
      to: stage,
      closesGap: z.boolean().optional().describe('Fences are two stages apart or more, and this step ends that.'),
    })
    .optional()
    .describe('The step that was decided. It stands until every fence has taken it.'),
  manualStep: manualStepSchema
    .optional()
    .describe('The last ringfence stage --fleet command. Gateways that missed it learn of it here.'),
  fleetStep: fleetStepSchema
    .optional()
    .describe('Repeats manualStep while that is a step down, for gateways of earlier releases.'),
  raisedTo: stage
    .optional()
    .describe(
      'Set while an operator has advanced fences above the configured stage: the stage that all of them were taken to.',
    ),
  wentBack: z
    .object({ members: z.string(), isUnderWay: z.boolean().optional() })
    .optional()
    .describe('auto took the ring back to accept for these members, which had no fence. It stays until enforce.'),
  heldAt: stage.optional().describe('An operator took the ring down to this stage. Only an operator advances it.'),
});
export type RingStatus = z.output<typeof statusSchema>;

/** Parses a status. Undefined if no leader has written one yet. */
export function readStatus(status: unknown): RingStatus | undefined {
  return statusSchema.safeParse(status).data;
}

/** The maximum length of a message. Every gateway watches every GossipRing, so they must stay small. */
const MESSAGE_MAX_CHARS = 1_000;

export function clipped(text: string): string {
  return text.length > MESSAGE_MAX_CHARS ? `${text.slice(0, MESSAGE_MAX_CHARS - 3)}...` : text;
}

/** Returns a digest for comparing values. It ignores the order of keys, because the API server sorts them. */
export function digestOf(value: unknown): string {
  const sorted = (_key: string, part: unknown) =>
    typeof part === 'object' && part !== null && !Array.isArray(part)
      ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1)))
      : part;
  return createHash('sha256')
    .update(JSON.stringify(value ?? {}, sorted))
    .digest('base64url')
    .slice(0, 22);
}
