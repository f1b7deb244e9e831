/** The rules for Prometheus. Each alert has a heading of its name in docs/monitoring.md. */
import { LONG_AWAY_MS } from '../../src/control/telemetry/away.ts';
import {
  aggregate,
  block,
  EVERYWHERE,
  merged,
  NEXT_STAGES,
  type PerRing,
  REMEMBERED,
  RING,
  RING_GAUGES,
  type RingGauge,
  ringGauge,
  safeToEnter,
  select,
  suspected,
  TARGET,
  unheard,
  withRing,
} from './queries.ts';

interface Alert {
  readonly name: string;
  readonly severity: 'critical' | 'warning' | 'info';
  readonly expr: string;
  readonly for: string;
  readonly summary: string;
  /** What it means, then what to do. */
  readonly description: string;
}

const recordOf = (metric: RingGauge): string => `ring:${metric}:${RING_GAUGES[metric].operator}`;

const perRing: PerRing = (metric, matcher) =>
  matcher === undefined ? recordOf(metric) : `sum by (${RING}) (${select(recordOf(metric), matcher)})`;

const THE_RING = '{{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}';
const THE_TARGET = '{{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}';

const safeSteps = NEXT_STAGES.map(
  (to) => `label_replace(${safeToEnter(perRing, to).replaceAll('\n', '\n  ')}, "to", "${to}", "", "")`,
);

const silent = [
  `up == 0 and on (${TARGET}) last_over_time(ringfence_build_info[${REMEMBERED}])`,
  'up{job=~"(.*/)?ringfence"} == 0',
  'up{container="ringfence"} == 0',
].join('\nor ');

/** Finds the webhook's replicas. They export a version like fences do, but carry no gossip. */
const webhooks = `last_over_time(ringfence_webhook_failures_total[${REMEMBERED}])\nor up{container="webhook"}`;

const foreignInstances = `${perRing('ringfence_foreign_instances')} > 0`;

// Commands never hold the ring's name: a pod's annotation can choose it, and people paste commands.
export const ALERTS: readonly Alert[] = [
  {
    name: 'RingfenceRingsMerged',
    severity: 'critical',
    expr: merged(perRing),
    for: '1m',
    summary: `Members of another cluster are alive in ring ${THE_RING}.`,
    description:
      'Data may reach the wrong cluster. Run `ringfence status` to see who they are and who brought them, then split the rings with admission rules and quarantine.',
  },
  {
    name: 'RingfenceForeignInstances',
    severity: 'critical',
    expr: `${foreignInstances}\nunless (${merged(perRing)})`,
    for: '5m',
    summary: `Instances of another cluster are in the dskit rings of ${THE_RING}.`,
    description:
      "Data may reach the wrong cluster. Run `ringfence status` to see them, then turn quarantine on, or forget them on the app's ring page.",
  },
  {
    name: 'RingfenceRingSplit',
    severity: 'critical',
    expr: `${perRing('ringfence_split_members')} > 0`,
    for: '2m',
    summary: `Ring ${THE_RING} is split.`,
    description:
      'Listed members run, and do not gossip with the others. Run `ringfence status` to see the halves, and `ringfence rejoin` to join them without a restart.',
  },
  {
    name: 'RingfenceMergeSuspected',
    severity: 'warning',
    expr: `${block(suspected(perRing))}\nunless (${merged(perRing)})\nunless (${foreignInstances})`,
    for: '5m',
    summary: `Ring ${THE_RING} has members or instances that do not look like its own.`,
    description:
      'Run `ringfence status` to see who they are. If they are yours, add them to `admit`; if not, split the rings.',
  },
  {
    name: 'RingfenceForeignerKnocking',
    severity: 'warning',
    expr: `sum by (${RING}) (increase(ringfence_knocks_total[5m])) > 0`,
    for: '15m',
    summary: `A foreign sender keeps sending gossip to ring ${THE_RING}.`,
    description:
      'Fences reject these frames, except at observe. Run `ringfence status` to see the sender. If it is yours, admit it or give it a fence; if not, make its cluster forget the address.',
  },
  {
    name: 'RingfenceNotProtected',
    severity: 'warning',
    expr: `${perRing('ringfence_stage', 'stage!="enforce"')} > 0`,
    for: '1h',
    summary: `Ring ${THE_RING} is not protected yet.`,
    description:
      'Fences below enforce let unlabelled frames in, and at observe all frames. Run `ringfence status --fleet` to see which members block the next stage.',
  },
  {
    name: 'RingfenceSafeToAdvance',
    severity: 'info',
    expr: `${aggregate('sum', `${RING}, to`, safeSteps.join('\nor '))}\nunless on (${RING})\n${unheard(EVERYWHERE)}`,
    for: '10m',
    summary: `Ring ${THE_RING} can safely advance to {{ $labels.to }}.`,
    description:
      'Every fence that has this step to take calls it safe. Run `ringfence stage {{ $labels.to }}` at each of them (at a gateway with `--ring`), or set `stage: auto`.',
  },
  {
    name: 'RingfenceFenceWithoutApp',
    severity: 'warning',
    expr: `ringfence_fences > ${block(withRing(EVERYWHERE, 'ringfence_app_up'))}`,
    for: '10m',
    summary: `A fence of ring ${THE_RING} does not reach its app, at ${THE_TARGET}.`,
    description:
      'That member is out of the ring. Run `ringfence status` there to see which app it is, and check that it runs and listens on the gossip port.',
  },
  {
    name: 'RingfenceAppWithoutFence',
    severity: 'warning',
    expr: `${perRing('ringfence_members', 'state="alive"')} - sum by (${RING}) (ringfence_fences) > 0\nunless (${merged(perRing)})`,
    for: '15m',
    summary: `Ring ${THE_RING} has more living members than fences.`,
    description:
      'Foreigners can enter through a member without a fence. Run `ringfence status --fleet` to find it. If all have a fence, Prometheus does not scrape them all.',
  },
  {
    name: 'RingfenceDown',
    severity: 'critical',
    expr: `${block(silent)}\nunless on (${TARGET}) ${block(webhooks)}`,
    for: '2m',
    summary: `Ringfence does not answer at ${THE_TARGET}.`,
    description:
      'If the process is down, its apps are cut off from their rings, or gossip unfenced. Read its log, and start it again.',
  },
  {
    name: 'RingfenceWasAway',
    severity: 'warning',
    expr: `${aggregate('max', RING, withRing(EVERYWHERE, 'ringfence_away_seconds'))} > ${LONG_AWAY_MS / 1_000}`,
    for: '1m',
    summary: `A fence of ring ${THE_RING} was down, frozen or short of CPU for more than ${LONG_AWAY_MS / 1_000} s within an hour.`,
    description:
      'Run `ringfence status` to see for how long, and what the kernel passed unread and dropped meanwhile. Look for restarts, and for limits on memory and CPU.',
  },
  {
    name: 'RingfencePodsWaiting',
    severity: 'warning',
    expr: 'ringfence_gateway_pods{state="waiting"} > 0',
    for: '5m',
    summary: `Gateway ${THE_TARGET} has pods that wait for their fence.`,
    description:
      'A pod normally gets its fence within a second. Run `ringfence status` there to see each pod and the cause.',
  },
  {
    name: 'RingfenceKeysOpenNothing',
    severity: 'warning',
    expr: `${perRing('ringfence_gossip_keys_mismatch')} > 0`,
    for: '5m',
    summary: `Fences of ring ${THE_RING} have keys that decrypt none of its gossip.`,
    description:
      "Gossip passes unread, so the shield, quarantine and merge alarms miss it. Run `ringfence status` to see whether the app or `encryption.keyFiles` lacks the ring's key.",
  },
  {
    name: 'RingfenceMemberKeyDiffers',
    severity: 'warning',
    expr: `${perRing('ringfence_members_key_mismatch')} > 0`,
    for: '5m',
    summary: `A member cannot join ring ${THE_RING}, because its gossip key differs.`,
    description: "Run `ringfence status` to see its address, and give its app the ring's current key.",
  },
  {
    name: 'RingfenceAdmissionStale',
    severity: 'warning',
    expr: aggregate(
      'max',
      RING,
      [
        `${block(withRing(EVERYWHERE, 'ringfence_admission_dns_addresses'))} == 0`,
        `or time() - ${block(withRing(EVERYWHERE, 'ringfence_admission_dns_last_success_timestamp_seconds'))} > 300`,
        `or time() - ${block(withRing(EVERYWHERE, 'ringfence_admission_pods_last_success_timestamp_seconds'))} > 300`,
        `or ringfence_fences and on (${TARGET}) ringfence_gateway_api_problem == 1`,
      ].join('\n'),
    ),
    for: '5m',
    summary: `Fences of ring ${THE_RING} do not learn of new members.`,
    description:
      'DNS or the API server fails, or a name lists nobody, so new members may be rejected. Run `ringfence status` to see the name and the error.',
  },
  {
    name: 'RingfenceReloadFailed',
    severity: 'warning',
    expr: `max by (${RING}) (ringfence_fences and on (${TARGET}) ringfence_config_last_reload_successful == 0)`,
    for: '5m',
    summary: `Fences of ring ${THE_RING} could not reload their configuration file.`,
    description:
      'They run with their earlier settings. Run `ringfence status` to see why, and correct the file before they restart.',
  },
  {
    name: 'RingfenceCertificateProblem',
    severity: 'warning',
    expr: `${aggregate('max', RING, withRing(EVERYWHERE, 'ringfence_tls_problem'))} > 0`,
    for: '5m',
    summary: `A fence of ring ${THE_RING} has a certificate that is unusable or expires within a day.`,
    description:
      'Without a valid certificate its member is cut off. Run `ringfence status` to see the cause, and renew the files.',
  },
];

/** One group, because its rules run in order: the alerts read what was just recorded. */
export function ruleGroups(): object {
  const records = (Object.keys(RING_GAUGES) as RingGauge[]).map((metric) => ({
    record: recordOf(metric),
    expr: ringGauge(EVERYWHERE, metric),
  }));
  const alerts = ALERTS.map(({ name, severity, summary, description, ...condition }) => ({
    alert: name,
    ...condition,
    labels: { severity },
    annotations: { summary, description, runbook_url: `docs/monitoring.md#${name.toLowerCase()}` },
  }));
  return { groups: [{ name: 'ringfence', rules: [...records, ...alerts] }] };
}
