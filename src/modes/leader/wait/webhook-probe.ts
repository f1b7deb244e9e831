/**
 * Checks that the API server can reach the admission webhook. If it cannot, pods start without waiting for their
 * fences, and nothing else reports that. The leader creates an Event as a dry run. The chart registers the webhook for
 * that Event with `failurePolicy: Fail`, so the API server returns its own connection error.
 */

import { type Clock, every } from '../../../base/process/clock.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { WritableApi } from '../../../inputs/kubernetes/api.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { createPodWatch, type PodWatch } from '../../../inputs/kubernetes/pod-watch.ts';
import { type Finding, found } from '../../../report/findings/finding.ts';

export const PROBE_INTERVAL_MS = 5_000;
/** One failure is not reported, because it also happens while a replica is replaced. */
const FAILURES_MIN = 2;
const WHY_MAX_BYTES = 300;
/** The label and the webhook entry in the chart's webhook/registration.yaml. */
const PROBE_LABEL = 'ringfence.dev/webhook-probe';
const FAILED_CALL = /failed calling webhook "probe\.ringfence\.dev": (.*)/;

/** Whether the webhook makes new pods wait for their fences. */
export interface WebhookStatus {
  /** `off` means that the chart has not registered the wait, and `down` that no replica is running. */
  readonly state: 'on' | 'off' | 'down' | 'unreachable';
  /** The escaped names of the pull secrets that a pod must have. */
  readonly pullSecrets: readonly string[];
}

interface WebhookProbeOptions {
  readonly log: Pick<Log, 'warn'>;
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly installation: { readonly namespace: string; readonly release: string };
}

export class WebhookProbe {
  readonly #options: WebhookProbeOptions;
  readonly #replicas: PodWatch;
  #failures = 0;
  #why = '';
  #isProbing = false;
  #cancel = (): void => {};

  constructor(options: WebhookProbeOptions) {
    const { api, clock, installation } = options;
    this.#options = options;
    this.#replicas = createPodWatch({
      api,
      clock,
      namespaces: [installation.namespace],
      selector: [`app.kubernetes.io/name=ringfence-webhook,app.kubernetes.io/instance=${installation.release}`],
      onChange() {},
      onProblem() {},
    });
  }

  /**
   * By default, the chart installs the webhook even in clusters whose API server cannot reach it. That is no problem at
   * `observe`, so only `status` reports it.
   */
  findings(): Finding[] {
    if (this.#failures < FAILURES_MIN || this.#activeReplicas().every(isOptional)) return [];
    return [found('webhook_unreachable', escapeText(this.#why, WHY_MAX_BYTES), '')];
  }

  /** Undefined until the replicas have been listed. The chart describes its settings in their annotations. */
  status(): WebhookStatus | undefined {
    if (!this.#replicas.synced()) return undefined;
    const replicas = this.#activeReplicas().filter(({ annotations }) => annotations['await-gateway'] !== 'false');
    const names = replicas[0]?.annotations['pull-secrets']?.split(',') ?? [];
    const pullSecrets = names.map((name) => escapeText(name, 253));
    if (replicas.length === 0) return { state: 'off', pullSecrets };
    if (!replicas.some(({ running }) => running)) return { state: 'down', pullSecrets };
    return { state: this.#failures < FAILURES_MIN ? 'on' : 'unreachable', pullSecrets };
  }

  start(): void {
    this.#replicas.start();
    this.#cancel = every(this.#options.clock, PROBE_INTERVAL_MS, () => void this.#probe());
  }

  stop(): void {
    this.#replicas.stop();
    this.#cancel();
  }

  async #probe(): Promise<void> {
    if (this.#isProbing) return;
    this.#isProbing = true;
    const why = this.#replicas.pods().some(({ running }) => running) ? await this.#whyUnreachable() : undefined;
    this.#isProbing = false;
    this.#failures = why === undefined ? 0 : this.#failures + 1;
    this.#why = why ?? '';
    if (this.#failures === FAILURES_MIN)
      this.#options.log.warn({}, `the API server cannot call the webhook: ${escapeText(this.#why, WHY_MAX_BYTES)}`);
  }

  #activeReplicas(): readonly Pod[] {
    return this.#replicas.pods().filter(({ finished, leaving }) => !finished && !leaving);
  }

  /** Other errors, such as a denial by another webhook, say nothing about ours. */
  async #whyUnreachable(): Promise<string | undefined> {
    const { namespace, release } = this.#options.installation;
    const event = {
      metadata: { name: `${release}.webhook-probe`, labels: { [PROBE_LABEL]: release } },
      involvedObject: { namespace },
    };
    try {
      await this.#options.api.send('POST', `/api/v1/namespaces/${namespace}/events?dryRun=All`, event);
      return undefined;
    } catch (error) {
      return FAILED_CALL.exec((error as Error).message)?.[1];
    }
  }
}

function isOptional({ annotations }: Pod): boolean {
  return annotations['await-gateway'] === 'auto' && annotations['injects-sidecars'] !== 'true';
}
