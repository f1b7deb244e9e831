/** `GET /api/v1/adoption`: each fence's stage, which stage changes are safe, and which members block each one. */
import * as z from 'zod';
import {
  boolean,
  essential,
  essentialString,
  type Infer,
  nullableStage,
  nullableString,
  nullableTime,
  number,
  optionalBoolean,
  optionalString,
  stage,
  string,
  strings,
  timestamp,
} from './fields.ts';
import { peerFenceSchema } from './peer-fence.ts';
import { fallbackSchema, removableSchema, sourceSchema, unlabelledSchema } from './peer-parts.ts';
import { lastOrderSchema, objectionSchema, readinessSchema } from './steps.ts';

const briefFenceSchema = peerFenceSchema.extend({
  name: essentialString,
  cluster: string,
  /** Identifies the ring in a stage request. */
  ringKey: optionalString,
  origin: string,
  since: timestamp,
  auto: boolean,
  waitsFor: nullableString,
});
export type BriefFence = Infer<typeof briefFenceSchema>;

/** The response with `?brief=true`. */
export const briefAdoptionSchema = z.object({
  version: string,
  /** Set by a gateway. */
  node: optionalString,
  /** Set by a gateway that has seen that its installation is off. */
  isOff: optionalBoolean,
  fences: essential(z.array(briefFenceSchema)),
});
export type BriefAdoption = Infer<typeof briefAdoptionSchema>;

/** The results of labelled pings over UDP or TCP. */
const probeLegSchema = z
  .object({ asked: nullableTime, answered: nullableTime, answer: nullableString, silentSince: nullableTime })
  .nullable();
export type AdoptionProbeLeg = Infer<typeof probeLegSchema>;

const memberSchema = z.object({
  /** The name and state are null if gossip has no member at the address. */
  name: nullableString,
  address: essentialString,
  port: number.nullable().optional(),
  state: nullableString,
  /** Whether DNS or the API server lists the address. */
  inDns: boolean,
  admitted: boolean,
  ambiguous: boolean,
  foreignLabel: nullableString,
  quarantined: optionalBoolean,
  /** When the member last sent the ring's cluster label. */
  lastOwn: nullableTime,
  unlabelled: unlabelledSchema,
  probe: z.object({ packet: probeLegSchema, stream: probeLegSchema }).nullable(),
  /** The last query to the member's fence. `outcome` is `fence`, `none` or `unknown`. */
  fence: z
    .object({
      outcome: string,
      stage: nullableStage,
      problem: nullableString,
      at: timestamp,
      isOutdated: optionalBoolean,
    })
    .nullable(),
  belongs: nullableString.optional(),
  evidence: nullableString.optional(),
  /** Whether the member's DSCP marks `arrive` or are `missing`. */
  marks: nullableString.optional(),
  /** The fence of an idle pod. */
  idle: z.object({ stage, starting: boolean }).optional(),
  /** Why gateways run no fence for the member's pod. The text follows the pod's name. */
  whySkipped: optionalString,
});
export type AdoptionMember = Infer<typeof memberSchema>;

const stepSchema = z.object({
  to: essential(stage),
  readiness: readinessSchema,
  againstTotal: number,
  against: z.array(objectionSchema),
  notes: strings,
});
export type AdoptionStep = Infer<typeof stepSchema>;

const fenceSchema = briefFenceSchema.extend({
  /** Allowlisted addresses that recently sent the cluster label. They stand in for the members after a restart. */
  labelledPeers: strings.optional(),
  /** Allowlisted addresses that recently sent the cluster label, but are not in the app's member table. */
  unjoinedPeers: strings.optional(),
  /** When the response was built. */
  at: timestamp,
  next: nullableStage,
  readyToAdvance: boolean,
  /** One entry for each stage that the fence can move to. */
  steps: z.array(stepSchema),
  membersTotal: number,
  members: z.array(memberSchema),
  fallbacks: z.array(fallbackSchema),
  removable: removableSchema,
  dns: z.array(sourceSchema),
  lastOrder: lastOrderSchema,
});
export type AdoptionFence = Infer<typeof fenceSchema>;

export const adoptionSchema = briefAdoptionSchema.extend({
  /** The gateways that share a ring with this gateway, according to the leader's last report. */
  gateways: z.array(z.object({ node: string, address: essentialString, rings: strings })).optional(),
  fences: essential(z.array(fenceSchema)),
});
export type Adoption = Infer<typeof adoptionSchema>;
