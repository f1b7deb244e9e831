/** The command-line entry point. Each subcommand has its own file, which is loaded on demand. */

import { Command, CommanderError, Option } from 'commander';
import { CliError, EXIT, oneLine, usageError } from '../../base/process/exit.ts';
import { COMMIT, VERSION } from '../../base/process/version.ts';
import { print, Refusal } from '../../base/terminal/print.ts';
import { STAGES } from '../../core/policy/stage.ts';
import { fieldsOf } from '../../inputs/kubernetes/fields.ts';
import { DEFAULT_ADMIN } from '../../report/admin/http.ts';
import { addTargetFlags } from '../check/target.ts';
import type { DemoFlags } from '../demo/demo.ts';
import type { InspectFlags } from '../inspect/inspect.ts';
import type { AwaitFlags } from './await.ts';
import type { CheckFlags } from './check.ts';
import type { AdminFlags } from './client/overview.ts';
import { withToken } from './client/token.ts';
import type { DryRunFlags } from './gateway/dry-run.ts';
import type { GatewayFlags } from './gateway/run.ts';
import { addExamples } from './help/examples.ts';
import { groupCommands } from './help/groups.ts';
import type { InterceptFlags } from './intercept.ts';
import { addSidecarFlags } from './sidecar/flags.ts';
import type { InjectFlags } from './sidecar/inject.ts';
import { addWebhookCommand } from './sidecar/webhook-command.ts';
import type { StageFlags } from './stage/stage.ts';
import type { StatusFlags } from './status/status.ts';

let exitCode: number = EXIT.ok;

/** Commander ignores the result of an action, so each action passes its exit code to this function. */
async function finish(code: Promise<number> | number): Promise<void> {
  exitCode = await code;
}

/** Runs the command in `argv`, which excludes the node executable and the script. Resolves with the exit code. */
async function main(argv: readonly string[]): Promise<number> {
  try {
    await createProgram().parseAsync(withWaitTime(argv), { from: 'user' });
    return exitCode;
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
    if (error instanceof CliError) {
      if (error instanceof Refusal) print(error.blocks, process.stderr);
      else for (const line of error.lines) process.stderr.write(`${line}\n`);
      if (isOnWorkstation(error)) process.stderr.write(`${PLUGIN_HINT}\n`);
      return error.exitCode;
    }
    process.stderr.write(
      `ringfence: ${oneLine(error instanceof Error ? (error.stack ?? error.message) : String(error))}\n`,
    );
    return EXIT.failure;
  }
}

const PLUGIN_HINT =
  'For gateways in Kubernetes, use the kubectl plugin instead, as in: kubectl ringfence status (docs/reference/kubectl-plugin.md)';

/** Whether a command found no fence at the default address, and does not run in a pod. */
function isOnWorkstation({ cause }: CliError): boolean {
  const { code, address, port } = fieldsOf(cause instanceof Error ? cause.cause : undefined);
  const isDefault = `http://${address}:${port}` === DEFAULT_ADMIN;
  return code === 'ECONNREFUSED' && isDefault && process.env['KUBERNETES_SERVICE_HOST'] === undefined;
}

/** The default timeout of `stage --wait`. With default settings, the step to `enforce` alone takes ten minutes. */
const DEFAULT_WAIT = '30m';

/**
 * The value of `--wait` is optional, so in `stage --wait enforce` the parser would take `enforce` as the timeout. To
 * prevent that, this inserts the default timeout when a stage follows `--wait`.
 */
function withWaitTime(argv: readonly string[]): string[] {
  const isStage = (word: string | undefined) => STAGES.some((stage) => stage === word);
  return argv.map((word, i) => (word === '--wait' && isStage(argv[i + 1]) ? `--wait=${DEFAULT_WAIT}` : word));
}

/** Collects the values of a flag that may be repeated. */
const more = (value: string, before: readonly string[] = []): readonly string[] => [...before, value];

function createProgram(): Command {
  const program = new Command('ringfence')
    .description('A firewall for memberlist gossip that stops separate clusters (rings) from merging.')
    .exitOverride()
    .showHelpAfterError('(see ringfence --help)')
    .version(`ringfence ${VERSION}`, '-V, --version');
  const check = program
    .command('check')
    .description('find merged, split and unprotected rings in a Kubernetes cluster (read-only)')
    .option('-n, --namespace <name>', 'check only this namespace (may be repeated)', more)
    .option('-A, --all-namespaces', 'check all namespaces (the default, unless the configuration lists some)')
    .option('-c, --config <file>', "a gateway's configuration, for rings that the default settings miss")
    .option('--json', 'print JSON')
    .action(async (flags: CheckFlags) => finish((await import('./check.ts')).check(flags)));
  addTargetFlags(check);
  addOffline(program);
  addConfigCommand(program, 'run', 'run the fences defined in a configuration file', async (config: string) => {
    const engines = (await import('../../control/fence/engines.ts')).createEngines();
    await engines.prepare(config);
    try {
      await finish((await import('./run.ts')).run(config, engines));
    } finally {
      await engines.settled();
    }
  });
  program
    .command('demo')
    .description('simulate two small clusters on loopback, and show how a fence handles a reused IP')
    .option('--no-fence', 'run the same clusters without fences, so that they merge')
    .option('--merge', 'force the fences back to observe, and show the merge in the web UI')
    .option('--no-open', 'do not open the web UI in a browser (same as BROWSER=none)')
    .option('--port <port>', 'port of the admin API on 127.0.0.1', '9746')
    .option('--net <net>', "first three octets of the members' addresses", '127.0.71')
    .option('--gossip-port <port>', "the members' gossip port; the next port is used too", '7946')
    .action(async (flags: DemoFlags) => finish((await import('../demo/demo.ts')).demoCommand(flags)));
  program
    .command('intercept')
    .description('install nftables rules that redirect gossip to a fence (run once; needs NET_ADMIN)')
    .requiredOption('-c, --config <file>', 'configuration file')
    .option('--print', 'print the rules instead of installing them')
    .option('--remove', 'remove the installed rules')
    .option('--fail-open', 'allow all gossip while the fence is down')
    .action(async ({ config, ...flags }: InterceptFlags & { config: string }) =>
      finish((await import('./intercept.ts')).intercept(config, flags)),
    );
  program
    .command('gateway')
    .description('run the fences for all memberlist pods on a Kubernetes node')
    .option('-c, --config <file>', 'configuration file')
    .option('--node <name>', 'the name of this node (or NODE_NAME); with --dry-run, list only its pods')
    .option('--netns <dir>', 'where the container runtime keeps network namespaces', '/run/netns')
    .option(
      '--cni-results <dir>',
      'where the container runtime keeps CNI results, which hold the pod IPs',
      '/var/lib/cni/results',
    )
    .option('--dry-run', 'only list the pods that would be fenced, and why others are skipped')
    .option('--json', 'print the dry run as JSON')
    .option('--remove', 'remove all nftables rules that gateways left on this node; needs no configuration')
    .addOption(new Option('--allow-all', 'make those rules pass all gossip, without removing them').conflicts('remove'))
    .action(async (flags: GatewayCommandFlags) => finish(gatewayCommand(flags)));
  program
    .command('network-policy')
    .description('print Kubernetes NetworkPolicies that restrict the gossip of each ring to its own pods')
    .requiredOption('-c, --config <file>', 'configuration file')
    .option('--gossip-only', "do not open the members' other ports; use this in a default-deny namespace")
    .action(async ({ config, gossipOnly = false }: { config: string; gossipOnly?: boolean }) =>
      finish((await import('./gateway/network-policy.ts')).printNetworkPolicies(config, { gossipOnly })),
    );
  program
    .command('uninstall-hook')
    .description("clean up after helm uninstall; the chart's hook sets the environment")
    .allowExcessArguments()
    .action(async (_, { args }: Command) => finish((await import('./removal/hook.ts')).uninstallHook(args)));
  addWebhookCommand(program, finish);
  addOnline(program);
  addOutputFlags(program);
  addExamples(program);
  groupCommands(program);
  return program;
}

/** Adds kubectl's `-o json` to every command that has `--json`. */
function addOutputFlags(program: Command): void {
  for (const command of program.commands) {
    if (!command.options.some(({ long }) => long === '--json')) continue;
    const output = new Option('-o, --output <format>', 'the same as --json');
    command.addOption(output.choices(['json']).implies({ json: true }));
  }
}

/** Adds a sub-command that takes its configuration as `FILE` or as `-c FILE`. */
function addConfigCommand(program: Command, name: string, summary: string, act: (file: string) => Promise<void>): void {
  program
    .command(name)
    .description(summary)
    .argument('[file]', 'configuration file')
    .option('-c, --config <file>', 'configuration file, instead of the argument')
    .action((argument: string | undefined, { config }: { readonly config?: string }) => {
      const [file, second] = [argument, config].filter((given) => given !== undefined);
      if (file !== undefined && second === undefined) return act(file);
      throw usageError(`${name} needs exactly one configuration file: FILE or -c FILE`);
    });
}

type GatewayCommandFlags = DryRunFlags &
  GatewayFlags & {
    readonly config?: string;
    readonly dryRun?: boolean;
    readonly remove?: boolean;
    readonly allowAll?: boolean;
  };

async function gatewayCommand({ config, dryRun, remove, allowAll, ...flags }: GatewayCommandFlags): Promise<number> {
  if (remove === true || allowAll === true)
    return (await import('./gateway/remove-rules.ts')).changeNodeRules(flags.netns, remove ? 'remove' : 'allowAll');
  if (config === undefined) throw usageError('gateway needs a configuration: -c FILE');
  if (dryRun === true) return (await import('./gateway/dry-run.ts')).dryRunGateway(config, flags);
  return (await import('./gateway/run.ts')).runGateway(config, flags);
}

async function statusCommand(flags: StatusFlags): Promise<number> {
  if (flags.fleet === true) return (await import('./status/fleet.ts')).printFleet(flags);
  return (await import('./status/status.ts')).printStatus(flags);
}

/** Adds the subcommands that need only files, not a running fence. */
function addOffline(program: Command): void {
  addConfigCommand(program, 'check-config', 'validate a configuration file, and summarise its settings', async (file) =>
    finish((await import('./config.ts')).checkConfig(file)),
  );
  program
    .command('schema')
    .description('print the JSON Schema of the configuration')
    .action(async () => finish((await import('./config.ts')).printSchema()));
  program
    .command('inspect')
    .description('analyse the gossip in a packet capture (pcap, pcapng, hex text; - for standard input)')
    .argument('<file>', 'capture, FIFO or -')
    .option('--json', 'print JSON; with --follow, one line for each event')
    .option('--follow', 'print findings as they occur, and keep reading as the file grows')
    .option('-v, --frames', 'also print every decoded packet and TCP exchange')
    .option('--label <text>', 'show only frames with this cluster label ("" for none)')
    .option('--key-file <file>', 'gossip keys, for encrypted gossip (may be repeated)', more)
    .option('--port <port>', 'a gossip port, a list of ports, or any (default 7946)', more)
    .action(async (file: string, flags: InspectFlags) =>
      finish((await import('../inspect/inspect.ts')).inspect(file, flags)),
    );
  addSidecarFlags(program.command('inject'), 'deny')
    .description('add the sidecar to the ring members in Kubernetes manifests, and print all manifests')
    .argument('[files...]', 'YAML or JSON (default: standard input)')
    .option('--set <name=value>', 'set an annotation, such as stage=auto, on pods that lack it (may be repeated)', more)
    .option('--all', 'treat every pod as a ring member')
    .option('--pod-security <level>', "the namespace's Pod Security level: privileged, baseline or restricted")
    .option('--uninject', 'remove the sidecar and everything else that inject added')
    .action(async (files: string[], flags: InjectFlags, command: Command) =>
      finish(
        (await import('./sidecar/inject.ts')).inject(files, flags, command.getOptionValueSource('image') === 'default'),
      ),
    );
  program
    .command('completion')
    .description('print the completion script for a shell')
    .argument('<shell>', 'bash, zsh or fish')
    .action(async (shell: string) => finish((await import('./help/completion.ts')).printCompletion(program, shell)));
  program
    .command('version')
    .description('print the version and the commit')
    .option('--json', 'print JSON')
    .action(async (flags: { readonly json?: boolean }) => {
      if (flags.json) {
        process.stdout.write(`${JSON.stringify({ version: VERSION, commit: COMMIT })}\n`);
      } else {
        process.stdout.write(`ringfence ${VERSION}\n`);
        // The commit goes to stderr, because scripts expect only the version on stdout.
        process.stderr.write(`commit ${COMMIT}\n`);
      }
      await finish(EXIT.ok);
    });
}

/** Adds the subcommands that query a running fence. */
function addOnline(program: Command): void {
  const online = (name: string) =>
    program
      .command(name)
      .option('--fence <name>', 'the name of the fence, if the process has several')
      .option('--ring <name>', 'the name of the ring, if the process has several')
      .option('--admin <url>', 'admin API of the fence', DEFAULT_ADMIN)
      .option('--token <token>', 'write token (or RINGFENCE_TOKEN)');
  program
    .command('await')
    .description('wait until the fences forward traffic, so that the app can start')
    .option('--admin <url>', 'admin API of the fence', DEFAULT_ADMIN)
    .option('--timeout <duration>', 'time out after this duration (default: 2m, or no limit with --service)')
    .addOption(
      new Option(
        '--service <name>',
        "in a pod, wait only for as long as the cluster's DNS has this Service, given as NAME.NAMESPACE.svc",
      ).env('RINGFENCE_AWAIT_SERVICE'),
    )
    .action(async (flags: AwaitFlags) => finish((await import('./await.ts')).runAwait(flags)));
  online('stage')
    .description('change the stage of a running fence: observe, accept, label or enforce')
    .argument('<stage>', 'the target stage')
    .option('--force', 'skip the safety checks, and allow skipping stages')
    .option(
      '--fleet',
      'change all fences of the ring, or none if one refuses; observe --fleet --force turns off filtering on every reachable fence',
    )
    .addOption(
      new Option(
        '--wait [duration]',
        'go through the stages one by one, as soon as each is safe; time out after this duration',
      ).preset(DEFAULT_WAIT),
    )
    .option('--dry-run', 'only check whether the stage change would be allowed')
    .option('--json', 'print the result of --fleet as JSON')
    .action(async (stage: string, flags: StageFlags) =>
      finish((await import('./stage/stage.ts')).setStage(stage, withToken(flags))),
    );
  program
    .command('rejoin')
    .description('join the halves of a split ring, unless either half has a foreign member')
    .option('--ring <name>', 'the name of the ring, if the process has several')
    .option('--admin <url>', 'admin API of the fence', DEFAULT_ADMIN)
    .option('--token <token>', 'write token (or RINGFENCE_TOKEN)')
    .action(async (flags: AdminFlags) => finish((await import('./rejoin.ts')).rejoinCommand(withToken(flags))));
  online('status')
    .description('show the health of each ring, what needs attention, and what to do next')
    .option('-v, --verbose', 'print every detail: counters, settings, and each alarm and note')
    .option('--json', 'print JSON')
    .option('--fleet', 'list the members and the stage of their fences; a gateway queries all nodes')
    .option('--exit-code', 'exit with 2 if a ring has a problem, and with 4 if its health is not known')
    .action(async (flags: StatusFlags) => finish(statusCommand(withToken(flags))));
  online('watch')
    .description('show a ring live: its members, rejected traffic, and whether the next stage is safe')
    .action(async (flags: AdminFlags) => finish((await import('./watch/watch.ts')).watch(withToken(flags))));
}

// A closed pipe, as in `ringfence status | head`, is not an error.
process.stdout.on('error', () => {});

void main(process.argv.slice(2)).then((code) => {
  process.exitCode = code;
  // Exit explicitly, so that idle keep-alive sockets cause no delay, but first flush any output pending on a pipe.
  process.stdout.write('', () => process.exit());
});
