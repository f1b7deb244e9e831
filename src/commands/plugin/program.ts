/** The commands, flags and help of `kubectl ringfence`. */

import { Command, InvalidArgumentError } from 'commander';
import { VERSION } from '../../base/process/version.ts';
import { addTargetFlags, type Target } from '../check/target.ts';
import { checkWithPlugin } from './check.ts';
import type { DashboardFlags } from './dashboard.ts';
import type { PluginFlags } from './gateway-commands.ts';

interface GlobalFlags extends Target {
  readonly namespace?: readonly string[];
}

const NAMESPACE_HELP =
  'the namespace that Ringfence is installed in (default: search for it). The check command instead takes the namespaces to check: repeat the flag for each (default: all)';

const RELEASE_HELP = 'the Helm release, if there are several installations';

const RING_HELP = "the ring's name, as shown by `kubectl get gossiprings -A`";

const STATUS_HELP = `
Other flags go to \`ringfence status --fleet\` in a gateway:
  -v, --verbose   print every detail
  -o json         print one ring as JSON
  --exit-code     exit with a non-zero code if a ring is unhealthy

Example:
  kubectl ringfence status --ring tempo.prod`;

const STAGE_HELP = `
Other flags go to \`ringfence stage --fleet\` in a gateway:
  --wait[=TIME]   change one stage at a time, as soon as each is safe
  --dry-run       only check whether the stage change would be allowed
  --force         skip the safety checks

Examples:
  kubectl ringfence stage accept --ring tempo.prod
  kubectl ringfence stage observe --force --ring tempo.prod   # in an emergency: turn off filtering`;

const CHECK_HELP = `
Other flags go to \`ringfence check\` on this machine:
  -A, --all-namespaces   check all namespaces
  -c, --config <file>    use a gateway's configuration if the defaults miss your rings
  -o json                print JSON

Example:
  kubectl ringfence check -n tempo -n loki`;

/** `finish` receives the exit code of the command that ran. */
export function createProgram(finish: (exitCode: number) => void): Command {
  const program = new Command('kubectl ringfence')
    .description('Operate Ringfence, the gossip firewall, from outside the cluster.')
    .exitOverride()
    .configureHelp({ showGlobalOptions: true })
    .showHelpAfterError('(see kubectl ringfence --help)')
    .version(`kubectl-ringfence ${VERSION}`, '-V, --version')
    .option('-n, --namespace <name>', NAMESPACE_HELP, (name, names: readonly string[] = []) => [...names, name]);
  addTargetFlags(program);

  const gatewayCommand = (name: string, description: string) =>
    program
      .command(name)
      .description(description)
      .option('--ring <name>', RING_HELP)
      .option('--release <name>', RELEASE_HELP)
      .option('--node <name>', "use this node's gateway (default: any that responds)");
  // The commands are loaded on demand, because `check` and the help need none of the admin API's schemas.
  const passThrough = (command: Command, name: 'status' | 'stage' | 'watch' | 'rejoin'): Command =>
    command
      .allowUnknownOption()
      .allowExcessArguments()
      .action(async () => {
        const commands = await import('./gateway-commands.ts');
        finish(await commands[`${name}InGateway`](flagsOf(command), command.args));
      });

  passThrough(gatewayCommand('status', 'show the health and the members of each ring, across all nodes'), 'status')
    .option('--fence <name>', 'show the view of one fence, named NAMESPACE/POD')
    .addHelpText('after', STATUS_HELP);
  passThrough(gatewayCommand('stage', 'change the stage of a whole ring'), 'stage')
    .argument('<stage>', 'observe, accept, label or enforce')
    .addHelpText('after', STAGE_HELP);
  passThrough(gatewayCommand('watch', 'show a ring live in the terminal'), 'watch').option(
    '--fence <name>',
    'show the view of one fence, named NAMESPACE/POD',
  );
  gatewayCommand('dashboard', 'forward the web UI to this machine, and open it in a browser')
    .option('--port <port>', 'the port on 127.0.0.1 (default: a free one)', parsePort)
    .option('--no-open', 'only print the URL; BROWSER=none has the same effect')
    .action(async (_, command: Command) => {
      const { dashboard } = await import('./dashboard.ts');
      await dashboard(flagsOf<DashboardFlags>(command));
    });
  passThrough(gatewayCommand('rejoin', 'join the halves of a split ring'), 'rejoin');
  program
    .command('off')
    .description('turn off all rings, whatever state the gateways are in')
    .option('--release <name>', RELEASE_HELP)
    .option('--image <image>', "the image that cleans nodes without a running gateway (default: the gateways' image)")
    .action(async (_, command: Command) => finish(await (await import('./off/command.ts')).off(flagsOf(command))));
  program
    .command('on')
    .description('undo `off`, so that the rings advance to their stages again')
    .option('--release <name>', RELEASE_HELP)
    .action(async (_, command: Command) => finish(await (await import('./off/command.ts')).on(flagsOf(command))));
  program
    .command('check')
    .description('find merged, split and unprotected rings; read-only, and needs no installation')
    .allowUnknownOption()
    .allowExcessArguments()
    .addHelpText('after', CHECK_HELP)
    .action(async (_, { args }: Command) => {
      const flags = program.opts<GlobalFlags>();
      finish(await checkWithPlugin(flags, flags.namespace ?? [], args));
    });
  return program;
}

/** As in kubectl, the last `-n` wins. */
function flagsOf<Flags extends PluginFlags>(command: Command): Flags {
  const { namespace } = command.optsWithGlobals<GlobalFlags>();
  return { ...command.optsWithGlobals<Flags>(), namespace: namespace?.at(-1) };
}

function parsePort(text: string): number {
  const port = Number(text);
  if (/^\d+$/.test(text) && port >= 1 && port <= 65_535) return port;
  throw new InvalidArgumentError('Use a number from 1 to 65535.');
}
