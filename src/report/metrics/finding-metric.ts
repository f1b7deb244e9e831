/**
 * The metric `ringfence_finding`. It has a series for each active finding. A finding at the level `note` is left out
 * unless it gives a verdict on the ring.
 */
import type { ClusterRing, GatewayState } from '../../control/telemetry/gateway-state.ts';
import { type Finding, isNotable, oneOfEachCode, rowOf } from '../findings/finding.ts';
import { type FindingSources, processFindings } from '../findings/of-process.ts';
import { type Labels, type MetricHead, type MetricValue, one } from './metrics-page.ts';
import type { FenceScrape, RingScrape } from './table.ts';

export const FINDING_METRIC: MetricHead = {
  name: 'ringfence_finding',
  type: 'gauge',
  help: '1 while the finding with this code is active. A series without a ring label applies to the whole process.',
};

export function seriesOf(findings: readonly Finding[], labels: Labels = {}): MetricValue[] {
  return oneOfEachCode(findings.filter(isNotable)).map(({ code }) => one(1, { ...labels, code }));
}

/**
 * Each process exports its own findings. The leader also exports the findings that it derives from the reports of all
 * nodes.
 */
export function findingSeries(sources: FindingSources, scrapes: readonly (RingScrape | FenceScrape)[]): MetricValue[] {
  return [
    ...seriesOf(processFindings(sources)),
    ...scrapes.flatMap((scrape) => {
      // If all apps are down, the fences' view of the ring is stale and must not raise an alert.
      const isStale = scrape.states.every(({ path }) => path.appUp() === false);
      const { findings } = scrape;
      const isCurrent = ({ code, headline }: Finding) => !isStale || headline === undefined || code === 'idle';
      return seriesOf(findings.filter(isCurrent), scrapeLabelsOf(scrape));
    }),
    ...ringsLedBy(sources.gateway).flatMap(({ id, findings = [] }) =>
      seriesOf(
        findings.filter((finding) => rowOf(finding).scope === 'leader'),
        { ring: id },
      ),
    ),
  ];
}

export function scrapeLabelsOf(scrape: RingScrape | FenceScrape): Labels {
  return { ...('fence' in scrape && { fence: scrape.fence.config.name }), ring: scrape.id };
}

/** Returns the rings of the whole cluster if this gateway is the leader. */
export function ringsLedBy(gateway: GatewayState | undefined): readonly ClusterRing[] {
  const cluster = gateway?.cluster();
  return cluster !== undefined && 'isLeader' in cluster && cluster.isLeader ? cluster.rings : [];
}
