/** An app that gossips on another port than its pod declares. */
import t from 'tap';
import type { FenceState } from '../../../../src/control/fence/state.ts';
import { START_WITHIN_MS } from '../../../../src/control/fence/unused-port.ts';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { knownAppOf } from '../../../../src/modes/gateway/members/known-apps.ts';
import { predictMovedPort, surveyPods } from '../../../../src/modes/gateway/members/survey.ts';
import { type PodOrigin, planPod } from '../../../../src/modes/gateway/plan.ts';
import { AppPorts } from '../../../../src/modes/gateway/ports/app-ports.ts';
import { type PodSockets, READ_INTERVAL_MS } from '../../../../src/modes/gateway/ports/moved-port.ts';
import { matches } from '../../../matches.ts';
import { makePod, podOf } from '../pods.ts';

const GATEWAY = parseConfig('gateway: {}', 'g.yaml', {}).gateway as GatewayFile;
const LOKI = {
  'app.kubernetes.io/name': 'loki',
  'app.kubernetes.io/instance': 'loki',
  'app.kubernetes.io/part-of': 'memberlist',
};
const MOVED = { expected: 7946, actual: 7947, annotation: '7947' };

function lokiPod(args: readonly string[] = [], annotations: Record<string, string> = {}): Pod {
  const ports = [
    { name: 'http-memberlist', containerPort: 7946 },
    { name: 'grpc', containerPort: 9095 },
  ];
  const pod = podOf(makePod('loki-0', LOKI, [], { spec: { containers: [{ name: 'loki', args, ports }] } }));
  return { ...pod, annotations };
}

/** The sockets at the `reading`-th reading. */
type Sockets = (reading: number) => Partial<PodSockets>;

const dialling =
  (remotePort: number): Sockets =>
  (reading) => ({ tcpListeners: [9095, remotePort], closed: [{ id: `${reading}`, remotePort }] });
const TCP_AND_UDP: Sockets = () => ({ tcpListeners: [7947], udpPorts: [7947] });

/** Watches a pod whose gossip port is closed. */
function watch(
  sockets: Sockets,
  { pod = lokiPod(), ringStages = [] as string[], origin = {} as PodOrigin, listens = false } = {},
) {
  const known = { pod, origin, namespaceAnnotations: {} };
  const planned = { ...known, plan: planPod(known, GATEWAY) };
  const unusedPort = { isUnused: () => true, ringStages: () => ringStages };
  const fence = {
    config: planned.plan.fences[0],
    adoption: { unusedPort, machine: { starting: () => true } },
  } as unknown as FenceState;
  let readings = 0;
  const readSockets = () => ({ tcpListeners: [], udpPorts: [], closed: [], ...sockets(readings++) });
  const ports = new AppPorts('ns', { isClusterCurrent: () => true, listens: () => listens, readSockets }, 0);
  let changes = 0;
  for (let nowMs = 0; nowMs < START_WITHIN_MS + 6 * READ_INTERVAL_MS; nowMs += 1_000)
    if (ports.check(planned, planned.plan.fences.length > 0 ? [fence] : [], nowMs)) changes++;
  const fences = ports.dropUnneededFences(planned).fences.length;
  return { ...ports.otherPorts(planned.plan), fences, readings, changes };
}

t.test("the app's port is found in its sockets or its arguments", async (t) => {
  matches(t, watch(dialling(7947)), { ring: 'loki.default', moved: MOVED }, 'dskit');
  matches(t, watch(TCP_AND_UDP), { moved: MOVED }, "memberlist's own transport");
  for (const args of [['-memberlist.bind-port=7947'], ['--memberlist.bind-port', '7947']]) {
    const pod = lokiPod(args);
    matches(
      t,
      watch(() => ({ tcpListeners: [7947] }), { pod }),
      { moved: MOVED },
      args.join(' '),
    );
    t.equal(watch(() => ({}), { pod }).moved, undefined, 'an idle pod has the flag too');
  }
});

t.test('an idle pod is not reported', async (t) => {
  const lone = watch(() => ({ tcpListeners: [9095, 15_090] }));
  t.strictSame([lone.moved, lone.undeclared], [undefined, [15_090]], 'an undeclared port alone is only listed');
  t.equal(watch(dialling(9095)).moved, undefined, 'a declared port');
  const closedOnce: Sockets = (reading) => dialling(9096)(Math.min(reading, 1));
  t.equal(watch(closedOnce).moved, undefined, 'gRPC on an undeclared port, whose peer has restarted');
  t.equal(watch(TCP_AND_UDP, { ringStages: ['enforce'] }).moved, undefined, 'the rest of its ring gossips');
});

t.test('a detected app keeps its fence, so that its ring reports the port', async (t) => {
  const labels = { 'app.kubernetes.io/name': 'alertmanager', 'app.kubernetes.io/instance': 'am' };
  const pod: Pod = { ...podOf(makePod('am-0', labels, [['mesh-tcp', 9094]], {})), ready: true };
  const origin = { app: knownAppOf(pod) } as PodOrigin;
  t.equal(watch(() => ({}), { pod, origin }).fences, 0);
  t.equal(watch(() => ({}), { pod, origin, ringStages: ['observe'] }).fences, 1, 'the rest of its ring gossips');
  matches(t, watch(TCP_AND_UDP, { pod, origin }), { fences: 1, moved: { expected: 9094, actual: 7947 } });
});

t.test('the dry run predicts it, and the annotation fixes it', async (t) => {
  const survey = (annotations = {}) => {
    const pod = lokiPod(['-memberlist.bind-port=7947'], annotations);
    return surveyPods([{ pod, namespaceAnnotations: {} }], GATEWAY).rings.flatMap(({ members }) => members);
  };
  t.strictSame(survey().map(predictMovedPort), [MOVED]);
  const fixed = survey({ port: MOVED.annotation });
  t.strictSame(fixed.map(predictMovedPort), [undefined]);
  matches(t, fixed, [{ fence: { cluster: 'loki.default', mode: { port: 7947 } }, unfencedPorts: [] }]);
});

t.test(
  "sockets are read at intervals until the port is found, and only where the app's port can have moved",
  async (t) => {
    matches(
      t,
      watch(() => ({})),
      { readings: 6, changes: 1 },
    );
    matches(t, watch(TCP_AND_UDP), { readings: 1, changes: 1 });
    matches(t, watch(dialling(7947)), { readings: 3, changes: 2 }, 'finding the port causes a new plan');
    const others = [{ listens: true }, { origin: { siblingOf: [] } }];
    for (const other of others) t.equal(watch(TCP_AND_UDP, other).readings, 0, Object.keys(other).join());
    t.equal(watch(() => ({})).ring, undefined, 'a pod without other listeners has nothing to report');
  },
);
