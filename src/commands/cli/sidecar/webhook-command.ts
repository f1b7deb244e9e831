/** The flags of `ringfence webhook`. */
import { type Command, Option } from 'commander';
import { addSidecarFlags } from './flags.ts';
import type { WebhookFlags } from './webhook.ts';

export function addWebhookCommand(program: Command, finish: (code: Promise<number>) => Promise<void>): void {
  const command = program
    .command('webhook')
    .description('run the Kubernetes admission webhook that adds the sidecar to pods that opt in')
    .addOption(
      new Option(
        '--registration <name>',
        'create a certificate for the Service of this name, and add it to the MutatingWebhookConfiguration of this name',
      ).conflicts(['certFile', 'keyFile']),
    )
    .option('--cert-file <file>', 'PEM certificate, reloaded when it changes')
    .option('--key-file <file>', "the certificate's PEM private key")
    .option('--listen <address>', 'the HTTPS address that the API server calls (POST /inject)', '[::]:9443')
    .option('--admin-address <address>', 'the plain HTTP address of /healthz, /readyz and /metrics', '127.0.0.1:9746')
    .option('--api-server <url>', 'the URL of kubectl proxy, when running outside a pod')
    .option(
      '--gateway-config <file>',
      "the gateways' configuration, so that the webhook knows which pods a gateway already protects",
    )
    .addOption(
      new Option(
        '--await-service <name>',
        'pods wait for the gateway for as long as this Service exists, as NAME.NAMESPACE.svc',
      ).env('RINGFENCE_AWAIT_SERVICE'),
    )
    .addOption(
      new Option(
        '--await-timeout <duration>',
        'the longest that a pod waits for the gateway (default: no limit with --await-service, otherwise 10m)',
      ).env('RINGFENCE_AWAIT_TIMEOUT'),
    )
    .addOption(
      new Option(
        '--image-pull-secrets <names>',
        'the Secrets that a pod needs to pull the image, separated by commas',
      ).env('RINGFENCE_IMAGE_PULL_SECRETS'),
    );
  addSidecarFlags(command, 'skip')
    .addOption(
      new Option('--log-level <level>', 'the lowest level that is logged')
        .choices(['debug', 'info', 'warn', 'error'])
        .default('info'),
    )
    .addOption(
      new Option('--log-format <format>', 'the log format; auto is text on a terminal and JSON elsewhere')
        .choices(['auto', 'json', 'text', 'otel'])
        .default('auto'),
    )
    .action(async (flags: WebhookFlags) => finish((await import('./webhook.ts')).runWebhook(flags)));
}
