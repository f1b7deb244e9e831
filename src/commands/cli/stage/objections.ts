/** Formats the objections that fences raised against a stage change. */

import { type Block, firstOf, paragraph } from '../../../base/terminal/layout.ts';
import type { ObjectionCode } from '../../../control/adoption/readiness/readiness.ts';
import type { StageObstacles } from '../../../control/api/stage-change.ts';
import type { ShownObjection } from '../../../control/api/steps.ts';
import { obstacleText } from '../client/obstacles.ts';
import { type RemarkKind, remark } from './remark.ts';

/** The output lists this many objections or reasons, and only counts the rest. */
const LINES_MAX = 20;

type Objections = Pick<StageObstacles, 'cuts' | 'unknown'>;

/** `rows` are the results from /api/v1/stage of the fences that refused the change. */
export function reasonsForRefusal(rows: readonly Objections[]): readonly Block[] {
  const lines = new Map<string, Block>();
  for (const objection of objectionsIn(rows)) {
    // The figures in the text differ between fences, so the text is not part of the key.
    const { code, name, address, port, cuts } = objection;
    lines.set(JSON.stringify([code, name, address, port]), lineOf(cuts ? 'would cut off' : 'unknown', objection));
  }
  return bounded([...lines.values()]);
}

/**
 * Says what a forced change did, with one line for each affected member. `rows` are the results of the fences that
 * changed their stage. Objections with the code `outdated` are left out.
 */
export function effectsOfChange(rows: readonly Objections[], outdated?: ObjectionCode): readonly Block[] {
  const lines = new Map<string, Block>();
  for (const objection of objectionsIn(rows)) {
    const { code, name, address, port, cuts } = objection;
    const isAboutMember = address !== null;
    const key = JSON.stringify(isAboutMember ? [name, address, port] : code);
    if (lines.has(key) || (outdated !== undefined && code === outdated)) continue;
    const doubt = isAboutMember ? 'may cut off' : 'skipped check';
    lines.set(key, lineOf(cuts ? 'cuts off' : doubt, objection));
  }
  return bounded([...lines.values()]);
}

export function listReasons(reasons: readonly string[]): readonly Block[] {
  return bounded(reasons.map((reason) => paragraph('  ', reason, 4)));
}

/** The objections that are known to cut off a member come first. */
function objectionsIn(rows: readonly Objections[]): readonly ShownObjection[] {
  const cutting = rows.flatMap(({ cuts }) => cuts).map((objection) => ({ ...objection, cuts: true }));
  const unknown = rows.flatMap(({ unknown }) => unknown).map((objection) => ({ ...objection, cuts: false }));
  return [...cutting, ...unknown];
}

function lineOf(kind: RemarkKind, objection: ShownObjection): Block {
  return remark(kind, obstacleText(objection));
}

function bounded(lines: readonly Block[]): readonly Block[] {
  return firstOf(lines, LINES_MAX, (more) => `  and ${more} more`);
}
