/** Formats the objections that fences raised against a stage change. */

import type { Block } from '../../../base/terminal/layout.ts';
import type { ObjectionCode } from '../../../control/adoption/readiness/readiness.ts';
import { againstLines, type Fields, fieldsOf, listOf } from '../client/admin.ts';
import { type RemarkKind, remark } from './remark.ts';

/** The output lists this many objections, and only counts the rest. */
const LINES_MAX = 20;

/** `rows` are the results from /api/v1/stage of the fences that refused the change. */
export function reasonsForRefusal(rows: readonly Fields[]): readonly Block[] {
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
export function effectsOfChange(rows: readonly Fields[], outdated?: ObjectionCode): readonly Block[] {
  const lines = new Map<string, Block>();
  for (const objection of objectionsIn(rows)) {
    const { code, name, address, port, cuts } = objection;
    const isAboutMember = typeof address === 'string';
    const key = JSON.stringify(isAboutMember ? [name, address, port] : code);
    if (lines.has(key) || (outdated !== undefined && code === outdated)) continue;
    const doubt = isAboutMember ? 'may cut off' : 'skipped check';
    lines.set(key, lineOf(cuts ? 'cuts off' : doubt, objection));
  }
  return bounded([...lines.values()]);
}

/** The objections that are known to cut off a member come first. */
function objectionsIn(rows: readonly Fields[]): readonly Fields[] {
  const under = (key: string, cuts: boolean): Fields[] =>
    rows.flatMap((row) => listOf(row[key])).map((objection) => ({ ...fieldsOf(objection), cuts }));
  return [...under('cuts', true), ...under('unknown', false)];
}

function lineOf(kind: RemarkKind, objection: Fields): Block {
  const [line] = againstLines([objection]);
  return remark(kind, line?.text ?? '');
}

function bounded(lines: readonly Block[]): readonly Block[] {
  const more = lines.length - LINES_MAX;
  return [...lines.slice(0, LINES_MAX), ...(more > 0 ? [`  and ${more} more`] : [])];
}
