/**
 * What a fence knows about its own app's cluster label. Gateways send it to the leader, and sidecars to
 * `ringfence status --fleet`.
 */

import * as z from 'zod';
import { whyUnreadable } from '../../control/adoption/readiness/situation.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { STAGES } from '../../core/policy/stage.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';

/** Serf starts each member's metadata with this byte. So do the apps that embed Serf, such as Consul and Nomad. */
const SERF_META_MAGIC = 0xff;

const hexLabel = z.string().regex(/^(?:[0-9a-f]{2}){0,255}$/);

export const memberFactsSchema = z.object({
  /** The name of the pod or of the member, escaped. */
  name: z.string(),
  stage: z.enum(STAGES),
  /** The cluster label that the fence uses, in hex. */
  ringLabel: hexLabel,
  /** The cluster label that the app sends, in hex. Empty if it sends none, and omitted until the fence knows. */
  appLabel: hexLabel.optional(),
  /** Whether the app also accepts other cluster labels. */
  takesAny: z.boolean(),
  isIdle: z.boolean(),
  isSerf: z.boolean(),
  /** Why the fence cannot detect and translate its app's cluster label, as a clause. */
  whyUndetectable: z.string().optional(),
});
export type MemberFacts = z.output<typeof memberFactsSchema>;

export function memberFactsOf(fence: FenceState, name: string = fence.config.name): MemberFacts {
  const { config, app, adoption } = fence;
  const { gossip } = fence.inspection;
  return {
    name: escapeText(name),
    stage: adoption.machine.stage(),
    ringLabel: hexOf(config.label),
    appLabel: app.learned && hexOf(app.learned.label),
    takesAny: app.learned?.takesAny === true,
    isIdle: adoption.unusedPort.isUnused(),
    isSerf: gossip?.member(gossip.app() ?? '')?.meta[0] === SERF_META_MAGIC,
    whyUndetectable: whyUndetectable(fence),
  };
}

function whyUndetectable({ config, adoption }: FenceState): string | undefined {
  if (config.mode.kind === 'listen') return 'the fence runs in listen mode';
  const situation = adoption.evidence.situation();
  if (!situation.inspects) return 'inspection is off (limits.inspectBytesPerSecond: 0)';
  const configured = (['sends', 'takes'] as const).find((mode) => !config.learnedModes.includes(mode));
  return configured === undefined ? whyUnreadable(situation) : `app.${configured} is set. Remove that setting`;
}
