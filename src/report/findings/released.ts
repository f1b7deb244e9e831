/**
 * Compatibility with early builds of Ringfence 0.1.0. Their API responses have no finding codes, so this file parses
 * the findings' texts instead.
 */

import type { ReportedSource } from '../../control/api/peer-parts.ts';
import type { Level } from './row.ts';

/**
 * Infers a note's level from its text. In early builds, a note needs action if it starts with capitals ("KEPT OUT:
 * ...", "DNS name ..."), or is about pods or the allowlist. The CLI of those builds applies the same pattern to this
 * release's notes, so keep the pattern in mind when rewording a note.
 */
export function levelOfNote(note: string): Level {
  return /^([A-Z]{3}|NO |No pods |The pods |Not admitted)/.test(note) ? 'warning' : 'note';
}

/**
 * Returns a stable key for the text of a finding that has no code. It masks standalone numbers and their time units,
 * but keeps numbers inside names and addresses.
 */
export function withoutFigures(text: string): string {
  return text.replace(/(?<=^|[ (])\d[\d,]*(?: (?:s|min|h)\b)?(?= |[,.;)](?!\d)|$)/g, '#');
}

/** Whether an entry of `dns` in the admin API represents a ring's pods. Early builds send no `kind`. */
export function isPodsSource({ kind, name }: Pick<ReportedSource, 'kind' | 'name'>): boolean {
  return kind === undefined ? name.startsWith('pods of ') : kind === 'pods';
}
