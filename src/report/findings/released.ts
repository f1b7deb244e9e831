/** Releases up to e2560e7 answer without codes, so their sentences have to be read. */
import type { Level } from './row.ts';

/**
 * In those releases, a note that needs action starts with capitals ("KEPT OUT: ...", "DNS name ..."), or is about pods
 * or the allowlist. Their commands apply the same pattern to this release's notes, so keep it in mind when rewording one.
 */
export function levelOfNote(note: string): Level {
  return /^([A-Z]{3}|NO |No pods |The pods |Not admitted)/.test(note) ? 'warning' : 'note';
}

/** Stands in for a code. Figures that stand alone go, with their unit of time; those in names and addresses stay. */
export function withoutFigures(text: string): string {
  return text.replace(/(?<=^|[ (])\d[\d,]*(?: (?:s|min|h)\b)?(?= |[,.;)](?!\d)|$)/g, '#');
}

/** Whether an entry of `dns` in the admin API stands for a ring's pods. Such a release gives no `kind`. */
export function isPodsSource({ kind, name }: Readonly<Record<string, unknown>>): boolean {
  return kind === undefined ? String(name).startsWith('pods of ') : kind === 'pods';
}
