import type { Test } from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { AppNamings } from '../../../src/modes/gateway/members/app-namings.ts';
import { setUp } from './mock-gateway.ts';
import { alertmanagerPod, bitnamiTempoPod, cortexAlertmanagerPod, makePod, podOf } from './pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const JSONNET = { 'tempo-gossip-member': 'true' };

export const PODS: readonly Pod[] = [
  alertmanagerPod({ name: 'alertmanager' }),
  bitnamiTempoPod({ name: 'bitnami' }),
  makePod(
    'bitnami-sibling',
    { 'app.kubernetes.io/name': 'grafana-tempo', 'app.kubernetes.io/instance': 'traces' },
    [],
    {},
  ),
  cortexAlertmanagerPod({ name: 'cortex', annotations: { 'ringfence.dev/extra-ports': '9094' } }),
  makePod('jsonnet', JSONNET, [], {}),
  makePod('jsonnet-labelled', { ...JSONNET, ...MEMBER }, [], {}),
  bitnamiTempoPod({ name: 'selected', labels: { ...MEMBER, 'app.kubernetes.io/instance': 'old' } }),
].map(podOf);

/** The fences that the previous revision of KNOWN_APPS gives these pods too, as `POD RING`. */
export const OLD_FENCES = [
  'alertmanager alertmanager.main.default',
  'cortex metrics.default',
  'cortex:9094 port-9094.metrics.default',
  'selected old.default',
];
export const NEW_FENCES = [
  'bitnami grafana-tempo.traces.default',
  'bitnami-sibling grafana-tempo.traces.default',
  'jsonnet tempo.gossip-ring.default',
  'jsonnet-labelled tempo.gossip-ring.default',
];
export const ALL_FENCES = [...OLD_FENCES, ...NEW_FENCES].sort();

export const textsOf = (fences: readonly { name: string; cluster: string }[]) =>
  fences.map(({ name, cluster }) => `${name.replace('default/', '')} ${cluster}`).sort();

/** A running gateway whose fences start at `stage`. */
export function start(t: Test, stage: Stage) {
  const played = setUp(t, 'stage: enforce', new AppNamings());
  const { world, spaces, gateway, clock, fences } = played;
  world.stage = stage;
  for (const { name, addresses } of PODS) {
    spaces.set(name, addresses.join());
    world.listening.add(`${name} 7946`).add(`${name} 9094`);
  }
  gateway.start();
  const fencesBeside = async (otherGateways: typeof world.otherGateways) => {
    await played.after(() => Object.assign(world, { pods: PODS, otherGateways }));
    await clock.pass(2_000);
    return textsOf([...fences].map(({ config }) => config));
  };
  return { ...played, fencesBeside };
}
