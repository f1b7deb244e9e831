/** The rules for Prometheus. The table of findings gives most of them; the `runbook_url`s of those written out here point to docs/oncall/alerts.md. */
import { LONG_DOWNTIME_MS } from '../../src/control/telemetry/downtime.ts';
import { FINDING_CODES, FINDINGS, type FindingCode } from '../../src/report/findings/table.ts';
import {
  aggregate,
  BEFORE_A_STEP,
  block,
  EVERYWHERE,
  having,
  INSTALLATION,
  NEXT_STAGES,
  type PerRing,
  REMEMBERED,
  RING,
  RING_GAUGES,
  type RingGauge,
  ringGauge,
  safeToEnter,
  select,
  TARGET,
  unheard,
  withRing,
} from './queries.ts';

export interface Alert {
  readonly name: string;
  readonly severity: 'critical' | 'warning' | 'info';
  readonly expr: string;
  readonly for: string;
  /** Set if the alert is never about a ring. */
  readonly isAboutProcess?: boolean;
  readonly summary: string;
  /** What it means, then what to do. */
  readonly description: string;
}

const recordOf = (metric: RingGauge): string => `ring:${metric}:${RING_GAUGES[metric].operator}`;

const perRing: PerRing = (metric, matcher) =>
  matcher === undefined ? recordOf(metric) : `sum by (${RING}) (${select(recordOf(metric), matcher)})`;

export const THE_RING = '{{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}';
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

const appsUp = block(withRing(EVERYWHERE, 'ringfence_app_up'));

const fencesInUse = `ringfence_fences - ${block(withRing(EVERYWHERE, 'ringfence_app_idle'))}`;

/** If no app of a ring gossips, its fences may guard the wrong port. So idle apps are exempt only while another app of the ring is up. */
const onlyIdleAppsAreDown = `${block(fencesInUse)} <= ${appsUp}\nand on (${RING}) ${appsUp} > 0`;

export function codesOfAlert(name: string): readonly FindingCode[] {
  return FINDING_CODES.filter((code) => FINDINGS[code].alert?.name === name);
}

/** Rings in which one of these findings is active. */
function standing(codes: readonly FindingCode[]): string {
  return having(EVERYWHERE, codes);
}

/** The rule of the alert that the table gives for a code. It is silent while one of `unless` stands. */
function ruleOf(code: FindingCode, unless: readonly FindingCode[] = []): Omit<Alert, 'summary' | 'description'> {
  const { alert } = FINDINGS[code];
  if (alert === undefined) throw new Error(`the finding ${code} has no alert`);
  const expr = [codesOfAlert(alert.name), ...(unless.length > 0 ? [unless] : [])].map(standing).join(' unless ');
  return { ...alert, expr };
}

/** Finds the gateways, including those that have never responded. */
const gateways = `last_over_time(ringfence_gateway_pods[${REMEMBERED}]) or up{container="gateway"}`;

/** Gateways that nobody needs now, because their node is down or runs no member. Without a leader, that is unknown. */
const unneededGateways = [
  `up{node!=""} and on (${TARGET}) (${gateways})`,
  `and on (${INSTALLATION}) ringfence_node_members`,
  `unless on (${INSTALLATION}, node) label_replace(ringfence_node_members > 0, "node", "$1", "member_node", "(.*)")`,
].join('\n');

/** Sidecars have no leader that knows their nodes, so this uses kube-state-metrics, if it is installed. */
const downNodes = 'kube_node_status_condition{condition="Ready", status="unknown"} == 1';

export const DOWN_ALERT: Alert = {
  name: 'RingfenceDown',
  severity: 'critical',
  expr: [
    block(silent),
    `unless on (${TARGET}) ${block(webhooks)}`,
    `unless on (${TARGET}) ${block(unneededGateways)}`,
    `unless on (cluster, node) ${downNodes}`,
  ].join('\n'),
  isAboutProcess: true,
  for: '2m',
  summary: `Ringfence is not responding at ${THE_TARGET}.`,
  description:
    'If the process is down, its apps may be cut off from their rings or gossiping unprotected. Check its log, and restart it.',
};

// Commands never hold the ring's name: a pod's annotation can choose it, and people paste commands.
const WRITTEN_ALERTS: readonly Alert[] = [
  {
    ...ruleOf('merged'),
    summary: `Members of another cluster are alive in ring ${THE_RING}.`,
    description:
      'Data may reach the wrong cluster. Run `ringfence status` to see the foreign members and how they joined. Then separate the rings with an allowlist and quarantine.',
  },
  {
    ...ruleOf('foreign_instances', ['merged']),
    summary: `The hash rings of ${THE_RING} contain another cluster's instances.`,
    description:
      "Data may reach the wrong cluster. Run `ringfence status` to list the instances. Then turn on quarantine, or forget them on the app's ring page.",
  },
  {
    ...ruleOf('split'),
    summary: `Ring ${THE_RING} is split.`,
    description:
      'Some members are running but not gossiping with the rest of the ring. Run `ringfence status` to see the halves, and `ringfence rejoin` to join them without a restart.',
  },
  {
    ...ruleOf('merge_suspected', ['merged', 'foreign_instances']),
    summary: `Ring ${THE_RING} has members or instances that may belong to another cluster.`,
    description:
      'Run `ringfence status` to list them. If they are yours, add them to `admit`. Otherwise separate the rings.',
  },
  {
    name: 'RingfenceForeignerKnocking',
    severity: 'warning',
    expr: `sum by (${RING}) (increase(ringfence_knocks_total[5m])) > 0`,
    for: '15m',
    summary: `A foreign sender keeps sending gossip to ring ${THE_RING}.`,
    description:
      "Fences reject this traffic, except at observe. Run `ringfence status` to see the sender. If it is yours, add it to `admit` or give it a fence. Otherwise remove your address from the sender's cluster.",
  },
  {
    ...ruleOf('not_protected'),
    summary: `Ring ${THE_RING} is not protected yet.`,
    description:
      'Fences below enforce allow unlabelled gossip. At observe they allow all gossip. Run `ringfence status --fleet` to see which members block the next stage.',
  },
  {
    name: 'RingfenceSafeToAdvance',
    severity: 'info',
    expr: `${aggregate('sum', `${RING}, to`, safeSteps.join('\nor '))}\nunless on (${RING})\n${unheard(EVERYWHERE)}\nunless on (${RING}) ${standing(BEFORE_A_STEP)}`,
    for: '10m',
    summary: `Ring ${THE_RING} can safely advance to {{ $labels.to }}.`,
    description:
      'Every fence at the lowest stage reports that advancing is safe. Run `ringfence stage {{ $labels.to }}` on each of those fences (add `--ring` on a gateway), or set `stage: auto`.',
  },
  {
    name: 'RingfenceFenceWithoutApp',
    severity: 'warning',
    expr: `ringfence_fences > ${appsUp}\nunless ${block(onlyIdleAppsAreDown)}`,
    for: '10m',
    summary: `A fence of ring ${THE_RING} cannot reach its app, at ${THE_TARGET}.`,
    description:
      "Either this member has dropped out of the ring, or none of the ring's apps gossip. Run `ringfence status` on that sidecar or gateway to identify the app, and check that it is running and listening on the gossip port.",
  },
  {
    name: 'RingfenceAppWithoutFence',
    severity: 'warning',
    expr: `${perRing('ringfence_members', 'state="alive"')} - sum by (${RING}) ${block(fencesInUse)} > 0\nunless ${standing(['merged'])}`,
    for: '15m',
    summary: `Ring ${THE_RING} has more live members than fences.`,
    description:
      'Foreign members can join through a member that has no fence. Run `ringfence status --fleet` to find it. If every member has a fence, check that Prometheus scrapes them all.',
  },
  DOWN_ALERT,
  {
    name: 'RingfenceWasAway',
    severity: 'warning',
    expr: `${aggregate('max', RING, withRing(EVERYWHERE, 'ringfence_away_seconds'))} > ${LONG_DOWNTIME_MS / 1_000}`,
    for: '1m',
    summary: `A fence of ring ${THE_RING} was down, frozen or starved of CPU for more than ${LONG_DOWNTIME_MS / 1_000} s in the last hour.`,
    description:
      'Run `ringfence status` to see the downtime, and how much traffic the kernel fallback forwarded or dropped. Check for restarts, and check the memory and CPU limits.',
  },
  {
    name: 'RingfencePodsWaiting',
    severity: 'warning',
    expr: 'ringfence_gateway_pods{state="waiting"} > 0 or ringfence_finding{code="pods_waiting"}',
    for: '5m',
    summary: `{{ with $labels.ring }}Ring {{ . }}{{ else }}Gateway ${THE_TARGET}{{ end }} has pods that are waiting for a fence.`,
    description:
      'A pod normally gets its fence within a second. Run `ringfence status` in that gateway to see each pod and the cause.',
  },
  {
    ...ruleOf('keys_wrong'),
    summary: `Fences of ring ${THE_RING} cannot decrypt its gossip with their keys.`,
    description:
      "Gossip is forwarded without inspection, so the malformed-message filter (shield), quarantine and merge detection do not work. Run `ringfence status` to see whether the app or `encryption.keyFiles` lacks the ring's key.",
  },
  {
    ...ruleOf('member_key_differs'),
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
        `or ${having(EVERYWHERE, ['admission_stale'])}`,
      ].join('\n'),
    ),
    for: '5m',
    summary: `Fences of ring ${THE_RING} cannot discover new members.`,
    description:
      'DNS or the API server is failing, or an `admit.dns` name has no addresses, so new members may be rejected. Run `ringfence status` to see the name and the error.',
  },
  {
    name: 'RingfenceReloadFailed',
    severity: 'warning',
    expr: `max by (${RING}) (ringfence_fences and on (${TARGET}) ringfence_config_last_reload_successful == 0)`,
    for: '5m',
    summary: `Fences of ring ${THE_RING} could not reload their configuration file.`,
    description:
      'The previous settings still apply. Run `ringfence status` to see the error, and correct the file before the fences restart.',
  },
  {
    ...ruleOf('certificate_problem'),
    summary: `A fence of ring ${THE_RING} has a certificate that is unusable or expires within a day.`,
    description:
      'Without a valid certificate, its member is cut off. Run `ringfence status` to see the cause, and renew the certificate.',
  },
];

/** The text of whichever of `codes` the alert is about. */
export function byCode(codes: readonly FindingCode[], key: 'summary' | 'remedy'): string {
  const cases = codes.map((code) => `{{ if eq $labels.code "${code}" }}${FINDINGS[code][key]}{{ end }}`);
  return codes.length === 1 ? codes.map((code) => FINDINGS[code][key]).join() : cases.join('');
}

/** Every other alert of the table. It has the label `code`, and docs/oncall/findings.md is its runbook. */
export const FINDING_ALERTS: readonly Alert[] = FINDING_CODES.flatMap((code) => {
  const { alert, scope } = FINDINGS[code];
  if (alert === undefined || WRITTEN_ALERTS.some(({ name }) => name === alert.name)) return [];
  const codes = codesOfAlert(alert.name);
  if (codes[0] !== code) return [];
  const where = scope === 'process' ? '{{ with $labels.cluster }}In {{ . }}: {{ end }}' : `Ring ${THE_RING}: `;
  return {
    ...alert,
    expr: having(EVERYWHERE, codes, `${RING}, code`),
    isAboutProcess: codes.every((one) => FINDINGS[one].scope === 'process'),
    summary: `${where}${byCode(codes, 'summary')}`,
    description: `${scope === 'process' ? '' : 'Run `ringfence status` for the details. '}${byCode(codes, 'remedy')}`,
  };
});

export const ALERTS: readonly Alert[] = [...WRITTEN_ALERTS, ...FINDING_ALERTS];

/** A path below docs/oncall. */
export function runbookOf({ name }: Pick<Alert, 'name'>): string {
  return `${FINDING_ALERTS.some((one) => one.name === name) ? 'findings' : 'alerts'}.md#${name.toLowerCase()}`;
}

/** Long enough to bridge a restart, which would otherwise change the labels of an alert that is firing. */
const NAMESPACE_KEPT = '1h';

const reportedNamespaces = [
  `last_over_time(ringfence_ring_info[${NAMESPACE_KEPT}])`,
  `or label_replace(last_over_time(ringfence_fences{fence!="", namespace!=""}[${NAMESPACE_KEPT}]), "ring_namespace", "$1", "namespace", "(.*)")`,
].join('\n');

/** One series for each ring, with the namespace that most processes report. A sidecar runs in its ring's namespace. */
export const NAMESPACE_RECORD = {
  record: 'ring:ringfence_ring_info:group',
  expr: `group by (${RING}, ring_namespace) ${block(
    `topk by (${RING}) (1, count by (${RING}, ring_namespace) ${block(reportedNamespaces)})`,
  )}`,
};

/** Adds the label `ring_namespace`. A ring whose namespace is unknown, such as one on hosts, still alerts. */
function withNamespace(expr: string): string {
  const join = `* on (${RING}) group_left (ring_namespace) ${NAMESPACE_RECORD.record}`;
  return `${block(expr)} ${join}\nor ignoring (ring_namespace) ${block(expr)}`;
}

/** `runbook` is a path below docs/oncall. The rule's group must start with NAMESPACE_RECORD. */
export function alertRule(alert: Alert, runbook: string): object {
  const { name, severity, summary, description, expr, for: lasts, isAboutProcess } = alert;
  return {
    alert: name,
    expr: isAboutProcess ? expr : withNamespace(expr),
    for: lasts,
    labels: { severity },
    annotations: { summary, description, runbook_url: `docs/oncall/${runbook}` },
  };
}

/** One group, because its rules run in order: the alerts read what was just recorded. */
export function ruleGroups(): object {
  const records = (Object.keys(RING_GAUGES) as RingGauge[]).map((metric) => ({
    record: recordOf(metric),
    expr: ringGauge(EVERYWHERE, metric),
  }));
  const alerts = ALERTS.map((alert) => alertRule(alert, runbookOf(alert)));
  return { groups: [{ name: 'ringfence', rules: [NAMESPACE_RECORD, ...records, ...alerts] }] };
}
