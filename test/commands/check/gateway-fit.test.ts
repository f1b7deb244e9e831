/** Whether gateways could run on a cluster, and the command that installs them. */
import t from 'tap';
import { VERSION } from '../../../src/base/process/version.ts';
import { type FitFacts, judgeFit, readNode } from '../../../src/commands/check/gateway-fit.ts';
import { surveyPods, withNamespaces } from '../../../src/modes/gateway/members/survey.ts';
import { matches } from '../../matches.ts';
import { podOf, tempoPod } from '../../modes/gateway/pods.ts';
import { gatewayOf, node } from './played-cluster.ts';

function fit(nodes: readonly object[], pods: readonly object[] = [tempoPod()], more: Partial<FitFacts> = {}) {
  const known = withNamespaces(pods.map(podOf), more.namespaces ?? []);
  const { rings } = surveyPods(known, gatewayOf(''));
  const read = nodes.flatMap((one) => readNode(one) ?? []);
  return judgeFit({
    rings,
    nodes: read,
    namespaces: [],
    isInstalled: false,
    target: {},
    chart: 'deploy/chart',
    ...more,
  });
}

const FLATCAR = { osImage: 'Flatcar Container Linux by Kinvolk 3815.2.0 (Oklo)', kernelVersion: '6.1.77-flatcar' };
const ARCH = { osImage: 'Arch Linux', kernelVersion: '6.2.1-arch1-1' };

const namespace = (name: string, labels: Record<string, string>) => ({ uid: name, name, labels, annotations: {} });

t.test('nodes on which no gateway runs', async (t) => {
  for (const [info, why] of [
    [{ operatingSystem: 'windows' }, /needs Linux/],
    [{ architecture: 's390x' }, /not s390x/],
    [{ kernelVersion: '5.15.153.1-2.cm2' }, /Azure Linux 2 .* lacks `nft_objref`/],
    [FLATCAR, /^On node-1: Flatcar is not supported, because its kernel lacks `nft_tproxy`\.$/],
  ] as const)
    matches(t, fit([node('node-1', info)]), { fit: 'no', obstacles: [why], install: null });
  matches(t, fit([node('gk3-pool-1')], []), { fit: 'no', obstacles: [/Autopilot/] });
  matches(t, fit([node('node-1', {}, { 'eks.amazonaws.com/compute-type': 'fargate' })]), { fit: 'no' });
  matches(t, fit([node('node-1'), node('node-2', FLATCAR)], []), { fit: 'partly', obstacles: [/^On node-2: Flatcar/] });
  t.equal(fit([node('node-1'), node('unused', { operatingSystem: 'windows' })]).fit, 'yes');
});

t.test('a platform that works is named with its evidence', async (t) => {
  for (const [kernelVersion, note] of [
    ['6.1.0-40-amd64', /^On node-1: Debian is covered by the tests/],
    ['6.6.85.1-2.azl3', /^On node-1: AKS with Azure Linux 3 should work, .* same modules missing/],
    ['5.15.0-1051-aws', /^On node-1: Ubuntu has not been tested, .* it will work/],
  ] as const)
    matches(t, fit([node('node-1', { kernelVersion })]), { fit: 'yes', notes: [note, /privileged/] });
});

t.test('an unknown platform is never a yes, and the notes say how to find out', async (t) => {
  const howTo = /^To find out whether gateways work, install them at observe/;
  for (const [info, note] of [
    [ARCH, /^On node-1: Arch Linux with Linux 6.2.1-arch1-1 is not known to work/],
    [{ kernelVersion: '6.10.14-linuxkit' }, /only partly known.*nft_numgen/],
    [{ kernelVersion: '5.4.0-1060-aws' }, /no kernel that old/],
    [
      { ...ARCH, kubeletVersion: 'v1.31.0+k3s1' },
      /^On node-1: Linux 6.2.1-arch1-1 is not known to work. The platform is k3s/,
    ],
  ] as const)
    matches(t, fit([node('node-1', info)]), { fit: 'unknown', notes: [note, howTo, /privileged/], install: /helm/ });
  matches(t, fit([], [], { nodes: undefined }), { fit: 'unknown', notes: [howTo, /privileged/], install: /helm/ });
  const mixed = [node('node-1'), node('node-2', ARCH), node('node-3', FLATCAR)];
  matches(t, fit(mixed, []), { fit: 'unknown', obstacles: [/^On node-3: Flatcar/] });
  t.equal(fit(mixed).fit, 'yes', 'only nodes with members count');
});

t.test('an unknown runtime', async (t) => {
  const { notes } = fit([node('node-1', { containerRuntimeVersion: 'other://1' })]);
  matches(t, notes, [/Ubuntu/, /runtime other is unknown/, /privileged/]);
});

t.test('members in a mesh', async (t) => {
  const meshed = tempoPod({ name: 'meshed', annotations: { 'sidecar.istio.io/status': '{}' } });
  matches(t, fit([node('node-1')], [tempoPod(), meshed]), { fit: 'partly', obstacles: [/default\/meshed.*Istio/] });
  const namespaces = [{ ...namespace('default', {}), mesh: { 'istio.io/dataplane-mode': 'ambient' } }];
  matches(t, fit([node('node-1')], [tempoPod()], { namespaces }), { fit: 'no', obstacles: [/ambient/] });
});

t.test('the command fits the runtime, the namespace and the context', async (t) => {
  const namespaces = [namespace('ringfence', { 'pod-security.kubernetes.io/enforce': 'baseline' })];
  const docker = node('node-1', { containerRuntimeVersion: 'docker://27.1.1' });
  matches(t, fit([docker], undefined, { namespaces, target: { context: 'a; b' } }), {
    notes: [/Ubuntu/, /level baseline/, /privileged/],
    install:
      "kubectl --context 'a; b' label --overwrite namespace ringfence pod-security.kubernetes.io/enforce=privileged && " +
      `helm --kube-context 'a; b' install ringfence deploy/chart -n ringfence --wait --set image.repository="$IMAGE" --set netnsDir=/run/docker/netns`,
  });
});

t.test('on a local cluster, the command loads the image into the nodes first', async (t) => {
  const kind = (providerID: string) => ({ ...node('dev-control-plane'), spec: { providerID } });
  const k3d = node('k3d-my-dev-agent-0', { kubeletVersion: 'v1.31.0+k3s1' });
  const image = `"$IMAGE:${VERSION}"`;
  for (const [object, load] of [
    [kind('kind://docker/dev/dev-control-plane'), `kind load docker-image ${image} --name dev`],
    [kind('kind://docker/a; b/dev-control-plane'), `kind load docker-image ${image} --name 'a; b'`],
    [k3d, `k3d image import ${image} -c my-dev`],
    [node('dev', {}, { 'minikube.k8s.io/name': 'dev' }), `minikube image load ${image} -p dev`],
  ] as const) {
    const { install, loadsImage } = fit([object], []);
    t.strictSame([install?.split(' && ')[0], loadsImage], [load, true]);
  }
  for (const object of [node('node-1', { kubeletVersion: 'v1.31.0+k3s1' }), kind('kind://podman/dev/dev-worker')])
    matches(t, fit([object], []), { install: /^kubectl create/, loadsImage: false, notes: [/Ubuntu/, /privileged/] });
  matches(t, fit([k3d], []).notes, [/Ubuntu/, /only if k3d 5.6.1 or later/, /privileged/]);
});
