/** Puts the overview (control/api/overview.ts) together from its parts. */

import { countAlive } from '../../../control/ring/members.ts';
import type { Ring } from '../../../control/ring/ring.ts';
import { clusterRings } from '../../../control/telemetry/gateway-state.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { Endpoint } from '../../../proxy/contract.ts';
import { ranked } from '../../findings/finding.ts';
import { offFindings, processFindings } from '../../findings/of-process.ts';
import { type RingReading, readingOf } from '../../findings/reading.ts';
import { shortName, some } from '../../findings/words.ts';
import { processFactsOf } from '../../handover/without-leader.ts';
import { headlineOf } from '../../verdict/decide.ts';
import { observeRing, ownVerdict, toSent } from '../../verdict/observe.ts';
import { overallVerdict, worstRing } from '../../verdict/overall.ts';
import { time } from '../http.ts';
import type { ProcessState } from '../state.ts';
import { clusterOverview, handoverOverCluster, ringsOverCluster, showSignal, stepOverCluster } from './cluster.ts';
import { withDemoRepair } from './demo-repair.ts';
import { aboutAbsences, aboutGateway, factsOf } from './fences.ts';
import { aboutFindings } from './findings.ts';
import { foreignTrafficOf } from './foreign-traffic.ts';
import { mergeOf } from './merge.ts';
import type { Overview, RingOverview, Story } from './model.ts';
import { type CommandTarget, rolloutOf } from './rollout.ts';
import { tablesOf } from './tables.ts';

/**
 * The maximum number of member rows. `ring` is the limit per ring. `all` is the limit for the whole overview, and is
 * divided equally among the rings. Peer rows have the same limits, and are counted separately.
 */
export const ROWS_MAX = { ring: 2_000, all: 10_000 } as const;

export interface OverviewOptions {
  readonly admin: Endpoint;
  readonly takesToken: boolean;
  readonly story?: Story | undefined;
}

export async function overviewOf(
  state: ProcessState,
  { admin, takesToken, story }: OverviewOptions,
): Promise<Overview> {
  const off = offOverviewOf(state, takesToken);
  if (off !== undefined) return off;
  const target = { admin, takesToken, isGateway: state.gateway !== undefined, fences: state.fences.length };
  const local = state.rings.list();
  const rowsMax = Math.min(ROWS_MAX.ring, Math.floor(ROWS_MAX.all / local.length));
  const rings: RingOverview[] = [];
  for (const ring of local) {
    const report = await ring.report();
    // The ring's last fence may have been removed while the report was being built.
    if (report === undefined || ring.fences.length === 0) continue;
    const shown = ringOverview(readingOf(report, state.gateway), ring, state, target, rowsMax);
    rings.push(withDemoRepair(shown, story));
  }
  const cluster = state.gateway?.cluster();
  const gateway =
    state.gateway && cluster
      ? { ...aboutGateway(state.gateway, state), cluster: clusterOverview(rings, cluster) }
      : null;
  return {
    version: state.version,
    title: titleOf(state, rings),
    verdict: overallVerdict(ringsOverCluster(rings, state.gateway), gateway),
    rings,
    worst: worstRing(rings)?.id ?? null,
    gateway,
    away: aboutAbsences(state.fences),
    takesToken,
    ...(story === undefined ? {} : { story }),
  };
}

/** It omits the fences that have yet to stop, because their verdicts and advice no longer apply. */
function offOverviewOf(state: ProcessState, takesToken: boolean): Overview | undefined {
  const findings = offFindings(state.gateway);
  if (state.gateway === undefined || findings.length === 0) return undefined;
  const verdict = headlineOf(findings);
  return {
    version: state.version,
    title: titleOf(state, []),
    verdict,
    rings: [],
    worst: null,
    gateway: aboutGateway(state.gateway, state, verdict),
    away: null,
    takesToken,
  };
}

function ringOverview(
  ring: RingReading,
  { fences, history }: Ring,
  state: ProcessState,
  target: CommandTarget,
  rowsMax: number,
): RingOverview {
  const { gateway } = state;
  const ladder = rolloutOf(ring, stepOverCluster(ring, gateway), target);
  const knocked = foreignTrafficOf(ring);
  const observation = { ...observeRing({ fences, history }, ring, state), knocks: knocked.knocks };
  const ofLeader = clusterRings(gateway).find(({ id }) => id === ring.id);
  const { verdict, signals, findings: ofRing } = ownVerdict(ring, observation, ofLeader);
  // A gateway shows the findings about its process in a separate section.
  const findings = ranked([...ofRing, ...(gateway === undefined ? processFindings(state) : [])]);
  const living = countAlive(ring.members);
  return {
    id: ring.id,
    fences: fences.map(({ config }) => config.name),
    cluster: ring.cluster,
    verdict,
    signals: signals.map(showSignal),
    ...knocked,
    ladder,
    merge: mergeOf(ring, ladder.next, gateway),
    living: { ...living, total: living.own + living.foreign + living.unknown },
    ...tablesOf(ring, ring.next?.against.map(({ objection }) => objection) ?? [], rowsMax),
    ...aboutFindings(findings, verdict),
    facts: factsOf(fences, ring.marks),
    since: time(ring.clock, ring.startedMs),
    observation: toSent(observation),
    ...(gateway === undefined
      ? { handoverFacts: processFactsOf(fences) }
      : { labelHandover: handoverOverCluster(ring.id, gateway) }),
  };
}

function titleOf({ gateway, fences }: ProcessState, [ring, ...others]: readonly RingOverview[]): string {
  if (gateway !== undefined) return `gateway on ${gateway.node}`;
  const count = some(fences.length, 'fence');
  if (ring === undefined) return count;
  if (others.length > 0) return `${count} in ${others.length + 1} rings`;
  const app = fences.length === 1 ? fences[0]?.inspection.gossip?.app() : undefined;
  return `${ring.cluster}, ${app === undefined ? count : `fence of ${shortName(escapeText(app))}`}`;
}
