/** The response of `POST /api/v1/rejoin`. */
import * as z from 'zod';
import { essential, type Infer, nullableString, string } from './fields.ts';

const memberSchema = z.object({
  name: nullableString,
  address: string,
  /** `joined`, or else `why` gives the reason. */
  outcome: string,
  why: nullableString,
});

export const rejoinSchema = z.object({
  ring: string,
  /** The fence that ran the rejoin. */
  fence: string,
  /** The members that were missing from that fence's part of the ring. */
  members: essential(z.array(memberSchema)),
});
export type RejoinResponse = Infer<typeof rejoinSchema>;
