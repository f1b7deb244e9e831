/** What `ringfence check` reads of a member: its member list and its configuration. The API server is a function here. */
import { ok } from 'node:assert';
import { type Clock, SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { render } from '../../../src/base/terminal/layout.ts';
import { checkCluster, SECOND_LOOK_MS } from '../../../src/commands/check/check.ts';
import { formatReport } from '../../../src/commands/cli/check.ts';
import type { KubernetesApi, PageReader } from '../../../src/inputs/kubernetes/api.ts';
import { matchesSelector } from '../../../src/inputs/kubernetes/selector.ts';
import {
  configOf,
  gatewayOf,
  listOf,
  node,
  type PlayedPod,
  played,
  ring,
} from '../../commands/check/played-cluster.ts';
import { NO_FORWARDS } from '../../commands/check/run-check.ts';
import { alertmanagerPod, podOf } from '../../modes/gateway/pods.ts';
import { assertPrintable, joinSections, sectionsOf } from '../checks.ts';
import { JSON_CHOICES, withOddValues } from '../json.ts';
import { defineTarget } from '../target.ts';

const GATEWAY = gatewayOf('');
const [OURS, THEIRS] = [ring('a', 2), ring('b', 2)];
const ALERTMANAGER = played(alertmanagerPod(), 9094);
const PODS = [...OURS, ...THEIRS, ALERTMANAGER].map((pod) => ({ ...pod, summary: podOf(pod.object) }));

/** The second look comes at once, and the time is never over. */
const CLOCK: Clock = {
  ...SYSTEM_CLOCK,
  after(ms, act) {
    if (ms === SECOND_LOOK_MS) act();
    return () => {};
  },
};

/** The first pod of our ring and the Alertmanager answer with these pages. All others tell the truth. */
function apiOf(members: string, settings: string): KubernetesApi & PageReader {
  return {
    async get(path, { labelSelector, fieldSelector }, take) {
      if (path.endsWith('/nodes')) take(node('node-1'));
      for (const { object, summary, self } of path.endsWith('/pods') ? PODS : []) {
        const isAtAddress = fieldSelector === `status.podIP=${self.Addr}`;
        if (labelSelector === undefined ? isAtAddress : matchesSelector(labelSelector, summary.labels)) take(object);
      }
      return { metadata: { resourceVersion: '7' }, items: [] };
    },
    watch: () => Promise.reject(new Error('a check watches nothing')),
    async page(path) {
      const pod = PODS.find(({ summary }) => path.includes(`/pods/${summary.name}`));
      ok(pod !== undefined, `only pods are asked, not ${path}`);
      if (path.includes('viewKey=') || path.endsWith('/ring')) return pod === PODS[0] ? settings : '{}';
      const isList = path.endsWith('/memberlist') || path.endsWith('/v2/status');
      if (pod === PODS[0] || pod === PODS.at(-1)) return isList ? members : settings;
      return String(pod.pages[isList ? '3200/memberlist' : '3200/status/config']);
    },
  };
}

function pageSeeds(): Buffer[] {
  const selves = (pods: readonly PlayedPod[]) => pods.map(({ self }) => self);
  const stranger = { Name: 'stranger', Addr: 'fd00::1', Port: 7946 };
  const peers = [ALERTMANAGER.self, stranger].map(({ Name, Addr }) => ({ name: Name, address: `${Addr}:9094` }));
  return [
    joinSections(listOf(selves(OURS)), configOf('cluster_label: "a"')),
    joinSections(listOf(selves([...OURS, ...THEIRS])), configOf('cluster_label: b', 'join_members: [a, b]')),
    joinSections(listOf([OURS[0].self, stranger]), configOf('cluster_label_verification_disabled: true')),
    joinSections(
      listOf(selves(OURS), { Now: '2026-01-01T00:00:00Z', Store: { 'collectors/ring': { CodecID: 'ringDesc' } } }),
      JSON.stringify({
        ingesters: {
          'a-9': { addr: '10.9.9.9:9095', timestamp: 1 },
          'b-0': { addr: `${THEIRS[0].self.Addr}:9095`, state: 1 },
        },
        shards: [{ id: 'a-9' }],
      }),
    ),
    joinSections(
      listOf(selves(OURS), {
        Now: '2026-01-01T00:00:00Z',
        Store: { parts: { CodecID: 'partitionRingDesc' }, seed: { CodecID: 'json' } },
      }),
      JSON.stringify({
        partitions: { 0: { state: 2 }, 7: { id: 7, state: 2, stateTimestamp: 1 } },
        owners: { 'a-0': { state: 1 }, 'a-7': { ownedPartition: 7, state: 1, updatedTimestamp: 1 } },
      }),
    ),
    joinSections("This instance doesn't use memberlist.", ''),
    joinSections(
      JSON.stringify({ cluster: { status: 'ready', peers } }),
      JSON.stringify({ spec: { containers: [{ args: ['--cluster.peer=a', '--cluster.label=x'] }] } }),
    ),
  ];
}

export const target = defineTarget({
  choices: JSON_CHOICES,
  quickRuns: 150,
  seeds: () => pageSeeds().map((pages) => [pages]),
  async run(body, odd) {
    const [members = '', settings = ''] = sectionsOf(body).map((page) => withOddValues(page.toString(), odd));
    const api = apiOf(members, settings);
    const report = await checkCluster({
      api,
      forwarder: NO_FORWARDS,
      clock: CLOCK,
      gateway: GATEWAY,
      target: {},
      chart: '',
      onProgress() {},
    });
    ok(report.rings.length === 3, 'no page makes a ring disappear');
    assertPrintable(render(formatReport(report, undefined)));
  },
});
