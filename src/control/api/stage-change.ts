/** The responses of `POST /api/v1/stage`. */
import * as z from 'zod';
import { errorSchema } from './error.ts';
import {
  boolean,
  essential,
  type Infer,
  nullableString,
  number,
  optionalBoolean,
  optionalString,
  stage,
  string,
  strings,
} from './fields.ts';
import { lastOrderSchema, objectionSchema } from './steps.ts';

const objections = z.array(objectionSchema);

const obstaclesSchema = z.object({
  /** The members that the change cuts off, and those for which its effect is unknown. */
  cuts: objections,
  unknown: objections,
  /** The length of both lists together, before they were truncated. */
  againstTotal: number,
  /** Remarks that do not block the change. */
  notes: strings.optional(),
});
export type StageObstacles = Infer<typeof obstaclesSchema>;

/** Status 200, for a request that addresses one fence. */
export const fenceChangeSchema = obstaclesSchema.extend({
  fence: string,
  from: stage,
  stage: essential(stage),
  changed: boolean,
  /** How a restart would undo the change. */
  restart: optionalString,
});
export type FenceChange = Infer<typeof fenceChangeSchema>;

/** Status 409, for a request that addresses one fence. `against` takes the place of `cuts`. */
export const stageRefusalSchema = errorSchema.extend({
  ...obstaclesSchema.omit({ cuts: true }).shape,
  against: objections,
  /** False if the same request may succeed later. */
  final: boolean,
});
export type StageRefusal = Infer<typeof stageRefusalSchema>;

/** What one fence of a ring did, or would do in a dry run. It refused if `error` is set. */
export const fenceResultSchema = obstaclesSchema.extend({
  fence: string,
  cluster: string,
  /** The app's member name, which is not escaped. */
  member: nullableString,
  from: stage,
  stage,
  error: optionalString,
  code: optionalString,
  final: optionalBoolean,
  /** The addresses of the fence's pod. Set by a gateway. */
  addresses: strings.optional(),
  /** Set in a dry run. */
  lastOrder: lastOrderSchema,
  restart: optionalString,
});
export type FenceResult = Infer<typeof fenceResultSchema>;

/** Status 200, for a request that addresses a ring. The list is empty if the ring has no fence in this process. */
export const ringChangeSchema = z.object({ fences: essential(z.array(fenceResultSchema)) });
export type RingChange = Infer<typeof ringChangeSchema>;
