/** `GET /api/v1/status`: each fence's counters, next step and findings, and the state of a gateway. */
import * as z from 'zod';
import { REJECT_REASONS } from '../../core/policy/reason.ts';
import {
  boolean,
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
import { podSchema, shownFindingSchema } from './overview.ts';
import { fallbackSchema, removableSchema, sourceSchema } from './peer-parts.ts';
import { readinessSchema } from './steps.ts';
import { apiServerSchema } from './summaries.ts';

/** The first rows of a list, and how long the list is. */
function truncated<Row extends z.ZodType>(row: Row): z.ZodObject<{ total: z.ZodNumber; shown: z.ZodArray<Row> }> {
  return z.object({ total: number, shown: z.array(row) });
}

const truncatedTexts = truncated(string);

/** Counts by code. Codes with a count of 0 are omitted. */
const counts = z.record(string, number);
const countsByStage = z.partialRecord(stage, number);

/** The time in the last hour during which fences were down, and the frames that the kernel fallback handled. */
const downtimeSchema = z.object({
  fences: number,
  count: number,
  seconds: number,
  until: timestamp,
  passed: number,
  dropped: number,
  /** Null once the downtime is no longer reported as a finding. */
  note: nullableString,
});
export type DowntimeStatus = Infer<typeof downtimeSchema>;
const away = downtimeSchema.nullable().optional();

/** From which members DSCP marks arrive. */
const marksSchema = z.object({
  arriving: number,
  missing: truncatedTexts,
  losses: strings,
  /** The effect of the missing marks, or null if there is none. */
  note: nullableString,
});
export type MarksStatus = Infer<typeof marksSchema>;
/** Null if marks are not used, or if nothing is known about them yet. */
const marks = marksSchema.nullable().optional();

const mergeFindings = truncated(z.object({ since: timestamp, text: string }));

/** The ring as the fence sees it in gossip. */
const gossipSchema = z.object({
  members: z.object({ alive: number, suspect: number, dead: number, left: number }),
  foreignSightings: number,
  kvKeys: number,
  instances: number,
  /** The newest first. */
  mergeAlarms: mergeFindings,
  /** The oldest first. */
  mergeWarnings: mergeFindings,
  canTellMerges: boolean,
  warmingUp: boolean,
});
export type GossipStatus = Infer<typeof gossipSchema>;

const encryptionSchema = z.object({
  keys: number,
  reseal: boolean,
  problem: nullableString,
  keysMismatch: boolean.nullable().optional(),
  peerWithFittingKey: nullableString.optional(),
  /** Counts the peers by whether they and the app can decrypt each other's frames. */
  peers: z.object({ together: number, apart: number, unknown: number }),
  apart: strings,
});
export type EncryptionStatus = Infer<typeof encryptionSchema>;

const adoptionStatusSchema = z.object({
  origin: string,
  since: timestamp,
  starting: boolean,
  auto: boolean,
  waitsFor: nullableString,
  /** The step to the next stage. Null if the fence is at its highest possible stage. */
  next: z
    .object({ to: stage, readiness: readinessSchema, againstTotal: number, against: strings, notes: strings })
    .nullable(),
  readyToAdvance: boolean,
  fallbacks: z.array(fallbackSchema),
  /** The number of addresses that several members share. */
  ambiguous: number,
  removable: removableSchema,
  dns: z.array(sourceSchema),
});
export type AdoptionStatus = Infer<typeof adoptionStatusSchema>;

const frameTotals = z.object({ pass: number, reject: number });

const fenceSchema = z.object({
  name: essentialString,
  cluster: string,
  label: optionalString,
  stage: essential(stage),
  /** The highest possible stage, if it is below `enforce`. */
  ceiling: nullableStage,
  mode: string,
  engine: string,
  engineReason: string,
  app: z.object({
    sends: string,
    takes: string,
    label: nullableString.optional(),
    up: boolean.nullable(),
    idle: optionalBoolean,
  }),
  wire: string,
  /** Whether an allowlist is configured. */
  admissionRules: boolean,
  ready: boolean,
  notReady: strings,
  /** The allowed and rejected frames by label state, for both directions together. */
  frames: z.record(z.enum(['own', 'none', 'foreign', 'malformed', 'opaque']), frameTotals),
  rejected: z.partialRecord(z.enum(REJECT_REASONS), number),
  wouldReject: countsByStage,
  wouldStrand: countsByStage,
  fallbacks: number,
  dropped: counts,
  sessions: number,
  streams: z.object({ inbound: number, outbound: number }),
  foreignPeers: number,
  foreignLabels: z.array(z.object({ label: string, count: number, lastSeen: timestamp })),
  /** Null while inspection is off. */
  ring: gossipSchema.nullable(),
  inspectionSkipped: counts,
  quarantine: z.object({ on: boolean, foreigners: number, stripped: number, dropped: number }),
  encryption: encryptionSchema,
  /** Null if the fence does not terminate TLS. */
  tls: z.object({ notAfter: timestamp, problem: nullableString }).nullable(),
  adoption: adoptionStatusSchema,
  /** The texts of the findings that have `isListed` set. */
  notes: strings,
  away,
  marks,
  findings: z.array(shownFindingSchema).optional(),
});
export type FenceStatus = Infer<typeof fenceSchema>;

/** The next stage change of a ring's fences on this node. */
const ringStepSchema = z.object({
  to: essential(stage),
  readiness: readinessSchema,
  /** How many fences would change, and for how many of them that is safe. */
  fences: number,
  safe: number,
  againstTotal: number,
  /** `fences` names the fences that report the objection. */
  against: z.array(z.object({ text: essentialString, cuts: boolean, fences: strings })),
  auto: boolean,
  waitsFor: nullableString,
  marksNote: nullableString.optional(),
});
export type RingStepStatus = Infer<typeof ringStepSchema>;

/** A peer that was rejected recently for one reason, or that the stage `wouldRejectAt` would reject. */
const rejectedPeerSchema = z.object({
  address: essentialString,
  why: nullableString,
  directions: strings,
  reason: string,
  label: string,
  wouldRejectAt: nullableStage,
  count: number,
  /** False if `count` is a lower bound. */
  isExact: boolean.optional(),
  lastSeen: timestamp,
});
export type RejectedPeer = Infer<typeof rejectedPeerSchema>;

const ringSchema = z.object({
  name: essentialString,
  pods: z.object({ total: number, fenced: number }),
  stages: countsByStage,
  mergeAlarms: truncatedTexts,
  mergeWarnings: truncatedTexts,
  /** Why several separate rings may share this name. */
  doubt: nullableString,
  next: ringStepSchema.nullable(),
  rejected: truncated(rejectedPeerSchema),
  marks,
});
export type GatewayRingStatus = Infer<typeof ringSchema>;

const gatewaySchema = z.object({
  node: string,
  rings: z.array(ringSchema),
  pods: z.array(podSchema),
  apiServer: apiServerSchema,
  /** Whether the gateway runs under its own seccomp filter. */
  isConfined: z.boolean().optional(),
  away,
});
export type GatewayStatus = Infer<typeof gatewaySchema>;

export const statusResponseSchema = z.object({
  version: string,
  gateway: gatewaySchema.optional(),
  fences: essential(z.array(fenceSchema)),
});
export type Status = Infer<typeof statusResponseSchema>;
