/** Assembles the webhook from its certificates, watches, routes and listeners. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { notAfter } from '../../inputs/config/secrets/certificates.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { createLimitRangeWatch } from '../../inputs/kubernetes/limit-range.ts';
import { createOffWatch, type OffWatch } from '../../inputs/kubernetes/off-switch.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { type AdminResponse, json, text } from '../../report/admin/http.ts';
import type { MetricsPage } from '../../report/metrics/metrics-page.ts';
import { createProblemLogger } from '../gateway/watch/cluster-watch.ts';
import { installationOf } from './await-evidence.ts';
import { type AwaitContext, type AwaitPolicy, awaitGatewayPatch } from './await-gateway.ts';
import { decideInjection, hasOptedIn, type Policy } from './decide.ts';
import { createGossipRingLookup, type GossipRingLookup } from './gossip-rings.ts';
import { createWebhookMetrics, type WebhookState } from './metrics.ts';
import { createNamespaceLookup, type NamespaceLookup } from './namespaces.ts';
import { type NewPod, type ReviewDecision, readReview, reviewResponse } from './review.ts';
import { type CertificateSource, HttpError, type Routes, startListener, type WebhookListener } from './server.ts';

export interface WebhookOptions {
  readonly listen: Endpoint;
  readonly adminAddress: Endpoint;
  readonly certificates: CertificateSource;
  /** Returns the current policy. The gateways' settings can change while the webhook runs. */
  policy(): Policy & AwaitPolicy;
  readonly api: KubernetesApi;
  readonly log: Log;
}

export interface Webhook extends WebhookListener {
  readonly adminAddress: Endpoint;
}

/** Starts the webhook. Rejects with an AdminStartError. */
export async function startWebhook(options: WebhookOptions): Promise<Webhook> {
  const { certificates, api, log } = options;
  const watching = (what: string) => ({
    api,
    clock: SYSTEM_CLOCK,
    onChange() {},
    onProblem: createProblemLogger(log, what),
  });
  const namespaces = createNamespaceLookup(watching('namespaces'));
  const { gateway, awaitService } = options.policy();
  const gossipRings = gateway && createGossipRingLookup(gateway.namespaces, watching('GossipRings'));
  const limitRangeWatch = gateway && createLimitRangeWatch(watching('LimitRanges'));
  const installation = installationOf(awaitService);
  const offWatch = installation && createOffWatch(installation, watching('the off switch'));
  // Without the RBAC permission, the watch would never see the Service's deletion.
  const isOff = (): boolean => offWatch?.isOff() === true && !offWatch.isForbidden();
  const awaitRoute = (mode: AwaitContext['mode']) => async (body: string) => {
    if (isOff()) return review(body, async () => ({ outcome: 'ignored' }));
    // The leader's probe gets this error too, and reports it.
    if (!namespaces.synced() && namespaces.problem() !== undefined)
      throw new HttpError(503, `the webhook cannot list namespaces: ${namespaces.problem()}`);
    const isCurrent = limitRangeWatch?.synced() && limitRangeWatch.problem() === undefined;
    const limitRanges = isCurrent ? limitRangeWatch?.objects() : undefined;
    return review(body, (pod, isDryRun) =>
      decideAwaitGateway(pod, isDryRun, { mode, namespaces, gossipRings, limitRanges }, options),
    );
  };
  const state: WebhookState = {
    reviews: new Map(),
    failures: 0,
    certificateExpiryMs: () => notAfter(certificates.value().certificate),
    lastAnswerMs: namespaces.lastAnswerMs,
    isOff: offWatch && isOff,
  };
  const reviews = await startListener({
    name: 'the webhook',
    address: options.listen,
    certificates: () => certificates.value(),
    routes: {
      'POST /inject': (body) =>
        review(body, (pod, isDryRun) => decideSidecar(pod, isDryRun, namespaces, state, options)),
      'POST /await-gateway': awaitRoute('always'),
      'POST /await-gateway/auto': awaitRoute('auto'),
    },
    onFailure(why) {
      state.failures++;
      log.fault('webhook', { code: 'review_failed', message: oneLine(why) });
    },
  });
  let isDraining = false;
  const routes = adminRoutes(createWebhookMetrics(state), () =>
    isDraining ? 'stopping' : (whyNotSynced(namespaces) ?? whySwitchUnknown(offWatch) ?? certificates.whyNotReady()),
  );
  const admin = await startListener({ name: 'the admin API', address: options.adminAddress, routes });
  const sources = [certificates, namespaces, gossipRings, limitRangeWatch, offWatch];
  for (const source of sources) source?.start();
  return {
    address: reviews.address,
    adminAddress: admin.address,
    drain() {
      isDraining = true;
      reviews.drain();
    },
    async stop() {
      await Promise.all([reviews.stop(), admin.stop()]);
      for (const source of sources) source?.stop();
    },
  };
}

/**
 * Returns why the webhook is not ready. Once the namespaces have been listed, it always returns undefined. A later
 * failure of the namespace watch is ignored, because it would make all replicas unready at the same time.
 */
function whyNotSynced({ synced, problem }: NamespaceLookup): string | undefined {
  return synced() ? undefined : (problem() ?? 'the namespaces have not been listed yet');
}

/** A new replica must not make pods wait while Ringfence is off. One that cannot read the switch serves without it. */
function whySwitchUnknown(offWatch: OffWatch | undefined): string | undefined {
  const isListing = offWatch !== undefined && !offWatch.synced() && offWatch.problem() === undefined;
  return isListing ? 'the off switch has not been read yet' : undefined;
}

function adminRoutes(metrics: MetricsPage, whyNotReady: () => string | undefined): Routes {
  return {
    'GET /healthz': () => text(200, 'ok\n'),
    'GET /readyz': () => {
      const why = whyNotReady();
      return why === undefined ? text(200, 'ok\n') : text(503, `${why}\n`);
    },
    'GET /metrics': async () => ({ status: 200, contentType: metrics.contentType, body: await metrics.render() }),
  };
}

/** Handles one AdmissionReview. If this throws, the webhook's failurePolicy decides what happens to the pod. */
async function review(
  body: string,
  decidePod: (pod: NewPod, isDryRun: boolean) => Promise<ReviewDecision>,
): Promise<AdminResponse> {
  const request = readReview(body);
  if (typeof request === 'string') throw new HttpError(400, request);
  const { uid, pod, isDryRun } = request;
  const decision: ReviewDecision = pod === undefined ? { outcome: 'ignored' } : await decidePod(pod, isDryRun);
  return json<object>(200, reviewResponse(uid, decision));
}

async function decideSidecar(
  pod: NewPod,
  isDryRun: boolean,
  namespaces: NamespaceLookup,
  { reviews }: WebhookState,
  { policy, log }: WebhookOptions,
): Promise<ReviewDecision> {
  // The API server sends only pods that have opted in. If this pod does not appear to have opted in, the cached copy of
  // its namespace is stale.
  const namespace = await namespaces.find(pod.summary.namespace, (known) => hasOptedIn(pod, known));
  const decision = decideInjection(pod, namespace, policy());
  if (!isDryRun) {
    reviews.set(decision.outcome, (reviews.get(decision.outcome) ?? 0) + 1);
    logDecision(log, pod, decision);
  }
  return decision;
}

interface AwaitSources extends Pick<AwaitContext, 'mode' | 'limitRanges'> {
  readonly namespaces: NamespaceLookup;
  readonly gossipRings: GossipRingLookup | undefined;
}

/** Decides whether to add the init container that waits for the gateway. This function never denies a pod. */
async function decideAwaitGateway(
  pod: NewPod,
  isDryRun: boolean,
  { mode, namespaces, gossipRings, limitRanges }: AwaitSources,
  { policy, log }: WebhookOptions,
): Promise<ReviewDecision> {
  const { namespace, name } = pod.summary;
  const [found, objects = []] = await Promise.all([namespaces.find(namespace, () => true), gossipRings?.all()]);
  const patch = awaitGatewayPatch(pod, { mode, namespace: found, gossipRings: objects, limitRanges }, policy());
  const podName = oneLine(`${namespace}/${name}`);
  if (patch.length > 0 && !isDryRun) log.info({ pod: podName }, `the app of ${podName} will wait for its fence`);
  return { outcome: patch.length > 0 ? 'injected' : 'ignored', patch };
}

const LEVELS = { injected: 'info', present: 'debug', ignored: 'debug', skipped: 'warn', denied: 'warn' } as const;

function logDecision(log: Log, { summary }: NewPod, { outcome, why, warnings = [] }: ReviewDecision): void {
  const pod = oneLine(`${summary.namespace}/${summary.name}`);
  log[LEVELS[outcome]]({ pod, outcome }, `${outcome} ${pod}${why === undefined ? '' : `: ${why}`}`);
  for (const warning of warnings) log.warn({ pod }, `${pod}: ${warning}`);
}
