/** A ring with the labels, ports and roles of tempo-distributed, in which every pod gets a sidecar from `ringfence inject`. */
import type { Test } from 'tap';
import type { Status } from '../../../../src/control/api/status.ts';
import type { Overview } from '../../../../src/report/admin/overview/model.ts';
import { onlyAlerts, testRules } from '../../../deploy/promtool.ts';
import { eventually } from '../../../interop/peers.ts';
import { type Component, GOSSIP_PORT, labelsOf, memberLabelsOf, portsOf, TEMPO } from '../../../lab/chart-shapes.ts';
import { fetchIn } from '../../../lab/http.ts';
import { APP_IMAGE, APP_SECURITY_CONTEXT } from './apps.ts';
import type { Cluster } from './cluster.ts';
import { byCommand } from './injectors.ts';
import type { Pod } from './pod.ts';
import { documents, SERVICE } from './ring.ts';

const RELEASE = 'tempo';
const ADMIN_PORT = 9746;
/** With the default timers, auto takes about two minutes to reach enforce. */
const BOUND_MS = 420_000;

export async function reachesEnforce(t: Test, cluster: Cluster): Promise<void> {
  await cluster.server.call('POST', '/api/v1/namespaces', { metadata: { name: RELEASE } });
  const account = { apiVersion: 'v1', kind: 'ServiceAccount', metadata: { name: RELEASE } };
  await cluster.apply(RELEASE, documents(account, service()));
  const members: Pod[] = [];
  const idle: Pod[] = [];
  await byCommand('--admit-pods')(t, cluster, RELEASE, documents(...TEMPO.components.map(deploymentOf)));
  const podCount = TEMPO.components.reduce((sum, { replicas }) => sum + replicas, 0);
  for (let i = 0; i < podCount; i++) {
    const pod = await cluster.takePod(t, RELEASE);
    await cluster.report(pod, false);
    await pod.start();
    await cluster.report(pod, true);
    const component = TEMPO.components.find(({ name }) => pod.name.startsWith(`${RELEASE}-${name}-`));
    (component?.role === 'idle' ? idle : members).push(pod);
  }
  const all = [...members, ...idle];
  await until('every fence is at enforce', all, stageOf, 'enforce');
  await until('the ring is isolated', members, verdictOf, 'isolated');
  await until('the other pods are idle', idle, verdictOf, 'idle');
  const pages = await Promise.all(all.map((pod) => pod.get(ADMIN_PORT, '/metrics')));
  testRules(t, [onlyAlerts(pages)]);

  const [frontend] = idle as [Pod];
  await fetchIn(frontend.sandbox.host, `http://127.0.0.1:${TEMPO.httpPort}/gossip`, { method: 'POST' });
  await until('the idle pod has joined', [...members, frontend], aliveCountOf, members.length + 1);
  t.equal(await stageOf(frontend), 'enforce', "an idle pod joins at the ring's stage");
}

function until<Value>(what: string, pods: readonly Pod[], read: (pod: Pod) => Promise<Value>, wanted: Value) {
  return eventually(what, BOUND_MS, async () => {
    const found = await Promise.all(pods.map((pod) => read(pod).catch(String)));
    return found.every((one) => one === wanted) ? undefined : pods.map(({ name }, i) => `${name}: ${found[i]}`).join();
  });
}

async function stageOf(pod: Pod): Promise<string | undefined> {
  return (JSON.parse(await pod.get(ADMIN_PORT, '/api/v1/status')) as Status).fences[0]?.stage;
}

async function verdictOf(pod: Pod): Promise<string | undefined> {
  return (JSON.parse(await pod.get(ADMIN_PORT, '/api/v1/overview')) as Overview).verdict.code;
}

async function aliveCountOf(pod: Pod): Promise<number> {
  return (JSON.parse(await pod.get(TEMPO.httpPort, '/')) as { alive: string[] }).alive.length;
}

function service(): object {
  const spec = {
    clusterIP: 'None',
    publishNotReadyAddresses: TEMPO.publishNotReadyAddresses,
    selector: memberLabelsOf(TEMPO, RELEASE),
    ports: [{ port: GOSSIP_PORT }],
  };
  return { apiVersion: 'v1', kind: 'Service', metadata: { name: SERVICE }, spec };
}

function deploymentOf(component: Component): object {
  const labels = labelsOf(TEMPO, RELEASE, component);
  const field = (name: string, fieldPath: string) => ({ name, valueFrom: { fieldRef: { fieldPath } } });
  const container = {
    name: 'app',
    image: APP_IMAGE,
    // A partition owner takes its partition's number from the end of its instance's name.
    args: [`exec dskit-pod $NAME ${component.name}-\${IP##*.} $IP ${SERVICE}`],
    env: [
      field('NAME', 'metadata.name'),
      field('IP', 'status.podIP'),
      { name: 'ROLE', value: component.role },
      { name: 'CLUSTER_LABEL', value: `${RELEASE}.${RELEASE}` },
      { name: 'INGESTER_FLAGS', value: TEMPO.flags.join(' ') },
    ],
    ports: portsOf(TEMPO),
    securityContext: APP_SECURITY_CONTEXT,
  };
  const template = {
    metadata: { labels, annotations: { 'ringfence.dev/stage': 'auto' } },
    spec: {
      serviceAccountName: RELEASE,
      securityContext: { runAsNonRoot: true, runAsUser: 10_001, runAsGroup: 10_001, fsGroup: 10_001 },
      containers: [container],
    },
  };
  const spec = { replicas: component.replicas, selector: { matchLabels: labels }, template };
  return { apiVersion: 'apps/v1', kind: 'Deployment', metadata: { name: `${RELEASE}-${component.name}` }, spec };
}
