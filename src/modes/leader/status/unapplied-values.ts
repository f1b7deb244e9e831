import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { LastReload } from '../../../inputs/config/reload.ts';
import { type Finding, found } from '../../../report/findings/finding.ts';

const WHY_MAX_BYTES = 700;

/**
 * Reports Helm values that the gateway has not applied. During a rollout, an old gateway reads the new values before it
 * is replaced. If the values are valid but need a restart, the finding says that this is normal, so that nobody rolls
 * back the change.
 */
export function unappliedValues({ problem, restartReason }: LastReload): Finding[] {
  if (problem === undefined) return [];
  const why =
    restartReason === undefined ? problem : `${restartReason}. This is normal until a rollout has replaced them`;
  return [found('values_refused', escapeText(why, WHY_MAX_BYTES))];
}
