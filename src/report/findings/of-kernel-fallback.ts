/**
 * The findings about the kernel fallback, for one or more fences. They report recent downtime, and what the ring would
 * lose while a fence is down.
 */
import type { DscpArrivals } from '../../control/adoption/readiness/marks.ts';
import { membersText } from '../../control/adoption/readiness/texts.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { agoMs, downtimeText, reportableDowntime } from '../../control/telemetry/downtime.ts';
import { type Finding, found } from './finding.ts';

export function downtimeFinding(fences: readonly FenceState[]): Finding | undefined {
  const away = reportableDowntime(fences);
  return away && found('was_away', { agoMs: agoMs(away, fences), what: downtimeText(away, fences.length) }, '');
}

/**
 * Returns a finding about members whose traffic arrives without DSCP marks. The kernel fallback uses these marks to
 * detect reassigned addresses, and to signal that a fence is down. There is a finding only if the missing marks weaken
 * the kernel fallback.
 */
export function marksFinding(marks: DscpArrivals | undefined, fences: number): Finding | undefined {
  if (marks === undefined || marks.losses.length === 0) return undefined;
  const { missing, losses } = marks;
  const them = missing.length === 1 ? 'that member' : 'those members';
  const here = fences === 1 ? 'this fence' : 'a local fence';
  const stops = losses.includes('labelled_gossip')
    ? `the app does not support the cluster label, so gossip with ${them} would stop while the fence at either end is down`
    : losses.includes('gossip') && `gossip with ${them} would stop while ${here} is down`;
  const whose = missing.length === 1 ? "that member's address" : 'one of their addresses';
  const getsIn = losses.includes('new_owner') && `a pod or host that reuses ${whose} could join while ${here} is down`;
  return found('marks_missing', { who: membersText(missing), losses: [stops || [], getsIn || []].flat() });
}
