/**
 * The overview is the data that the web UI and `ringfence watch` display. The server evaluates everything and writes
 * all texts, so that the two clients always agree.
 *
 * `GET /api/v1/overview` returns one Overview. `GET /api/v1/events` sends server-sent events, each with one line of
 * JSON:
 * - `time`: a ServerTime, sent first and then every 5 s. A stream that is silent for 15 s counts as lost.
 * - `overview`: a complete Overview, sent immediately and then after each change. It is sent at most once a second,
 *   and less often for large rings.
 *
 * If there are too many listeners, the server responds with 503, after which an EventSource does not retry.
 *
 * The overview of a quiet ring does not change, because its times are absolute and it does not count allowed frames.
 * Names and labels are escaped to printable ASCII, but they are untrusted and also appear inside sentences. Display
 * every string as text, never as markup.
 */

import * as z from 'zod';
import { STAGES } from '../../core/policy/stage.ts';
import {
  boolean,
  boundedList,
  essential,
  essentialString,
  type Infer,
  nullableStage,
  nullableString,
  number,
  optionalBoolean,
  optionalString,
  stage,
  string,
  strings,
  timestamp,
} from './fields.ts';
import { memberFactsSchema } from './handover-facts.ts';
import { observationSchema } from './observation.ts';
import { answerSchema, findingSchema, labelHandoverSchema, signalSchema, verdictSchema } from './summaries.ts';

/** ISO 8601, in UTC. */
export type Time = Infer<typeof timestamp>;

/** The last time that something happened. `lately` stands for any time in the last two minutes. Null means never. */
const lastTime = nullableString;
export type LastTime = Infer<typeof lastTime>;

/** The server's clock, from which clients compute how long ago a Time was. */
export const serverTimeSchema = z.object({ now: timestamp });
export type ServerTime = Infer<typeof serverTimeSchema>;

/** The first rows of a list, and how long the list is. */
export interface Bounded<Row> {
  readonly total: number;
  readonly rows: readonly Row[];
}

/**
 * Whether the ring is healthy:
 * - `own`: every alive member is confirmed to belong to this ring, and no expected member is missing. Every hash ring
 *   instance belongs to one of these members.
 * - `no_merge_seen`: no member looks foreign, but `own` is not confirmed yet, for example just after a start.
 * - `unsure`: a merge is suspected, a member has a different key, or the fence cannot detect merges.
 * - `split`: expected members are running outside the ring.
 * - `merged`: members or hash ring instances of another cluster are in the ring.
 * - `cut_off`: Ringfence is blocking a member from the ring. The ring may also be merged or split.
 */
const verdict = verdictSchema.extend({
  kind: z.enum(['own', 'no_merge_seen', 'unsure', 'split', 'merged', 'cut_off']),
});
export type Verdict = Infer<typeof verdict>;

/**
 * The foreign traffic of the last hour. `let_in` means that it was allowed: at `observe`, or without a cluster label
 * below `enforce`. With `none`, the texts say whether foreign traffic would have been seen.
 */
const foreignTrafficSchema = answerSchema.extend({ kind: z.enum(['none', 'rejected', 'let_in']) });
export type ForeignTraffic = Infer<typeof foreignTrafficSchema>;

/**
 * Whether it is safe to advance. `unknown` means that evidence is missing, which never counts as safe. `top` means that
 * there is no next stage.
 */
const adviceSchema = answerSchema.extend({ kind: z.enum(['safe', 'unsafe', 'unknown', 'top']) });
export type Advice = Infer<typeof adviceSchema>;

export const shownFindingSchema = findingSchema.extend({
  remedy: nullableString,
  /** Set if a gateway's finding concerns only one ring. */
  ring: optionalString,
  /** The names of this process's fences that the finding affects. Empty unless it is about individual fences. */
  fences: strings,
  /** Whether to show the finding in the list of findings. False if it appears elsewhere, such as in the verdict. */
  isListed: boolean,
});
export type ShownFinding = Infer<typeof shownFindingSchema>;

/** Worst first. */
const findings = z.array(shownFindingSchema).optional();

const belongs = z.enum(['own', 'foreign', 'unknown']);

/** The label on a sender's frames: this ring's, another one, or none. */
const SHOWN_LABELS = ['own', 'foreign', 'none'] as const;

const memberSchema = z.object({
  name: essentialString,
  address: string,
  port: number,
  zone: nullableString,
  state: z.enum(['alive', 'suspect', 'dead', 'left']),
  /** Whether the member's fence runs in this process. */
  local: boolean,
  /** The cluster label on the member's frames. Null if no frame from the member itself was seen. */
  labelState: z.enum(SHOWN_LABELS).nullable(),
  belongs,
  /** The reason for `belongs`, as a sentence: "It recently sent this ring's cluster label." */
  evidence: string,
  /** The label of a foreign member's cluster. */
  cluster: nullableString,
  /**
   * Whether the member is suspected of being foreign. It has a merge warning, is not on the allowlist, appears in
   * another cluster's gossip, or has another cluster's fence at its address. False once it is confirmed as foreign.
   */
  doubtful: boolean,
  /** Set if the member is running, but TCP connections to its gossip port fail. */
  unreachable: optionalBoolean,
  /**
   * Set if the member blocks the next stage: `cut` if advancing would cut it off, and `unknown` if that is not known. A
   * fence reports at most 200 such members.
   */
  inTheWay: z.enum(['cut', 'unknown']).nullable(),
  /**
   * The stage of the member's fence. `none` means that no fence responds at the member's address. `foreign` means that
   * the responding fence belongs to another cluster. If the last response is stale, the value is `unknown`.
   */
  fence: z.enum([...STAGES, 'none', 'foreign', 'unknown']),
  /** When the member's fence was last checked. */
  fenceHeard: lastTime.optional(),
  heard: lastTime,
});
export type MemberRow = Infer<typeof memberSchema>;

/** The foreign traffic of the last hour, from one sender or one cluster. */
const traffic = {
  /**
   * The sender's cluster label. For an unlabelled sender, this is the label or the name of the ring that its address
   * is known to belong to, or else null.
   */
  cluster: nullableString,
  rejected: number,
  /** The number of frames that were allowed, and that a higher stage would reject. */
  letIn: number,
  /** False if the counts are lower bounds. */
  isExact: optionalBoolean,
  last: timestamp,
};

/** A sender of foreign traffic that is not in the ring. */
const unknownPeerSchema = z.object({
  /** The sender's member name. Null if its frames did not contain one. */
  name: nullableString,
  address: essentialString,
  ...traffic,
});
export type UnknownPeer = Infer<typeof unknownPeerSchema>;

const outsideClusterSchema = z.object({
  /** How many senders used this label. */
  members: number,
  ...traffic,
});
export type OutsideCluster = Infer<typeof outsideClusterSchema>;

/** The frames of one address and cluster label that were rejected for one reason. */
const rejectionSchema = z.object({
  /** Unique within the ring, and stable as long as the row exists. */
  id: string,
  name: nullableString,
  address: essentialString,
  /** The label on the frame, or null if it had none. */
  label: nullableString,
  direction: z.enum(['inbound', 'outbound']),
  kind: z.enum(['packet', 'stream']),
  /** The reason code that metrics and logs also use, such as "label_foreign". */
  reason: string,
  /** What the reason means. */
  sentence: string,
  /** Further information about the peer, such as "not in DNS yet". */
  why: nullableString,
  /** A summary of the last frame's content. Empty if it was not decoded. */
  excerpt: string,
  /** Null if the frames were rejected. Otherwise they were allowed, and this is the stage that would reject them. */
  wouldRejectAt: nullableStage,
  /** The number of frames that this row has counted, from the time in `first` onwards. */
  count: number,
  /** False if `count` is a lower bound, because rejections were sampled during a flood. */
  isExact: optionalBoolean,
  first: timestamp,
  last: timestamp,
});
export type ShownRejection = Infer<typeof rejectionSchema>;

const peerSchema = z.object({
  address: essentialString,
  /** The name of the member at the address. Null if no member, or more than one, is known there. */
  name: nullableString,
  /**
   * Which cluster label was on the frames from this address. Null if no frame came from the address. `mixed` means that
   * several members share the address, so a label from it proves nothing about any one member.
   */
  labelState: z.enum([...SHOWN_LABELS, 'mixed']).nullable(),
  /** Whether the address is on the allowlist. Always true if no allowlist is configured. */
  admitted: boolean,
  heard: lastTime,
});
export type PeerRow = Infer<typeof peerSchema>;

const obstacleSchema = z.object({
  /** An ID that stays the same for as long as this obstacle blocks the next stage. */
  key: optionalString,
  /**
   * The name and address of the member that blocks the next stage. Both are null if the obstacle concerns the whole
   * ring, or if another node reported it.
   */
  name: nullableString,
  address: nullableString,
  /** True if advancing to the next stage would cut the member off. False if evidence is merely missing. */
  cuts: boolean,
  /** Set if the peer is or may be foreign, in which case blocking it may be what the user wants. */
  mayBeForeign: optionalBoolean,
  /**
   * The text to display after the member's name, such as "drops labelled pings". `ringfence stage` prints the same
   * text. It may contain a duration that changes over time.
   */
  text: essentialString,
});
export type Obstacle = Infer<typeof obstacleSchema>;

const nextStepSchema = z.object({
  to: stage,
  /** Everything that blocks advancing to the next stage. Members that would be cut off come first. */
  against: boundedList(obstacleSchema),
  /** Remarks that do not block advancing to the next stage. */
  notes: strings,
  /** Whether the fence advances to the next stage automatically once that is safe. */
  auto: boolean,
  /** How long to wait, such as "wait about 9 min". Set only if waiting is all that is needed before advancing. */
  wait: optionalString,
  /** The sentence to display above `command`, such as "Run this on every member:". */
  lead: string,
  /** The POSIX shell command that advances to the next stage, to run on the fence's host or in the fence's pod. */
  command: string,
  /**
   * Replaces `lead` and `command` in displays if the ring has a GossipRing, and no target stage yet. This command sets
   * the target stage, and runs wherever `kubectl` does.
   */
  viaGossipRing: z.object({ lead: string, command: string }).optional(),
  /**
   * The body of a `POST /api/v1/stage` request that does the same as `command`. The request needs the write token,
   * and the header `content-type: application/json`. `label` holds a ring's name, hex-encoded. With
   * it, the request applies to all of this process's fences in that ring. stage-change.ts declares the responses.
   */
  request: z.object({ stage, fence: optionalString, label: optionalString }),
});
export type NextStep = Infer<typeof nextStepSchema>;

const rungSchema = z.object({
  stage,
  /** What the stage does, as a sentence. */
  does: string,
  /** How many of the ring's fences are known to be at this stage, including those of this process. */
  fences: number,
});
export type Rung = Infer<typeof rungSchema>;

const remedyStepSchema = z.object({
  text: string,
  /** A command, or lines of configuration, to copy. */
  code: nullableString,
});
export type RemedyStep = Infer<typeof remedyStepSchema>;

/** What to do about a merge, with a heading such as "Separate the rings". */
const remedySchema = z.object({ head: string, text: string, steps: z.array(remedyStepSchema) });
export type MergeRemedy = Infer<typeof remedySchema>;

const ladderSchema = z.object({
  /** The lowest stage among this process's fences in the ring. */
  stage,
  since: timestamp,
  advice: adviceSchema,
  /** All four stages, lowest first. */
  rungs: z.array(rungSchema),
  /** The step to the next stage. Null if the fence cannot advance further. */
  next: nextStepSchema.nullable(),
  /** The steps of a merge's repair that remain after the foreign members have left. */
  repair: remedySchema.optional(),
});
export type Ladder = Infer<typeof ladderSchema>;

const arrivalSchema = z.object({
  cluster: string,
  members: boundedList(z.object({ name: string, address: string })),
  at: timestamp,
  /**
   * How the members arrived, such as "Introduced by a push/pull from 10.0.0.9:7946 (inbound connection, native
   * transport)."
   */
  text: string,
});
export type Arrival = Infer<typeof arrivalSchema>;

const mergeSchema = z.object({
  /** False if the merge is only suspected. */
  certain: boolean,
  /** A heading such as "3 foreign members joined from tempo.staging". */
  head: string,
  /** The foreign members, grouped by the peer that introduced them, earliest first. */
  arrivals: boundedList(arrivalSchema),
  /** Merge warnings, a sentence each. */
  warnings: boundedList(string),
  remedy: remedySchema,
});
export type Merge = Infer<typeof mergeSchema>;

/** What a process tells `status --fleet` that runs elsewhere. */
const briefFactsSchema = z.object({
  members: z.array(memberFactsSchema),
  /** Whether the fences adopt their apps' cluster label at `observe`. */
  adoptsLabel: boolean,
});
export type BriefHandoverFacts = Infer<typeof briefFactsSchema>;

const processFactsSchema = briefFactsSchema.extend({
  /** The members and listed pods that have no fence in this process. Alive members have an escaped name. */
  others: z.array(z.object({ name: optionalString, address: string })),
});
export type ProcessFacts = Infer<typeof processFactsSchema>;

/** The fields that every description of a ring has. */
const ringHealth = {
  /** The ring's unique, stable ID, as passed to `--ring`. */
  id: essentialString,
  verdict,
  /** At a gateway, the signals cover all nodes. */
  signals: z.array(signalSchema).optional(),
};

/** Set at a gateway, while the leader reports it. */
const labelHandover = labelHandoverSchema.optional();

const ringSchema = z.object({
  ...ringHealth,
  /** The names of this process's fences in the ring. */
  fences: strings,
  /** The ring's cluster label, truncated if it is long. */
  cluster: string,
  knocks: foreignTrafficSchema,
  ladder: ladderSchema,
  /**
   * The merge and how to fix it. Set only if the ring contains, or may contain, members or hash ring instances of
   * another cluster.
   */
  merge: mergeSchema.nullable(),
  /** The number of alive or suspect members, including those that do not fit in `members`. */
  living: z.object({ own: number, foreign: number, unknown: number, total: number }),
  /**
   * Alive members come first, starting with those that are foreign, possibly foreign, or blocking the next stage. Ties
   * are sorted by name.
   */
  members: boundedList(memberSchema),
  /** The senders of foreign traffic in the last hour that are not alive members, sorted by label and address. */
  outsiders: boundedList(unknownPeerSchema),
  /** The senders in `outsiders`, grouped by cluster label. The group with the most traffic comes first. */
  outsideClusters: boundedList(outsideClusterSchema),
  /** The recent rejections, newest first. */
  rejections: boundedList(rejectionSchema),
  /** The addresses that the fence remembers. Those with a foreign label come first, and ties are sorted by address. */
  peers: boundedList(peerSchema),
  /** At a gateway, the findings include those of other nodes. */
  findings,
  /**
   * The texts of the findings that have `isListed` set. Those at level `problem` are in `problems`, and the rest are in
   * `notes`.
   */
  problems: strings,
  notes: strings,
  /** Details of the fence itself: its app, mode, allowlist and quarantine setting. */
  facts: z.array(z.object({ name: string, value: string })),
  /** When the first of this process's fences in the ring began to observe its gossip. */
  since: timestamp,
  labelHandover,
  /** Internal. Set outside gateways, where `ringfence status` derives `labelHandover` from these facts. */
  handoverFacts: processFactsSchema.optional(),
  /** Internal. `status --fleet` combines it with those of the ring's other processes. */
  observation: observationSchema.optional(),
});
export type RingOverview = Infer<typeof ringSchema>;

const clusterRowSchema = z.object({
  ...ringHealth,
  app: string,
  /** The number of the ring's pods, of those with a fence, and of the foreign members that are alive in the ring. */
  members: number,
  fenced: number,
  foreign: number,
  /** The lowest stage on any node. */
  stage: nullableStage,
  /** The target stage and its source, such as `enforce (spec)`. */
  goal: nullableString.optional(),
  /** A sentence on why the ring is not at its target stage, or why its spec was rejected. */
  progress: nullableString,
  /**
   * Set if this node's fences have changed their stage and the leader has not reported it yet. `stage` then applies
   * only to this node.
   */
  isOutdated: optionalBoolean,
  labelHandover,
});
export type ClusterRow = Infer<typeof clusterRowSchema>;

/** The rings of all nodes, the worst first. */
const clusterSchema = z.object({
  /** The leader's pod. Null if there is no leader, in which case `note` explains why. */
  leader: nullableString,
  note: nullableString,
  rings: boundedList(clusterRowSchema),
});
export type ClusterOverview = Infer<typeof clusterSchema>;

export const podSchema = z.object({
  /** `namespace/name`. */
  name: essentialString,
  /** `waiting` means that the pod is waiting for its fence, and `alone` that the gateway skips it. */
  state: z.enum(['fenced', 'waiting', 'alone']),
  rings: strings,
  /** Why the pod has no fence. The text is worded to be displayed after the pod's name. */
  why: nullableString,
  problems: strings,
  /** Set if the pod has a fence but its app does not gossip. The text lists the ports that nothing listens on. */
  idle: optionalString,
});
export type PodRow = Infer<typeof podSchema>;

const gatewaySchema = z.object({
  node: string,
  /** The number of pods in each state, among the pods on this node that the gateway selects. */
  counts: z.object({ fenced: number, waiting: number, alone: number }),
  /** Pods without a fence or with a problem come first. Ties are sorted by name. */
  pods: boundedList(podSchema),
  /** The findings about the gateway as a whole. `problems` has the texts of those at level `problem`. */
  findings,
  problems: strings,
  cluster: clusterSchema.optional(),
});
export type GatewayOverview = Infer<typeof gatewaySchema>;

/** The periods in the last hour during which fences were down, frozen or starved of CPU. */
const downtimeSchema = z.object({
  /** Whether the downtime was long enough to need attention. Shorter downtime is shown for only a few minutes. */
  isLong: boolean,
  /** A heading that gives the length of the downtime. It has no full stop. */
  head: string,
  /** What the kernel fallback did in the meantime, and how to find the cause. */
  text: string,
  /** When the last downtime ended. */
  until: timestamp,
});
export type DowntimeOverview = Infer<typeof downtimeSchema>;

/** What the demo has done so far. */
const storySchema = z.object({
  title: string,
  /** The demo's events, oldest first. */
  steps: z.array(z.object({ at: timestamp, text: string, command: optionalString })),
  ended: boolean,
  /** The command that repairs a merge, by ring ID. The demo has no configuration file to edit. */
  repairs: z.record(string, string).optional(),
  /** What to type instead of `ringfence`, which is not on the PATH in a checkout. */
  program: optionalString,
});
export type Story = Infer<typeof storySchema>;

export const overviewSchema = z.object({
  version: string,
  /** Identifies the process, such as "tempo.prod, fence of ingester-2", "3 fences" or "gateway on node-7". */
  title: string,
  /**
   * The combined verdict of all rings. At a gateway, it includes the rings on other nodes. With one ring, it is that
   * ring's verdict.
   */
  verdict: essential(verdict),
  /** One entry per ring, sorted by name, however many fences this process has in each. A gateway may have none. */
  rings: essential(z.array(ringSchema)),
  /** The ID of the ring that most needs attention, or null if there are no rings. */
  worst: nullableString,
  /** The state of the gateway and its pods. Null unless this is `ringfence gateway`. */
  gateway: gatewaySchema.nullable(),
  /** The recent downtime of this process's fences. Null if there was none. */
  away: downtimeSchema.nullable().optional(),
  /** Whether admin.writeToken is set. If it is not set, the server refuses every token. */
  takesToken: boolean,
  /** The demo's progress. Set only by the demo, which passes `story` to startAdmin. */
  story: storySchema.optional(),
});
export type Overview = Infer<typeof overviewSchema>;

/** The response with `?brief=true`. It omits everything that grows with the ring. */
export const briefOverviewSchema = z.object({
  rings: z.array(
    z.object({
      ...ringHealth,
      verdict: essential(verdict),
      handoverFacts: briefFactsSchema.optional(),
      observation: observationSchema.optional(),
    }),
  ),
});
export type BriefOverview = Infer<typeof briefOverviewSchema>;
