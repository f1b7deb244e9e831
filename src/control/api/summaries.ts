/**
 * The parts of the admin API's responses that gateways also exchange, or store in a GossipRing. Their descriptions
 * appear in the CRD.
 */
import * as z from 'zod';
import {
  boolean,
  essentialString,
  type Infer,
  nullableString,
  nullableTime,
  optionalString,
  string,
  strings,
} from './fields.ts';

const count = z.int().min(0);

/** The answer to one of the user's main questions, such as whether the ring is healthy. */
export const answerSchema = z.object({
  kind: string,
  /** A heading without a full stop, such as "Gossip in tempo.prod is healthy and protected". */
  head: essentialString,
  /** The sentences to display below `head`, such as "No unexpected senders in the last hour." May be empty. */
  text: string,
  /** A few words, for a row in a list of rings. */
  short: string,
});
export type WordedAnswer = Infer<typeof answerSchema>;

export const verdictSchema = answerSchema.extend({
  /** The code of the ring's worst finding. Omitted if the verdict combines several rings. */
  code: optionalString,
  health: optionalString.describe('`healthy`, `no_problem_seen`, `unknown` or `unhealthy`.'),
  protection: optionalString.describe('That of the weakest member: `full`, `unknown`, `partial` or `none`.'),
  seen: z
    .object({ members: count, of: count })
    .optional()
    .describe('How many members have a fence that has reported, and how many members there are.'),
  isRingfenceRuledOut: boolean
    .optional()
    .describe("True if the ring has a problem, and no fence has rejected or delayed its members' gossip."),
  lastMerge: optionalString.describe('When the ring was last seen merged, if that was in the last 24 hours.'),
});
export type ReportedVerdict = Infer<typeof verdictSchema>;

export const pastMergeSchema = z.object({
  ring: string.describe("The other ring's name or cluster label."),
  from: string.describe('When the merge was first seen.'),
  until: string.describe('When the merge was last seen.'),
});
export type PastMerge = Infer<typeof pastMergeSchema>;

/** docs/oncall/findings.md lists the codes. */
export const findingSchema = z.object({
  code: string,
  /** A `problem` needs action now, a `warning` should be checked, and a `note` needs no action. */
  level: z.enum(['problem', 'warning', 'note']),
  /** Whole sentences, escaped. */
  text: essentialString,
  /**
   * Distinguishes the finding from others with the same code. Set only if `text` contains figures that change.
   * Otherwise `text` itself identifies the finding.
   */
  subject: optionalString,
});
export type ReportedFinding = Infer<typeof findingSchema>;

/** docs/oncall/health.md describes the signals. A later Ringfence release may add names and states. */
export const signalSchema = z.object({
  /** `members`, `exchanges`, `stability`, `harm`, `coverage` or `freshness`. */
  name: essentialString,
  /** `good`, `bad`, `unknown` or `not_measured`. A signal that is not measured affects no verdict. */
  state: essentialString,
  /** What was seen and between whom, or why the signal is not measured. Omitted while the signal is good. */
  text: optionalString,
  /** The first of the peers involved. This and the next two fields are set while the signal is bad or unknown. */
  peers: strings.optional(),
  since: optionalString,
  /** The codes of the findings that explain the signal. */
  findings: strings.optional(),
});
export type ReportedSignal = Infer<typeof signalSchema>;

const labelChangeSchema = z.object({ label: string, text: string, helmFlag: optionalString });
export type LabelChange = Infer<typeof labelChangeSchema>;

/** Whether the ring still needs its fences, or its apps' own cluster label protects it. */
export const labelHandoverSchema = z.object({
  state: string.describe(
    '`available`: you can set the label. `in_progress`: some members have it. `removable`: the ring no longer needs its fences. `idle_pods`: only idle pods are unchecked. `needed`: keep the fences. `unsupported`: the app cannot set a label.',
  ),
  isHandedOver: boolean.optional().describe('Whether the state is `removable` or `idle_pods`, for `kubectl wait`.'),
  summary: string,
  reasons: strings.describe('What still needs the fences.'),
  sharedWith: strings.optional().describe("Other rings and addresses that the apps' cluster label does not keep out."),
  done: count.describe('The number of members that set and verify the cluster label.'),
  total: count.describe('The number of members, excluding idle pods.'),
  change: labelChangeSchema
    .optional()
    .describe("How to set the label in the apps. helmFlag is an argument for helm upgrade of the app's chart."),
});
export type LabelHandover = Infer<typeof labelHandoverSchema>;

export const apiServerSchema = z.object({
  /** Whether the gateway knows all pods, from the API server or from the pod file. */
  isKnown: boolean,
  lastAnswer: nullableTime,
  problem: nullableString,
});
export type ApiServerStatus = Infer<typeof apiServerSchema>;
