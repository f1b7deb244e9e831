/** What the leader and the other gateways tell each other. Both are signed with the write token, and still checked: releases may differ. */

import { createHmac, timingSafeEqual } from 'node:crypto';
import * as z from 'zod';
import { STAGES } from '../../core/policy/stage.ts';
import {
  answerSchema,
  findingSchema,
  fleetStepSchema,
  manualStepSchema,
  objectionsSchema,
  verdictSchema,
} from './status.ts';

/** Entries in a list of objections, of foreigners, of addresses outside of the ring, or of the labels of refused joins. */
export const LISTED_MAX = { against: 5, foreigners: 1_000, outsiders: 256, refusedLabels: 4 } as const;

const stage = z.enum(STAGES);

/** A fence as other fences know it. `label` is in hex, and `member` is the name of its app in gossip. */
const rosterFence = z.object({
  addresses: z.array(z.string()),
  /** The name of its ring, escaped. */
  cluster: z.string().optional(),
  label: z.string(),
  member: z.string().nullable(),
  /** The address and port that its app advertises, unless that is its own, listed address. */
  advertises: z.string().optional(),
  /** The label that its app was found to have, in hex. Empty: none. */
  appLabel: z.string().max(510).optional(),
  /** The labels of joins that it has refused from the ring's pods, in hex. Such a pod's app may send nothing more that would show its fence the label. */
  refusedLabels: z.array(z.string().max(510)).max(LISTED_MAX.refusedLabels).optional(),
  stage,
  starting: z.boolean(),
  /** Its app hears none of the listed members. */
  isAppAlone: z.boolean().optional(),
  /** Its app has never opened the gossip port. */
  isUnused: z.boolean().optional(),
});
export type RosterFence = z.output<typeof rosterFence>;

/** The fences of a ring and at its members' addresses, and the gateways that run the ring's fences. */
const roster = z.object({
  fences: z.array(rosterFence),
  gateways: z.array(z.object({ node: z.string(), address: z.string() })),
});
export type Roster = z.output<typeof roster>;

export const questionSchema = z.object({
  /** Random, so that an old report cannot be replayed. */
  nonce: z.string().max(64),
  /** For each ring of the node. The roster itself is left out where the node has reported that it has this digest. */
  rosters: z.array(z.object({ ring: z.string(), digest: z.string(), roster: roster.optional() })),
  /** Asks only whether the node has this pod at this address. The report answers in `hasPod`. */
  pod: z.object({ namespace: z.string(), name: z.string(), address: z.string() }).optional(),
});
export type Question = z.output<typeof questionSchema>;

const reportedFence = rosterFence.extend({
  name: z.string(),
  /** As in the ring's status, in hex. */
  secondLabel: z.string().optional(),
  isLabelShared: z.boolean().optional(),
  /** Whether it has gossip keys. */
  hasKeys: z.boolean().optional(),
  auto: z.boolean(),
  /** As in FenceConfig. */
  ownStage: stage.optional(),
  /** An operator has advanced it to its stage. */
  isRaised: z.boolean().optional(),
  /** An operator took it down, or forced it open. */
  isHeld: z.boolean(),
  floor: stage,
  /** Whether the step to its next stage is safe. */
  isSafe: z.boolean(),
  /** The step is safe only by old answers. `isSafe` is false then, because a leader of an earlier release reads only that. The fence asks again once the ring has a goal above its stage. */
  needsFreshAnswers: z.boolean().optional(),
  /** How long that must last before the step is taken, ms. */
  settleMs: z.number(),
});
export type ReportedFence = z.output<typeof reportedFence>;

const reportedRing = z.object({
  ring: z.string(),
  fences: z.array(reportedFence),
  /** The digest of the settings from the ring's object that the fences judged by. */
  settings: z.string(),
  /** The digest of the roster that the gateway has. */
  roster: z.string().optional(),
  verdict: verdictSchema,
  /** One of each code, without standing notes. Earlier releases leave them out. */
  findings: z.array(findingSchema).optional(),
  knocks: answerSchema,
  /** Whether a merge alarm stands, which the verdict's text mentions. */
  hasAlarms: z.boolean().optional(),
  /** The escaped names of the foreigners that are alive in the ring. */
  foreigners: z.array(z.string()),
  /** As `foreignAddressesIn` gives them, so also of members that quarantine would strip. Earlier releases leave it out. */
  foreignAddresses: z.array(z.string()).optional(),
  /** Whether `quarantine: true` is written for all of its fences. Earlier releases leave it out. */
  hasQuarantine: z.boolean().optional(),
  /** Addresses of living members that are not pods of the ring. */
  outsiders: z.array(z.string()),
  /** Addresses of living members that no admission rule names. Left out while no fence knows the members. */
  unadmitted: z.array(z.string()).optional(),
  /** As in the ring's status. `outsideMembers` is left out while they are not known, and with `needsListing`. */
  needsListing: z.boolean().optional(),
  outsideMembers: z.array(z.string().max(64)).optional(),
  /** The facts of its first finding `cut_off`, escaped. */
  cutOff: z.object({ ring: z.string(), who: z.array(z.string()), why: z.string() }).optional(),
  /** The escaped names of members that are proven to be ours, and are cut off only because they have no fence above `accept`. */
  unfencedMembers: z.array(z.string()).optional(),
  /** Whether the fences admit only the ring's pods, and no living member may have a running fence that the leader cannot move. */
  canGoBack: z.boolean().optional(),
  /** The stages of the members' fences that are not in the roster. */
  otherStages: z.array(stage),
  /** The step of the fences at the node's lowest stage. */
  next: z
    .object({
      to: stage,
      isUnsafe: z.boolean(),
      against: z.array(z.string()),
      /** Earlier releases leave them out. */
      objections: objectionsSchema,
      againstTotal: z.number(),
      /** Set if the step only needs more time on this node, ms. Earlier releases leave it out. */
      waitMs: z.number().min(0).optional(),
    })
    .optional(),
});
export type ReportedRing = z.output<typeof reportedRing>;

export const reportSchema = z.object({
  node: z.string(),
  rings: z.array(reportedRing),
  /** The pods that wait for their fence or for their new settings. `text` is escaped. `isOnlyStage`: only the annotated stage is not in force. */
  waiting: z.array(
    z.object({
      rings: z.array(z.string()),
      text: z.string(),
      isPortTaken: z.boolean().optional(),
      isOnlyStage: z.boolean().optional(),
      /** What the node's kernel lacks for the pod's rules, escaped. Earlier releases leave it out. */
      kernelProblem: z.string().optional(),
    }),
  ),
  /** The rings none of whose pods on this node listens on the gossip port. */
  idleRings: z.array(z.string()).optional(),
  hasPod: z.boolean().optional(),
  /** As `manualStep` and `fleetStep` in each ring's status. Earlier releases leave out the first. */
  manualSteps: z.array(manualStepSchema.extend({ ring: z.string() })).optional(),
  fleetSteps: z.array(fleetStepSchema.extend({ ring: z.string() })).optional(),
});
export type NodeReport = z.output<typeof reportSchema>;

export const SIGNATURE_HEADER = 'ringfence-signature';

/** Proves that a gateway wrote `body` in answer to the question with `nonce`. The API server's address of a gateway proves nothing. */
export function signReport(token: string, nonce: string, body: string): string {
  return createHmac('sha256', token).update(`report ${nonce}\n${body}`).digest('hex');
}

export function isSigned(token: string, nonce: string, body: string, signature: string): boolean {
  const [given, right] = [Buffer.from(signature), Buffer.from(signReport(token, nonce, body))];
  return given.length === right.length && timingSafeEqual(given, right);
}
