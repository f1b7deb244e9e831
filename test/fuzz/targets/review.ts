/** What the webhook reads: an AdmissionReview. */
import { deepStrictEqual, notStrictEqual, ok } from 'node:assert';
import type { Namespace } from '../../../src/inputs/kubernetes/namespace-watch.ts';
import { awaitGatewayPatch } from '../../../src/modes/webhook/await-gateway.ts';
import { decideInjection, type Policy } from '../../../src/modes/webhook/decide.ts';
import { readReview, reviewResponse } from '../../../src/modes/webhook/review.ts';
import { gatewayOf } from '../../commands/check/played-cluster.ts';
import { alertmanagerPod, consulServerPod, lokiPod } from '../../modes/gateway/pods.ts';
import { applyPatch } from '../../modes/sidecar/pods.ts';
import { APP, INJECT, member, reviewOf } from '../../modes/webhook/pods.ts';
import { assertPrintable } from '../checks.ts';
import { JSON_CHOICES, withOddValues } from '../json.ts';
import { defineTarget, NO_YES } from '../target.ts';

const GATEWAY = gatewayOf('');
const POLICY: Policy = { image: 'ringfence:1', unfit: 'skip' };
const TRACES: Namespace = { uid: 'u', name: 'traces', labels: { [INJECT]: 'enabled' }, annotations: {} };

function podSeeds(): unknown[] {
  const settings = { cluster: 'ring', stage: 'auto', port: '7946', 'admit-dns': 'a.b', 'admit-cidrs': '10.0.0.0/8' };
  const annotations = Object.entries(settings).map(([name, value]) => [`ringfence.dev/${name}`, value]);
  const review = readReview(reviewOf(member()));
  ok(typeof review !== 'string' && review.pod !== undefined);
  const injected = applyPatch(member(), decideInjection(review.pod, TRACES, POLICY).patch ?? []);
  return [
    member(),
    member({ [INJECT]: 'enabled', ...Object.fromEntries(annotations) }, { initContainers: [APP], volumes: [] }),
    member(undefined, { hostNetwork: true, securityContext: { runAsUser: 7946 } }),
    member({ 'ringfence.dev/app-port': '7947', 'ringfence.dev/admin-port': '9000', 'ringfence.dev/secret': 'keys' }),
    injected,
    { ...injected, metadata: { ...injected.metadata, labels: { 'sidecar.istio.io/inject': 'true' } } },
    alertmanagerPod(),
    consulServerPod(),
    lokiPod(),
  ];
}

export const target = defineTarget({
  choices: { unfit: ['skip', 'deny'], hasGateway: NO_YES, ...JSON_CHOICES },
  quickRuns: 300,
  seeds: () => podSeeds().map((pod) => [reviewOf(pod)]),
  run(body, { unfit, hasGateway, ...odd }) {
    const review = readReview(withOddValues(body.toString(), odd));
    if (typeof review === 'string') assertPrintable(review);
    if (typeof review === 'string' || review.pod === undefined) return;
    const { pod, uid } = review;
    const policy = { ...POLICY, unfit, gateway: hasGateway ? GATEWAY : undefined };
    const given = structuredClone(pod.object);
    const decision = decideInjection(pod, TRACES, policy);
    applyPatch(
      pod.object,
      awaitGatewayPatch(
        pod,
        { mode: 'always', namespace: TRACES, gossipRings: [] },
        { ...policy, awaitTimeout: '10m', imagePullSecrets: [] },
      ),
    );
    deepStrictEqual(pod.object, given, 'the pod of the review is not changed');
    assertPrintable([decision.why, ...(decision.warnings ?? [])].join('\n'));
    JSON.stringify(reviewResponse(uid, decision));

    // The API server asks again after other webhooks.
    const patched = applyPatch(pod.object, decision.patch ?? []);
    const again = readReview(reviewOf(patched, { namespace: pod.summary.namespace }));
    ok(typeof again !== 'string' && again.pod !== undefined, 'the patched pod is a pod');
    if (decision.outcome === 'injected') notStrictEqual(decideInjection(again.pod, TRACES, policy).outcome, 'injected');
  },
});
