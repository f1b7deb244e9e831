/** Gathers what a fence knows about its own app's cluster label. */

import { whyUnreadable } from '../../control/adoption/readiness/situation.ts';
import type { MemberFacts } from '../../control/api/handover-facts.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';

/** Serf starts each member's metadata with this byte. So do the apps that embed Serf, such as Consul and Nomad. */
const SERF_META_MAGIC = 0xff;
/** One such peer is enough to keep the fences. A few more help to find their ring. */
const PEERS_MAX = 5;

export function memberFactsOf(fence: FenceState, name: string = fence.config.name): MemberFacts {
  const { config, app, adoption } = fence;
  const { gossip } = fence.inspection;
  return {
    name: escapeText(name),
    stage: adoption.machine.stage(),
    ringLabel: hexOf(config.label),
    appLabel: app.learned && hexOf(app.learned.label),
    takesAny: app.learned?.takesAny === true,
    verifiesLabel: fence.appLabel.verifiesLabel(),
    unstoppedPeers: fence.unstoppedPeers.addresses()?.slice(0, PEERS_MAX),
    isIdle: adoption.unusedPort.isUnused(),
    isDown: fence.path.appUp() === false || undefined,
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
