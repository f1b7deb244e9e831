/** Reads what the fences of a ring responded to a stage request. */

import { evidenceOf, isComplete, readResponse } from '../../../control/api/read.ts';
import { type FenceResult, ringChangeSchema } from '../../../control/api/stage-change.ts';

/** The fields from which commands conclude that a fence has changed its stage, or would. The others are displayed. */
const DECISIVE_KEYS = ['member', 'from', 'stage', 'error', 'code', 'final', 'addresses', 'lastOrder'] as const;

/**
 * Returns undefined unless `body` has a result for every fence. A result with an invalid decisive field confirms
 * nothing, so it is returned as a refusal.
 */
export function readFenceResults(body: unknown): readonly FenceResult[] | undefined {
  const { fences } = readResponse(ringChangeSchema, body) ?? {};
  if (fences === undefined || !isComplete(fences)) return undefined;
  return fences.map((result) => {
    if (evidenceOf(result, DECISIVE_KEYS) !== undefined) return result;
    return { ...result, error: result.error ?? 'its response is invalid' };
  });
}
