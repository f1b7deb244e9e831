/** The parts that several responses use to describe a stage change. */
import * as z from 'zod';
import { boolean, essential, essentialString, type Infer, nullableString, number, string } from './fields.ts';

/** `unknown` means that evidence is missing. */
export const readinessSchema = z.enum(['safe', 'unsafe', 'unknown']);

export const objectionSchema = z.object({
  code: string,
  /** True if the stage change would cut the member off. False if evidence is merely missing. */
  cuts: boolean,
  /** The member, or null if the objection concerns the whole ring. */
  name: nullableString,
  address: nullableString,
  port: number.nullable(),
  /** The text to display after the member's name, such as "drops labelled pings". */
  text: essentialString,
});
export type ShownObjection = Infer<typeof objectionSchema>;

const integer = essential(z.int());

/** The sequence number and time of the ring's last stage command (adoption/manual-step.ts). */
export const lastOrderSchema = z.object({ sequence: integer, atMs: integer }).optional();
