/**
 * The plugin's `status`, `watch`, `stage` and `rejoin` commands. Each chooses a gateway, and runs the matching
 * `ringfence` command once in that gateway's pod. Only the emergency command uses several gateways.
 */

import { EXIT } from '../../base/process/exit.ts';
import { styleOf } from '../../base/terminal/style.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { PROGRAM_VARIABLE } from '../../report/findings/commands.ts';
import type { Target } from '../check/target.ts';
import { isOffOrRetired } from '../cli/client/off.ts';
import type { Choice } from '../cli/client/overview.ts';
import { offAdvice } from '../cli/stage/remark.ts';
import { STATUS_EXIT } from '../cli/status/exit-code.ts';
import { type Cluster, describeCluster, resolveCluster } from './context.ts';
import { lowerRing } from './emergency/lower-ring.ts';
import { printResult } from './emergency/result.ts';
import { type ExecMode, execRingfence } from './exec.ts';
import { describeGateway, Gateways } from './gateways.ts';
import { explainOff, explainRetired } from './inactive.ts';
import { findInstallation, type GatewayFilter } from './installation.ts';
import { leaseWarning, readLease } from './lease.ts';
import { note, pluginCommand, pluginError, withAdvice } from './messages.ts';
import { execProbe } from './probe.ts';
import { onlyRing, requireOnlyRing } from './rings.ts';
import type { RespondingGateway } from './search.ts';

export type PluginFlags = Target & GatewayFilter & Choice;

interface Connection {
  readonly cluster: Cluster;
  readonly pods: readonly Pod[];
  readonly gateways: Gateways;
  readonly first: RespondingGateway;
  /** Set if `first` is off or retired. */
  readonly whyInactive: string | undefined;
}

/** Shows the cursor and leaves the alternate screen, which a killed `watch` cannot do itself. */
const RESTORE_TERMINAL = '\x1b[?25h\x1b[?1049l';

const RUN_AGAIN = 'Run the command again to use another gateway';
const OUTCOME_UNKNOWN = 'The change may have been applied. Check the status before you repeat the command';
const INCOMPLETE = 'Some nodes may still be filtering. Run the command again';

/** `args` are the arguments that the plugin does not interpret. */
export async function statusInGateway(flags: PluginFlags, args: readonly string[]): Promise<number> {
  const { cluster, gateways, first, whyInactive } = await connect(flags, args);
  // A gateway of 0.4.0 does not say so itself.
  if (whyInactive !== undefined && !isOffOrRetired(first.overview)) note(whyInactive);
  // The text report queries all nodes, but JSON output and a single fence's report come from one gateway.
  const isJson = args.some((arg) => /^(--json$|--output(=|$)|-o)/.test(arg));
  const hasRings = first.overview.verdict.code !== 'turned_off';
  const needsRing = hasRings && isJson && (flags.ring ?? flags.fence) === undefined;
  const choice = needsRing ? { ring: requireOnlyRing(first.overview) } : flags;
  const gateway = hasRings && (isJson || flags.fence !== undefined) ? await gateways.findWith(choice, first) : first;
  gateways.noteSkipped(gateway);
  const reading = readLease(cluster, gateway.pod);
  const command = ['status', '--fleet', ...argsOf(choice), ...args];
  const code = await execRingfence(cluster, gateway.pod, command, 'plain', [programVariable(cluster, flags)]);
  if (code === 'lost') throw lost(gateway, RUN_AGAIN);
  const hasPrintedStatus = Object.values<number>(STATUS_EXIT).includes(code);
  if (!hasPrintedStatus) return code;
  const lease = await reading;
  const warning = leaseWarning(lease);
  // Inactive gateways elect no leader, which is not the API server's fault.
  if (warning !== undefined && whyInactive === undefined) note(warning);
  const isUnproven = code === STATUS_EXIT.healthy && lease.kind === 'expired' && hasFlag(args, '--exit-code');
  return isUnproven ? STATUS_EXIT.unknown : code;
}

export async function watchInGateway(flags: PluginFlags, args: readonly string[]): Promise<number> {
  const { cluster, gateways, first } = await connect(flags, args);
  const ring = flags.ring ?? onlyRing(first.overview);
  const gateway = await gateways.findWith(ring === undefined ? flags : { ...flags, ring }, first);
  gateways.noteSkipped(gateway);
  const mode = process.stdin.isTTY && styleOf(process.stdout).canRedraw ? 'terminal' : 'tethered';
  const command = ['watch', ...argsOf(flags), ...args];
  const code = await execRingfence(cluster, gateway.pod, command, mode, [programVariable(cluster, flags)]);
  if (code !== 'lost') return code;
  if (mode === 'terminal') process.stdout.write(RESTORE_TERMINAL);
  throw lost(gateway, RUN_AGAIN);
}

export async function stageInGateway(flags: PluginFlags, args: readonly string[]): Promise<number> {
  if (hasFlag(args, '--fence')) {
    throw pluginError('stage changes a whole ring. Use --ring instead of --fence', EXIT.usage);
  }
  if (isEmergency(args)) {
    return emergency(flags, args);
  }
  const mode = hasFlag(args, '--wait') ? 'tethered' : 'plain';
  return changeInGateway(flags, ['stage', '--fleet'], args, mode);
}

export function rejoinInGateway(flags: PluginFlags, args: readonly string[]): Promise<number> {
  return changeInGateway(flags, ['rejoin'], args, 'plain');
}

async function emergency(flags: PluginFlags, args: readonly string[]): Promise<number> {
  const wayOut = offAdvice(pluginCommand(flags));
  const code = await change(flags, args, INCOMPLETE, async ({ cluster, pods, first }, ring) =>
    printResult(await lowerRing(cluster, ring, pods, first.pod)),
  ).catch((error: unknown) => {
    throw withAdvice(error, wayOut);
  });
  if (code !== EXIT.ok) note(wayOut);
  return code;
}

/** Any other argument, such as `--dry-run` or a typo, must reach a gateway's parser before anything is changed. */
function isEmergency(args: readonly string[]): boolean {
  const required = ['observe', '--force'];
  return required.every((arg) => args.includes(arg)) && args.every((arg) => [...required, '--fleet'].includes(arg));
}

/**
 * Runs a command that changes a ring. Any gateway can run the command, because every gateway can find the ring's nodes.
 * Without `--ring`, a gateway would choose a ring from its own node, so the plugin always passes that flag. The plugin
 * never retries the command, because a failed attempt may already have taken effect.
 */
function changeInGateway(
  flags: PluginFlags,
  command: readonly string[],
  args: readonly string[],
  mode: ExecMode,
): Promise<number> {
  return change(flags, args, OUTCOME_UNKNOWN, async ({ cluster, first }, ring) => {
    const code = await execRingfence(cluster, first.pod, [...command, ...argsOf({ ring }), ...args], mode);
    if (code === 'lost') throw lost(first, OUTCOME_UNKNOWN);
    return code;
  });
}

/** Says which cluster and ring are about to change, and then calls `apply`. */
async function change(
  flags: PluginFlags,
  args: readonly string[],
  adviceIfInterrupted: string,
  apply: (connection: Connection, ring: string) => Promise<number>,
): Promise<number> {
  const connection = await connect(flags, args);
  const { cluster, gateways, first, whyInactive } = connection;
  if (whyInactive !== undefined) note(whyInactive);
  const ring = flags.ring ?? requireOnlyRing(first.overview);
  note(`Using ${describeCluster(cluster)}, ring ${ring}, ${describeGateway(first.pod)}`);
  gateways.noteSkipped(first);
  const noteInterrupt = () => note(`kubectl ringfence: interrupted. ${adviceIfInterrupted}`);
  process.once('exit', noteInterrupt);
  return apply(connection, ring).finally(() => process.off('exit', noteInterrupt));
}

async function connect(flags: PluginFlags, args: readonly string[]): Promise<Connection> {
  if (hasFlag(args, '--admin')) {
    throw pluginError("remove --admin: the plugin uses your kubeconfig, and the gateway's own admin API", EXIT.usage);
  }
  const cluster = await resolveCluster(flags);
  const { pods, candidates } = await findInstallation(cluster, flags);
  const gateways = new Gateways(cluster, candidates, execProbe(cluster));
  const first = await gateways.findAny().catch(async (error: unknown) => {
    throw withAdvice(error, await explainOff(cluster, flags, pods[0]));
  });
  // Gateways that are off or retired have no fences, which would otherwise look like a cluster without rings.
  if (first.overview.rings.length > 0) return { cluster, pods, gateways, first, whyInactive: undefined };
  const whyInactive = (await explainOff(cluster, flags, first.pod)) ?? (await explainRetired(cluster, first.pod));
  return { cluster, pods, gateways, first, whyInactive };
}

/** Returns the environment variable that makes printed commands reach the same cluster and installation. */
function programVariable(cluster: Cluster, { namespace, release }: PluginFlags): string {
  return `${PROGRAM_VARIABLE}=${pluginCommand({ ...cluster, namespace, release })}`;
}

function hasFlag(args: readonly string[], flag: string): boolean {
  return args.some((arg) => arg === flag || arg.startsWith(`${flag}=`));
}

function argsOf({ ring, fence }: Choice): readonly string[] {
  return [...(ring === undefined ? [] : [`--ring=${ring}`]), ...(fence === undefined ? [] : [`--fence=${fence}`])];
}

function lost({ pod }: RespondingGateway, advice: string): Error {
  return pluginError(`lost the connection to ${describeGateway(pod)}. ${advice}`);
}
