/**
 * The `spec` of a GossipRing: the settings that a team may change for its own ring. None of them refers to a file on
 * the gateway.
 */
import * as z from 'zod';
import { fenceSchema } from './fence-schema.ts';
import { ringSettings } from './gateway-schema.ts';
import { describeIssue, formatPath } from './issues.ts';

const { stage, quarantine, shield, wire, app, transparent, admit, tls } = ringSettings(fenceSchema.shape);

/** Takes the schema of a group of settings, such as `tls`. Returns a copy that has only the settings in `names`. */
function only<Group extends z.ZodOptional>(group: Group, ...names: readonly string[]): Group {
  const { shape } = group.unwrap() as z.ZodObject;
  const kept = z.strictObject(Object.fromEntries(names.map((name) => [name, shape[name]])));
  return kept.optional().describe(group.description ?? '') as unknown as Group;
}

export const ringSpecSchema = z.strictObject({
  stage: stage.describe(
    "The ring's target stage. The ring advances one stage at a time, when that is safe on every node. If you lower the target, the change applies immediately. Here, `auto` is the same as `enforce`.",
  ),
  quarantine,
  shield,
  wire,
  app: only(app, 'sends', 'takes', 'transport'),
  transparent: only(transparent, 'whenDown', 'dscpMarks', 'kernelPath'),
  tls: only(tls, 'unterminated'),
  admit: only(admit, 'cidrs', 'dns', 'names'),
});

export type RingSpec = z.output<typeof ringSpecSchema>;

/** Returns the settings, or a one-line description of what is wrong with them. */
export function readRingSpec(spec: unknown): { readonly settings: RingSpec } | { readonly why: string } {
  const read = ringSpecSchema.safeParse(spec ?? {}, { reportInput: true });
  if (read.success) return { settings: read.data };
  const problems = read.error.issues.flatMap(describeIssue);
  return { why: problems.map(({ path, message }) => `${formatPath(['spec', ...path])} ${message}`).join('; ') };
}
