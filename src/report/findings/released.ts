/**
 * Compatibility with early builds of 0.1.0, whose API responses have no finding codes, so that their texts must be
 * parsed.
 */
import type { Level } from './row.ts';

/**
 * Infers a note's level from its text. In early builds, a note that needs action starts with capitals ("KEPT OUT: ...",
 * "DNS name ..."), or is about pods or the allowlist. Their commands apply the same pattern to this release's notes, so
 * keep the pattern in mind when rewording a note.
 */
export function levelOfNote(note: string): Level {
  return /^([A-Z]{3}|NO |No pods |The pods |Not admitted)/.test(note) ? 'warning' : 'note';
}

/**
 * Returns a stable key for a text that has no code. Standalone figures and their time units are masked, but figures in
 * names and addresses are kept.
 */
export function withoutFigures(text: string): string {
  return text.replace(/(?<=^|[ (])\d[\d,]*(?: (?:s|min|h)\b)?(?= |[,.;)](?!\d)|$)/g, '#');
}

/** Whether an entry of `dns` in the admin API represents a ring's pods. Early builds send no `kind`. */
export function isPodsSource({ kind, name }: Readonly<Record<string, unknown>>): boolean {
  return kind === undefined ? String(name).startsWith('pods of ') : kind === 'pods';
}
