/** Whether gateways could run on a cluster, and the command that installs them. */
import t from 'tap';
import { type FitFacts, judgeFit, readNode } from '../../../src/commands/check/gateway-fit.ts';
import { surveyPods, withNamespaces } from '../../../src/modes/gateway/survey.ts';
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

const namespace = (name: string, labels: Record<string, string>) => ({ uid: name, name, labels, annotations: {} });

t.test('nodes on which no gateway runs', async (t) => {
  for (const [info, why] of [
    [{ operatingSystem: 'windows' }, /needs Linux/],
    [{ architecture: 's390x' }, /this is s390x/],
    [{ osImage: 'Talos (v1.12.0)' }, /nft_socket/],
    [{ osImage: 'Talos (v1.13.7)' }, /nft_socket/],
  ] as const)
    matches(t, fit([node('node-1', info)]), { fit: 'no', obstacles: [why], install: null });
  matches(t, fit([node('gk3-pool-1')], []), { fit: 'no', obstacles: [/Autopilot/] });
  matches(t, fit([node('node-1', {}, { 'eks.amazonaws.com/compute-type': 'fargate' })]), { fit: 'no' });
  for (const osImage of ['Talos (v1.11.5)', 'Talos (v1.13.8)']) t.equal(fit([node('node-1', { osImage })]).fit, 'yes');
  t.equal(fit([node('node-1'), node('unused', { operatingSystem: 'windows' })]).fit, 'yes');
});

t.test('what to mind', async (t) => {
  for (const [info, note] of [
    [{ kernelVersion: '5.15.0-1051-aws' }, /^On node-1: the kernel is older than 5.17/],
    [{ containerRuntimeVersion: 'other://1' }, /runtime other is not known/],
    [{ osImage: 'Container-Optimized OS from Google' }, /lack nftables/],
  ] as const)
    matches(t, fit([node('node-1', info)]), { fit: 'yes', notes: [note, /privileged/] });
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
    notes: [/level baseline/, /privileged/],
    install:
      "kubectl --context 'a; b' label --overwrite namespace ringfence pod-security.kubernetes.io/enforce=privileged && " +
      `helm --kube-context 'a; b' install ringfence deploy/chart -n ringfence --wait --set image.repository="$IMAGE" --set netnsDir=/run/docker/netns`,
  });
});
