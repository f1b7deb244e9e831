/** `ringfence inject` names a member's second gossip port, and the annotation that it prints gives that port a fence. */
import t from 'tap';
import { injectPod } from '../../../src/modes/sidecar/inject.ts';
import { matches } from '../../matches.ts';
import { APP, configOf, type Json, LABELS, member, OPTIONS, objectsOf, podOf, rewrite, workload } from './pods.ts';

const ALERTMANAGER = { ...LABELS, 'app.kubernetes.io/component': 'alertmanager' };
const PORTS = [...APP.ports, { name: 'alert-clu-tcp', containerPort: 9094 }];
const alertmanager = (annotations: object): Json =>
  member(annotations, { containers: [{ ...APP, ports: PORTS }] }, ALERTMANAGER);
const SELECTOR =
  'app.kubernetes.io/component=alertmanager,app.kubernetes.io/instance=tempo,app.kubernetes.io/part-of=memberlist';

t.test('the printed annotation adds a fence that starts at observe, and leaves the first alone', async (t) => {
  const annotations = { 'admit-dns': 'ring.traces.svc', transport: 'dskit' };
  const first = rewrite([workload(alertmanager(annotations))], { settings: { stage: 'enforce' } });
  const warnings = first.outcomes[0]?.warnings?.filter((one) => one.includes('9094'));
  matches(t, warnings, [/^gets no fence on its gossip port 9094\. .* ringfence.dev\/extra-ports: "9094"$/]);

  const [injected] = objectsOf(first.text);
  const before = configOf(podOf(injected)).fences;
  podOf(injected).metadata.annotations['ringfence.dev/extra-ports'] = '9094';
  const { outcomes, text } = rewrite([injected]);
  t.strictSame(outcomes[0]?.warnings, []);
  const [own, extra] = configOf(outcomes[0]?.pod).fences;
  t.strictSame([own], before);
  matches(t, extra, {
    name: 'gossip-9094',
    cluster: 'port-9094.tempo.traces',
    stage: 'auto',
    transparent: { port: 9094 },
    app: { transport: 'auto' },
    admit: { dns: [], pods: { selector: [SELECTOR] } },
  });
  t.equal(rewrite(text).text, text, 'a further run changes nothing');
});

t.test('--set reaches only the pods that list the port, and a sharded Alertmanager causes no warning', async (t) => {
  const pods = [alertmanager({}), member()];
  const { outcomes } = rewrite(
    pods.map((pod) => workload(pod)),
    { settings: { 'extra-ports': '9094' } },
  );
  t.strictSame(
    outcomes.map(({ pod }) => configOf(pod).fences.length),
    [2, 1],
  );
  t.strictSame(rewrite([workload(member({}, {}, ALERTMANAGER))]).outcomes[0]?.warnings, []);
});

t.test("the webhook's extra ring admits the pods of its component", async (t) => {
  const pod = alertmanager({ 'extra-ports': '9094', 'admit-pods': 'app=all' });
  matches(t, injectPod(pod, OPTIONS), {
    rings: [{ admit: { pods: { selector: ['app=all'] } } }, { admit: { pods: { selector: [SELECTOR] } } }],
  });
});

t.test("Tempo's jsonnet is found, and keeps the settings of a ring that was named before", async (t) => {
  const jsonnet = workload(
    member({}, { containers: [{ name: 'app', image: 'tempo' }] }, { 'tempo-gossip-member': 'true' }),
  );
  const fenceOf = (options: object) => configOf(rewrite([jsonnet], options).outcomes[0]?.pod).fences[0];
  matches(t, fenceOf({ settings: { stage: 'enforce' } }), { cluster: 'tempo.gossip-ring.traces', stage: 'auto' });
  matches(t, fenceOf({ all: true, settings: { stage: 'enforce', cluster: 'mine' } }), {
    cluster: 'mine',
    stage: 'enforce',
  });
});
