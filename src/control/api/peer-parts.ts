/** The parts that several responses use to describe a fence's peers. */
import * as z from 'zod';
import {
  boolean,
  essentialString,
  type Infer,
  nullableString,
  nullableTime,
  number,
  optionalString,
  string,
  strings,
  timestamp,
} from './fields.ts';

/** A peer that used to send the cluster label, but has gone back to sending unlabelled frames. */
export const fallbackSchema = z.object({ name: nullableString, address: essentialString, last: timestamp });
export type LabelFallback = Infer<typeof fallbackSchema>;

export const unlabelledSchema = z.object({ count: number, since: timestamp, last: timestamp }).nullable();
export type UnlabelledFrames = Infer<typeof unlabelledSchema>;

/** A source of the allowlist, with its last result. */
export const sourceSchema = z.object({
  name: essentialString,
  lastSuccess: nullableTime,
  problem: nullableString,
  addresses: number,
  /** `dns` or `pods`. */
  kind: optionalString,
  /** Where a DNS name was found: `/etc/hosts`, or the full name that resolved. */
  origin: optionalString,
  /** The first addresses that a DNS name resolved to. */
  answer: strings.optional(),
});
export type ReportedSource = Infer<typeof sourceSchema>;

/** Whether gossip with the peers would continue without the fence. */
export const removableSchema = z.object({ yes: boolean, why: string });
