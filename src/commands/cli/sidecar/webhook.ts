/** `ringfence webhook`: serves the API server's admission reviews of new pods, until a signal stops it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { EXIT, usageError } from '../../../base/process/exit.ts';
import { limitHeapGrowth } from '../../../base/process/heap.ts';
import { type ProcessSignals, takeSignals } from '../../../base/process/signals.ts';
import { VERSION } from '../../../base/process/version.ts';
import { createLog, type Log, type LogOptions } from '../../../control/telemetry/log/log.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { api as apiSchema } from '../../../inputs/config/pods-schema.ts';
import { parseDuration, parseEndpoint } from '../../../inputs/config/units.ts';
import { isServiceName } from '../../../inputs/discovery/service-name.ts';
import { type ApiSettings, createApi, settingsInPod, type WritableApi } from '../../../inputs/kubernetes/api.ts';
import { watchConfig } from '../../../modes/run/reload.ts';
import { openCertificateFiles } from '../../../modes/webhook/certificate-files.ts';
import { OwnCertificate } from '../../../modes/webhook/own-certificate.ts';
import type { CertificateSource } from '../../../modes/webhook/server.ts';
import { startWebhook, type Webhook, type WebhookOptions } from '../../../modes/webhook/webhook.ts';
import type { Endpoint } from '../../../proxy/contract.ts';
import { expectGateway, readConfigWithText } from '../config.ts';
import { cannotStart, watchCrashes } from '../run.ts';
import type { SidecarFlags } from './flags.ts';

export interface WebhookFlags extends SidecarFlags {
  readonly registration?: string;
  readonly certFile?: string;
  readonly keyFile?: string;
  readonly listen: string;
  readonly adminAddress: string;
  readonly apiServer?: string;
  readonly gatewayConfig?: string;
  readonly awaitService?: string;
  readonly awaitTimeout?: string;
  readonly imagePullSecrets?: string;
  readonly logLevel: LogOptions['level'];
  readonly logFormat: LogOptions['format'];
}

/**
 * How long the webhook keeps serving admission reviews after a shutdown signal. Requests can still arrive, because the
 * Service stops routing to a pod only after the pod has begun to terminate.
 */
const DRAIN_MS = 5_000;

/** Resolves with the exit code. Rejects with a CliError if startup fails. */
export async function runWebhook({ logLevel, logFormat, ...flags }: WebhookFlags): Promise<number> {
  const {
    registration,
    certFile,
    keyFile,
    listen,
    adminAddress,
    apiServer,
    gatewayConfig,
    imagePullSecrets,
    ...sidecar
  } = flags;
  // The timeout becomes part of a shell script.
  if (flags.awaitTimeout && parseDuration(flags.awaitTimeout) === undefined)
    throw usageError('--await-timeout must be a duration such as 90s or 10m');
  if (flags.awaitService && !isServiceName(flags.awaitService))
    throw usageError('--await-service must have the form NAME.NAMESPACE.svc');
  const options = {
    listen: endpointOf('--listen', listen),
    adminAddress: endpointOf('--admin-address', adminAddress),
    api: createApi(apiSettingsOf(apiServer), SYSTEM_CLOCK),
  };
  const gatewayFile =
    gatewayConfig === undefined ? undefined : { file: gatewayConfig, ...readConfigWithText(gatewayConfig) };
  let policy: ReturnType<WebhookOptions['policy']> = {
    ...sidecar,
    imagePullSecrets: imagePullSecrets ? imagePullSecrets.split(',') : [],
    gateway: gatewayFile && expectGateway(gatewayFile.file, gatewayFile.config),
  };
  const log = createLog({ level: logLevel, format: logFormat, clock: SYSTEM_CLOCK, ownLabel: () => undefined });
  const crashed = watchCrashes(log);
  const signals = takeSignals();
  // The configured stages decide which pods wait, and the chart changes them without restarting any pod.
  const reload =
    gatewayFile &&
    (await watchConfig({
      ...gatewayFile,
      log,
      clock: SYSTEM_CLOCK,
      async apply(next) {
        policy = { ...policy, gateway: expectGateway(gatewayFile.file, next) };
        return undefined;
      },
    }));
  try {
    const certificates = await openCertificates(flags, options.api, log).catch(cannotStart);
    const webhook = await startWebhook({ ...options, certificates, policy: () => policy, log }).catch(cannotStart);
    reload?.start();
    limitHeapGrowth();
    const fields = { version: VERSION, admin: formatEndpoint(webhook.adminAddress), ...sidecar };
    log.info(fields, `ringfence webhook is listening on https://${formatEndpoint(webhook.address)}/inject`);
    return await Promise.race([untilSignalled(webhook, signals, log), crashed]);
  } finally {
    reload?.stop();
    log.close();
  }
}

function endpointOf(flag: string, text: string): Endpoint {
  const endpoint = parseEndpoint(text);
  if (endpoint !== undefined) return endpoint;
  throw usageError(`${flag} must be an IP address and a port, such as 127.0.0.1:9443 or [::]:9443`);
}

function apiSettingsOf(server: string | undefined): ApiSettings {
  const settings = server === undefined ? settingsInPod(process.env) : { server };
  if (settings === undefined) {
    const how = 'run kubectl proxy, and add --api-server http://127.0.0.1:8001';
    throw usageError(`the API server's address is unknown outside a pod: ${how}`);
  }
  const issue = apiSchema.safeParse({ server: settings.server }).error?.issues[0];
  if (issue !== undefined) throw usageError(`--api-server ${issue.message}`);
  return settings;
}

async function openCertificates(
  { registration, certFile, keyFile }: Pick<WebhookFlags, 'registration' | 'certFile' | 'keyFile'>,
  api: WritableApi,
  log: Log,
): Promise<CertificateSource> {
  if (certFile !== undefined && keyFile !== undefined) return openCertificateFiles(certFile, keyFile, log);
  if (registration === undefined) throw usageError('specify --registration, or both --cert-file and --key-file');
  const { POD_NAMESPACE: namespace, POD_NAME: pod } = process.env;
  if (!namespace || !pod) throw usageError('--registration needs the variables POD_NAMESPACE and POD_NAME');
  return OwnCertificate.create({ identity: { registration, namespace, pod }, api, clock: SYSTEM_CLOCK, log });
}

async function untilSignalled(webhook: Webhook, signals: ProcessSignals, log: Log): Promise<number> {
  const signal = await signals.next();
  webhook.drain();
  log.info({ signal }, `${signal}: serving admission requests for another ${DRAIN_MS / 1_000} s before stopping`);
  await Promise.race([sleep(DRAIN_MS).then(webhook.stop), signals.next()]);
  return EXIT.ok;
}
