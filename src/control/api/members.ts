/** `GET /api/v1/members`: the ring according to its gossip. Text from the network is escaped. */
import * as z from 'zod';
import {
  boolean,
  boundedList,
  type Infer,
  nullableString,
  nullableTime,
  number,
  optionalBoolean,
  optionalString,
  string,
  timestamp,
} from './fields.ts';

const versions = z.object({ min: number, max: number, current: number }).nullable();

const memberSchema = z.object({
  name: string,
  address: string,
  port: number,
  state: string,
  stateSince: timestamp,
  incarnation: number,
  protocol: versions,
  delegate: versions,
  meta: string,
  zone: nullableString,
  role: nullableString,
  firstSeen: timestamp,
  lastSeen: timestamp,
  lastHeard: nullableTime,
  labelState: nullableString,
  sealForm: nullableString,
  /** Whether the member is the fence's own app. */
  app: boolean,
  fenced: boolean.nullable(),
  outside: nullableString,
  foreignLabel: nullableString,
  belongs: optionalString,
  evidence: optionalString,
});
export type GossipMember = Infer<typeof memberSchema>;

/** The frame that mentioned a member. */
const mentionSchema = z.object({
  at: timestamp,
  text: string,
  message: string,
  by: string,
  peer: string,
  direction: string,
  transport: string,
  kind: string,
  answer: boolean,
  rejected: boolean,
});
export type ShownMention = Infer<typeof mentionSchema>;

/** A member that was mentioned under a foreign label. */
const sightingSchema = z.object({
  name: string,
  address: string,
  port: number,
  label: string,
  own: boolean,
  firstSeen: timestamp,
  lastSeen: timestamp,
  broughtBy: mentionSchema,
});
export type ShownSighting = Infer<typeof sightingSchema>;

const kvKeySchema = z.object({
  key: string,
  codec: string,
  bytes: number,
  deleted: boolean,
  unreadable: number,
  firstSeen: timestamp,
  lastSeen: timestamp,
});
export type ShownKvKey = Infer<typeof kvKeySchema>;

const instanceSchema = z.object({
  key: string,
  id: string,
  address: string,
  zone: string,
  state: string,
  /** Unix seconds, as the hash ring instance sent them. The value may be any number, so it is not a date. */
  heartbeat: number,
  tokens: number,
  outside: nullableString,
  firstSeen: timestamp,
  lastSeen: timestamp,
});
export type ShownInstance = Infer<typeof instanceSchema>;

const alarmSchema = z.object({
  text: string,
  name: string,
  address: string,
  port: number,
  since: timestamp,
  lastSeen: timestamp,
  label: string,
  broughtBy: mentionSchema,
  foreignSighting: mentionSchema,
});
export type ShownAlarm = Infer<typeof alarmSchema>;

const warningSchema = z.object({
  text: string,
  kind: string,
  outside: nullableString,
  name: string,
  address: string,
  key: nullableString,
  leaving: optionalBoolean,
  broughtBy: nullableString.optional(),
  since: timestamp,
});
export type ShownWarning = Infer<typeof warningSchema>;

const ringSchema = z.object({
  canTellMerges: boolean,
  warmingUp: boolean,
  members: boundedList(memberSchema),
  foreign: boundedList(sightingSchema),
  kvKeys: boundedList(kvKeySchema),
  instances: boundedList(instanceSchema),
  alarms: boundedList(alarmSchema),
  warnings: boundedList(warningSchema),
});
export type ShownGossip = Infer<typeof ringSchema>;

export const membersSchema = z.object({
  /** `ring` is null if the fence does not inspect gossip. */
  fences: z.array(z.object({ name: string, ring: ringSchema.nullable() })),
});
export type MembersResponse = Infer<typeof membersSchema>;
