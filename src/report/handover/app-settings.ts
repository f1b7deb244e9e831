/** Where each app sets its cluster label. docs/operate/labels.md repeats the keys, for users of sidecars. Pure. */

import type { LabelChange } from '../../control/api/summaries.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { matchesSelector } from '../../inputs/kubernetes/selector.ts';
import { sentences } from '../findings/words.ts';

/** Follows every advice to set or change a cluster label, unless the fences are known to translate it. */
export const LABEL_CHANGE_RISK =
  'Setting or changing a label in one rollout splits the ring, unless it has fences at enforce (docs/operate/labels.md).';

interface ChartValue {
  /** Matches the Kubernetes labels of the chart's member pods. */
  readonly selector: string;
  readonly chart: string;
  /** As `helm --set` takes it, so a dot within one key is escaped. */
  readonly key: string;
  readonly note?: string;
}

const NAME = 'app.kubernetes.io/name';
/** The operators and Bitnami's charts use the same app names, but do not set this Kubernetes label. */
const MEMBER = 'app.kubernetes.io/part-of=memberlist';
const ALERTMANAGER_NOTE = 'It needs Alertmanager 0.26 or later.';

/** The first row that matches applies. */
const CHART_VALUES: readonly ChartValue[] = [
  {
    selector: `${NAME}=tempo,${MEMBER}`,
    chart: 'tempo-distributed',
    key: 'tempo.structuredConfig.memberlist.cluster_label',
    note: 'With useExternalConfig, the chart ignores it, so add cluster_label to your own configuration instead.',
  },
  {
    selector: `${NAME}=loki,${MEMBER}`,
    chart: 'loki',
    key: 'loki.structuredConfig.memberlist.cluster_label',
    note: 'If loki.generatedConfigObjectName is empty, the chart ignores it, so add cluster_label to your own configuration instead.',
  },
  {
    selector: `${NAME}=mimir,${MEMBER}`,
    chart: 'mimir-distributed',
    key: 'mimir.structuredConfig.memberlist.cluster_label',
  },
  { selector: `${NAME}=pyroscope`, chart: 'pyroscope', key: 'pyroscope.extraArgs.memberlist\\.cluster-label' },
  {
    selector: `${NAME}=grafana`,
    chart: 'grafana',
    key: 'grafana\\.ini.unified_alerting.ha_label',
  },
  {
    selector: 'alertmanager,app.kubernetes.io/managed-by=prometheus-operator',
    chart: 'kube-prometheus-stack',
    key: 'alertmanager.alertmanagerSpec.clusterLabel',
    note: `Without that chart, set spec.clusterLabel in the Alertmanager object. ${ALERTMANAGER_NOTE}`,
  },
  {
    selector: `${NAME}=alertmanager`,
    chart: 'alertmanager',
    key: 'extraArgs.cluster\\.label',
    note: ALERTMANAGER_NOTE,
  },
];

/** A pod's labels do not reliably show its app's version, so a row applies until the app sends a cluster label. */
const APPS_WITHOUT_SETTING: readonly { readonly selector: string; readonly app: string }[] = [
  { selector: `${NAME}=cortex`, app: 'Cortex up to 1.21' },
  { selector: 'app=weaviate', app: 'Weaviate' },
];

type PodLabels = readonly Readonly<Record<string, string>>[];

/** Returns the name of an app in these pods that cannot set a cluster label. */
export function appWithoutSetting(pods: PodLabels): string | undefined {
  return APPS_WITHOUT_SETTING.find(({ selector }) => pods.some((labels) => matchesSelector(selector, labels)))?.app;
}

/** Returns the change that gives `label` to the apps in pods with these Kubernetes labels. */
export function labelChangeOf(label: string, pods: PodLabels): LabelChange {
  const rows = new Set(pods.map((labels) => CHART_VALUES.find(({ selector }) => matchesSelector(selector, labels))));
  const [row] = rows;
  // One chart's value would miss the members of another chart.
  if (row === undefined || rows.size > 1) {
    const text = `Set the cluster label ${label} in every member, with memberlist.cluster_label (Tempo, Loki, Mimir, Pyroscope), --cluster.label (Alertmanager) or ha_label (Grafana). Weaviate, and Cortex up to 1.21, have no such setting. For chart values, see docs/operate/labels.md.`;
    return { label, text };
  }
  const text = sentences(`Set this value in the Helm chart ${row.chart}.`, row.note ?? false);
  return { label, text, helmFlag: `--set-string ${shellWord(row.key)}=${label}` };
}
