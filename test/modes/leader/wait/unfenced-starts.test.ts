import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import type { PlannedMember } from '../../../../src/modes/gateway/gateway.ts';
import { predictUnfencedStarts } from '../../../../src/modes/leader/wait/unfenced-starts.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../../gateway/pods.ts';

const member = (name: string, change: Partial<Pod> = {}) =>
  ({ pod: { ...podOf(tempoPod()), namespace: 'a', name, ...change }, namespaceAnnotations: {} }) as PlannedMember;
const ON = { state: 'on', pullSecrets: [] } as const;

t.test('the pods that lack the init container are named, unless no gateway fences them', async (t) => {
  const members = [
    member('old'),
    member('new', { awaitsFence: true }),
    member('opted-out', { annotations: { fence: 'off' } }),
    member('small', { hasLowMemoryLimit: true }),
  ];
  matches(t, predictUnfencedStarts(members, ON), {
    pods: ['a/old', 'a/small'],
    fix: /^Restart.*memory limit/,
    newPodsProblem: undefined,
  });
});

t.test('if the webhook does not work, new pods would not wait', async (t) => {
  const problemIf = (state: 'off' | 'down' | 'unreachable') =>
    predictUnfencedStarts([member('new', { awaitsFence: true })], { ...ON, state }).newPodsProblem;
  matches(t, problemIf('off'), /is cut off.*webhook\.awaitGateway=auto/);
  matches(t, problemIf('down'), /is cut off.*Deployment/);
  matches(t, problemIf('unreachable'), /is cut off.*firewall/);
  t.equal(predictUnfencedStarts([member('old')], undefined).newPodsProblem, undefined, 'its state is unknown');
  t.equal(predictUnfencedStarts([], { ...ON, state: 'off' }).newPodsProblem, undefined, 'there is no pod to fence');
});

t.test('if the webhook would skip every pod of the ring, new pods would not wait', async (t) => {
  const webhook = { ...ON, pullSecrets: ['registry'] };
  const problemOf = (...members: PlannedMember[]) => predictUnfencedStarts(members, webhook).newPodsProblem;
  matches(t, problemOf(member('a')), /is cut off.*imagePullSecrets.*registry/);
  matches(t, problemOf(member('a', { namespace: 'kube-system' })), /is cut off.*kube-system/);
  t.equal(problemOf(member('a'), member('b', { pullSecrets: ['registry'] })), undefined);
});
