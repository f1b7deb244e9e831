/** Installs and removes the kernel rules (rules.ts) of a network namespace with nft and ip. Needs NET_ADMIN. */
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { parseJson } from '../../../base/process/json.ts';
import { hasIpv6 } from '../../addresses.ts';
import { StartError } from '../../contract.ts';
import {
  type IpRoute,
  type IpRule,
  isOwnRoute,
  isOwnRule,
  isRefused,
  isRouteToLoopback,
  localAddressesIn,
  type NamespaceFacts,
  NET_ADMIN_MISSING,
  refuseHostNetwork,
  refuseOptions,
  refuseOtherTable,
  refuseRouting,
} from './host-checks.ts';
import {
  findBridgeClash,
  findMarkClash,
  findRoutingClash,
  findVpnClash,
  interfacesIn,
  isOwnHostRule,
  preferenceToTake,
  withoutComments,
} from './host-clashes.ts';
import { HOST_LAYOUT, type Layout, POD_LAYOUT } from './layout.ts';
import { missingForIp, missingForNft } from './missing-features.ts';
import { installedRingPorts, type RingPortsByFence, ringPortsByFence, withInstalledRingPorts } from './ring-ports.ts';
import {
  FAMILY_FLAGS,
  type FamilyFlag,
  type FencePorts,
  type InterceptOptions,
  layoutOf,
  ROUTE_METRIC,
  renderAllowAll,
  renderCarryOver,
  renderRemoval,
  renderRingPortsChange,
  renderScrambling,
  renderStages,
  renderTables,
  renderWatchOnly,
  routeDelete,
  routingCommands,
  ruleDelete,
  signatureOf,
  TABLE,
} from './rules.ts';
import { type RunTool, runTool, type ToolResult } from './tools.ts';

export interface InterceptResult {
  /** What was done, as one line of output per action. */
  readonly done: readonly string[];
  /** The lines of `done` that report an actual installation or removal. */
  readonly changes: readonly string[];
  /** On a host, the reason why legacy iptables could not be checked for conflicts. */
  readonly unchecked?: string | undefined;
  /** Which part of the kernel fallback is unavailable in this network namespace, and why. */
  readonly limit?: string | undefined;
  /**
   * Describes a conflict with another program on the host. The rules were installed despite the conflict, because the
   * member may already depend on them. Never set for a fence in a pod.
   */
  readonly clash?: string | undefined;
  /**
   * Whether the member may already depend on the rules. If so, a conflict with another program on the host is only a
   * warning, and the rules are installed anyway.
   */
  readonly isNeeded?: boolean;
  /** The ring ports that the installed rules intercept. */
  readonly ringPorts?: RingPortsByFence;
}

/** The network namespace whose rules are changed. */
export interface RulesPlace {
  /**
   * Runs `work` synchronously in the namespace, and returns its result. `work` must read from /proc/thread-self,
   * because /proc/self refers to the main thread.
   */
  inside<T>(work: () => T): T;
  /** Runs a tool in the namespace, with NET_ADMIN. */
  readonly run: RunTool;
}

const HERE: RulesPlace = { inside: (work) => work(), run: runTool };

/**
 * Installs the nftables rules and routes, and replaces any that were installed earlier for the same configuration.
 * Idempotent. Rejects with a StartError.
 */
export async function installRules(requested: InterceptOptions, place = HERE): Promise<InterceptResult> {
  refuse('options_invalid', refuseOptions(requested));
  const layout = layoutOf(requested);
  const state = await readHost(place, layout);
  const options = requested.keepsRingPorts
    ? { ...requested, fences: withInstalledRingPorts(requested.fences, installedRingPorts(state.ruleset)) }
    : requested;
  refuse('other_fence', refuseOtherTable(state.ruleset, options.fences));
  const clash = layout === HOST_LAYOUT ? checkHost(state, options) : checkPod(state);
  // Install the routes first and the nftables table last. The routes have no effect without the table, and the table is
  // installed in one transaction. So no gossip is lost between the two steps, or if either step fails.
  const routes = (await Promise.all(state.routing.map((routing) => addRouting(place, layout, routing)))).flat();
  const wasInstalled = await reuseInstalledRules(options, state, place);
  let limit: string | undefined;
  try {
    const stages = renderStages(options);
    if (!wasInstalled) limit = await installTables(options, state, place);
    else if (stages !== '') await run(place, 'nft', ['-f', '-'], stages);
  } catch (error) {
    // Roll back the routes only if no nftables table can depend on them. A table may exist from an earlier
    // installation, or because nft installed it despite timing out.
    if ((error as StartError).code === 'kernel_lacks' && !hasOwnTable(state))
      await removeRules(options.fences, place, { layout });
    throw error;
  }
  const names = options.fences.map(({ fence }) => fence);
  const table = `${wasInstalled ? 'kept' : 'installed'} table inet ${TABLE} for the fence${names.length === 1 ? '' : 's'} ${names.join(', ')}`;
  const done = [...routes, table];
  if (state.routing.length < FAMILY_FLAGS.length)
    done.push('IPv6 is off in this network namespace: no IPv6 routes were installed');
  if (options.fences.some(({ whenDown }) => whenDown === 'open'))
    done.push('fail open: while the fence is down, gossip is not filtered');
  return {
    done,
    changes: wasInstalled ? routes : [...routes, table],
    unchecked: state.unreadLegacy,
    limit,
    clash,
    isNeeded: isNeeded(state, options),
    ringPorts: ringPortsByFence(options.fences),
  };
}

/**
 * Stops intercepting gossip in a pod. Only the rules that detect another program on the gossip ports
 * (port-watch-rules.ts) remain. Rejects with a StartError.
 */
export async function leaveOnlyWatch(fences: readonly FencePorts[], place: RulesPlace): Promise<void> {
  const state = await readHost(place, POD_LAYOUT);
  refuse('other_fence', refuseOtherTable(state.ruleset, fences));
  await run(place, 'nft', ['-f', '-'], renderWatchOnly(fences, podAddresses(state, POD_LAYOUT)));
}

/**
 * Makes a pod's rules pass all gossip while their fences are down. Resolves to false if the pod has no rules. Rejects
 * with a StartError.
 */
export async function allowAll(fences: readonly Pick<FencePorts, 'fence'>[], place: RulesPlace): Promise<boolean> {
  const state = await readHost(place, POD_LAYOUT);
  if (!hasOwnTable(state)) return false;
  refuse('other_fence', refuseOtherTable(state.ruleset, fences));
  await run(place, 'nft', ['-f', '-'], renderAllowAll(state.ruleset));
  return true;
}

/** Returns the pod's own addresses. On a host it returns none, because a host's rules do not need them. */
function podAddresses({ routing }: HostState, layout: Layout): readonly string[] {
  return layout === HOST_LAYOUT ? [] : routing.flatMap(({ localAddresses }) => localAddresses);
}

/** Throws a StartError if the rules would conflict with other routing rules in a pod. */
function checkPod({ routing }: HostState): undefined {
  for (const { family, rules, routes } of routing) refuse('routing_clash', refuseRouting(family, rules, routes));
}

/**
 * Checks whether the rules would conflict with another program on a host, and normally throws a StartError if so.
 * However, the member may depend on the rules if some are already installed, or if a fence is above `observe`. Refusing
 * to install them could then cut the member off, so this function returns the conflict instead of throwing.
 */
function checkHost(state: HostState, options: InterceptOptions): string | undefined {
  const clash = hostClashIn(state, options);
  if (!isNeeded(state, options)) refuse('host_clash', clash);
  return clash;
}

function isNeeded(state: HostState, options: InterceptOptions): boolean {
  const isInUse = hasOwnTable(state) || state.routing.some(({ ownRules }) => ownRules.length > 0);
  return isInUse || (layoutOf(options) === HOST_LAYOUT && options.fences.some(({ isAdvanced }) => isAdvanced));
}

/** Checks for a conflict with other programs on this host, and changes nothing. Rejects with a StartError. */
export async function findHostClash(options: InterceptOptions): Promise<string | undefined> {
  return hostClashIn(await readHost(HERE, HOST_LAYOUT), options);
}

function hostClashIn(state: HostState, { fences }: InterceptOptions): string | undefined {
  const rulesets = [state.ruleset, ...state.legacy].map(withoutComments);
  const ofRing = interfacesIn(fences.flatMap(({ cidrs = [] }) => cidrs));
  const mayBeAnywhere = fences.some(({ cidrs = [] }) => cidrs.length === 0);
  return [
    findMarkClash(rulesets),
    findVpnClash(rulesets, (name) => mayBeAnywhere || ofRing.includes(name)),
    ...state.routing.map(({ family, rules, routes }) => findRoutingClash(family, rules, routes)),
    ...state.routing.map(({ family, uplinks }) => findBridgeClash(family, [...uplinks, ...ofRing])),
  ].find((why) => why !== undefined);
}

/**
 * Removes exactly what `installRules` created for these fences. Idempotent. Rejects with a StartError.
 *
 * An installation consists of policy routes and an nftables table, and only the table records which fences own it. If
 * the table is missing, the routes may belong to another process that is still installing its rules. With `needsTable`,
 * the function therefore removes nothing unless the table exists.
 */
export async function removeRules(
  fences: readonly Pick<FencePorts, 'fence'>[],
  place = HERE,
  { needsTable = false, layout = POD_LAYOUT } = {},
): Promise<InterceptResult> {
  const state = await readHost(place, layout);
  if (needsTable && !hasOwnTable(state)) return { done: [], changes: [] };
  refuse('other_fence', refuseOtherTable(state.ruleset, fences));
  const done: string[] = [];
  // Remove the table first, because the packets that it marks would be lost without the routes.
  if (hasOwnTable(state)) {
    await run(place, 'nft', ['-f', '-'], renderRemoval());
    done.push(`removed table inet ${TABLE}`);
  }
  const removals = state.routing.map(async ({ family, ownRules, ownRoutes }) => {
    const commands = ownRules.map(({ priority }) => ruleDelete(layout, priority));
    commands.push(...ownRoutes.map(() => routeDelete(layout)));
    if (commands.length === 0) return;
    await runIp(place, family, commands);
    done.push(`removed the routing rule and route of table ${layout.table} (ip ${family})`);
  });
  await Promise.all(removals);
  return { done: done.length > 0 ? done : ['nothing to remove'], changes: done };
}

/**
 * If rules with the same signature are installed, brings their ring ports up to date. Resolves to false if the table
 * must be installed from scratch.
 */
async function reuseInstalledRules(
  options: InterceptOptions,
  { ruleset }: HostState,
  place: RulesPlace,
): Promise<boolean> {
  const variants: readonly InterceptOptions[] = [options, { ...options, without: 'marks' }];
  const installed = variants.find((rules) => ruleset.includes(signatureOf(rules)));
  if (installed === undefined) return false;
  if (isDeepStrictEqual(installedRingPorts(ruleset), ringPortsByFence(options.fences))) return true;
  const { result } = await loadRules(place, renderRingPortsChange(installed), installed);
  return result.outcome === 'done';
}

/** Loads an nftables file, with the optional rules unless nft refuses them. `limit` then describes the effect. */
async function loadRules(
  place: RulesPlace,
  rules: string,
  options: InterceptOptions,
): Promise<{ readonly result: ToolResult; readonly limit?: string }> {
  const optional = renderScrambling(options);
  const result = await place.run('nft', ['-f', '-'], `${rules}\n${optional}`);
  // A timeout is not a refusal, and must not leave the member with weaker rules.
  const refusal = result.outcome === 'failed' ? /Error: (.*)/.exec(result.why)?.[1] : undefined;
  if (refusal === undefined || optional === '') return { result };
  return {
    result: await place.run('nft', ['-f', '-'], rules),
    limit: `a reused address can read UDP gossip while the fence is down, because hiding it needs Linux 5.16 and nft 1.0.1 (nft: ${refusal})`,
  };
}

/**
 * Installs the nftables table. If the kernel does not support all of the kernel fallback, the unsupported part is left
 * out. Resolves to a description of that part, or to undefined if nothing was left out.
 */
async function installTables(
  options: InterceptOptions,
  state: HostState,
  place: RulesPlace,
): Promise<string | undefined> {
  const tables = renderTables(options, podAddresses(state, layoutOf(options)));
  const rules = `${tables}\n${renderCarryOver(options, state.ruleset)}`;
  const { result, limit } = await loadRules(place, rules, options);
  if (result.outcome === 'done') return limit;
  const error = failure('nft', 'nft -f -', result, rules);
  const { code, message } = error;
  if (code === 'no_net_admin' && options.without === undefined) {
    // If a pod has its own user namespace, newer kernels refuse rules that modify packets. So retry without the rules
    // that set DSCP marks.
    return (
      (await installTables({ ...options, without: 'marks' }, state, place)) ??
      'gossip gets no DSCP marks while the fence is down, because the pod has its own user namespace, where nftables rules cannot modify packets'
    );
  }
  const needsHold = options.fences.some(({ whenDown, isObserving }) => whenDown === 'open' || isObserving);
  if (code !== 'kernel_lacks' || options.without === 'hold' || needsHold) throw error;
  await installTables({ ...options, without: 'hold' }, state, place);
  return `gossip is dropped while the fence is down, because ${message}`;
}

function hasOwnTable({ ruleset }: HostState): boolean {
  return ruleset.includes(`table inet ${TABLE} {`);
}

function refuse(code: string, why: string | undefined): void {
  if (why !== undefined) throw new StartError(code, why);
}

interface HostState {
  readonly ruleset: string;
  readonly legacy: readonly string[];
  /** Why the legacy iptables rules could not be read. */
  readonly unreadLegacy: string | undefined;
  readonly routing: readonly Routing[];
}

interface Routing {
  readonly family: FamilyFlag;
  readonly rules: readonly IpRule[];
  /** The routes in Ringfence's routing table. */
  readonly routes: readonly IpRoute[];
  readonly ownRules: readonly IpRule[];
  /**
   * Ringfence's own routes. A pod may have two: the current route, and one that an earlier Ringfence release installed.
   * The earlier route has no `metric` (route priority).
   */
  readonly ownRoutes: readonly IpRoute[];
  /** The interfaces of the default routes. */
  readonly uplinks: readonly string[];
  readonly localAddresses: readonly string[];
}

async function readHost(place: RulesPlace, layout: Layout): Promise<HostState> {
  if (process.platform !== 'linux') throw new StartError('not_linux', 'interception needs Linux');
  if (layout !== HOST_LAYOUT) refuse('host_network', refuseHostNetwork(place.inside(namespaceFacts)));
  const families = place.inside(hasIpv6) ? FAMILY_FLAGS : FAMILY_FLAGS.slice(0, 1);
  const [ruleset, legacy, routing] = await Promise.all([
    run(place, 'nft', ['list', 'ruleset']),
    Promise.all(
      LEGACY.filter(({ names }) => layout === HOST_LAYOUT && place.inside(() => mayHoldTables(names))).map(({ save }) =>
        readLegacy(place, save),
      ),
    ),
    Promise.all(families.map((family) => readRouting(place, layout, family))),
  ]);
  const read = legacy.flatMap(({ rules }) => rules ?? []);
  return { ruleset, legacy: read, unreadLegacy: legacy.find(({ why }) => why !== undefined)?.why, routing };
}

async function readRouting(place: RulesPlace, layout: Layout, family: FamilyFlag): Promise<Routing> {
  // `show table 100` fails if the table does not exist, so list all tables.
  const answer = await runIp(place, family, [['rule'], ['route', 'show', 'table', 'all']], '-j', '-N');
  const [rules, routes] = answer
    .split('\n')
    .filter((line) => line.trim() !== '')
    .map(parseList);
  if (rules === undefined || routes === undefined) throw new StartError('ip_unreadable', IP_UNREADABLE);
  const inTable = (routes as IpRoute[]).filter(({ table }) => table === `${layout.table}`);
  const isHost = layout === HOST_LAYOUT;
  return {
    family,
    rules: rules as IpRule[],
    routes: inTable,
    ownRules: (rules as IpRule[]).filter(isHost ? isOwnHostRule : isOwnRule),
    ownRoutes: inTable.filter(isHost ? isRouteToLoopback : isOwnRoute),
    uplinks: (routes as IpRoute[]).flatMap(({ dst, gateway, dev }) =>
      dst === 'default' && gateway && dev ? [dev] : [],
    ),
    localAddresses: localAddressesIn(routes as IpRoute[]),
  };
}

const IP_UNREADABLE = 'ip returned no JSON (iproute2 4.14 or later is needed)';

function parseList(text: string): unknown[] {
  const value = parseJson(text);
  if (!Array.isArray(value)) throw new StartError('ip_unreadable', IP_UNREADABLE);
  return value;
}

/**
 * Adds Ringfence's routing rule and route if they are missing. On a host, it also moves that rule ahead of other
 * programs' rules. Resolves to one line of output, or to an empty list if nothing changed.
 */
async function addRouting(place: RulesPlace, layout: Layout, routing: Routing): Promise<readonly string[]> {
  const { family, rules, ownRules, ownRoutes } = routing;
  const hasOwnRoute = ownRoutes.some(({ metric }) => layout === HOST_LAYOUT || metric === ROUTE_METRIC);
  const moveTo = layout === HOST_LAYOUT ? preferenceToTake(rules) : undefined;
  if (ownRules.length > 0 && hasOwnRoute && moveTo === undefined) return [];
  try {
    await runIp(place, family, routingCommands(layout, moveTo ?? ownRules[0]?.priority));
  } catch (error) {
    // "File exists" is harmless. Only the last command, which adds the routing rule, can fail with it. Either the rule
    // existed and only the route was missing, or another process has just installed the same rule.
    if (!(error as Error).message.endsWith('File exists')) throw error;
  }
  const overtaken = moveTo === undefined ? [] : ownRules.map(({ priority }) => ruleDelete(layout, priority));
  if (overtaken.length > 0) await runIp(place, family, overtaken);
  return [`installed the routing rule and route of table ${layout.table} (ip ${family})`];
}

function namespaceFacts(): NamespaceFacts {
  const sysctls = '/proc/sys/net/core';
  return {
    netns: readlinkSync('/proc/thread-self/ns/net'),
    // Only the host's initial network namespace has the sysctl netdev_max_backlog. Every network namespace has
    // somaxconn, so if that is missing too, the result is unknown.
    initialSysctls:
      existsSync(`${sysctls}/netdev_max_backlog`) || (existsSync(`${sysctls}/somaxconn`) ? false : undefined),
    devices: physicalInterfaces(),
  };
}

function physicalInterfaces(): string[] {
  const root = '/sys/class/net';
  if (!existsSync(root)) return [];
  return readdirSync(root).filter((name) => existsSync(`${root}/${name}/device`));
}

/** Runs several commands of `ip` in one child process, and returns their output. With `-j` each prints one line. */
async function runIp(
  place: RulesPlace,
  family: FamilyFlag,
  commands: readonly (readonly string[])[],
  ...flags: readonly string[]
): Promise<string> {
  const lines = commands.map((command) => command.join(' '));
  return run(
    place,
    'ip',
    [family, ...flags, '-batch', '-'],
    `${lines.join('\n')}\n`,
    `ip ${family} ${lines.join('; ')}`,
  );
}

/** Resolves to the command's stdout. Rejects with a StartError that names the command as `shown`. */
async function run(
  place: RulesPlace,
  command: string,
  args: readonly string[],
  input = '',
  shown = `${command} ${args.join(' ')}`,
): Promise<string> {
  const result = await place.run(command, args, input);
  if (result.outcome === 'done') return result.stdout;
  throw failure(command, shown, result, input);
}

function failure(
  command: string,
  shown: string,
  result: Exclude<ToolResult, { outcome: 'done' }>,
  input: string,
): StartError {
  // Alpine's default ip is BusyBox, which lacks the required features.
  if (result.outcome === 'missing' || result.why.includes('BusyBox')) {
    const tool = command === 'ip' ? 'ip (iproute2)' : command === 'nft' ? 'nft (nftables)' : command;
    return new StartError('tool_missing', `${tool} is not installed, and interception needs it`);
  }
  const { why } = result;
  // Detect a missing CAP_NET_ADMIN from the tool's error message, not from this process's capabilities. A file
  // capability may give it to the tool even though this process lacks it.
  if (isRefused(why)) return new StartError('no_net_admin', NET_ADMIN_MISSING);
  const missing = command === 'ip' ? missingForIp(why) : missingForNft(why, input);
  if (missing !== undefined) return new StartError('kernel_lacks', missing);
  return new StartError('command_failed', `\`${shown}\` failed: ${why.split('\n', 1)[0]?.slice(0, 300)}`);
}

/** Returns the legacy iptables rules, or the reason why they cannot be read. */
async function readLegacy(place: RulesPlace, save: string): Promise<{ rules?: string; why?: string }> {
  try {
    return { rules: await run(place, save, []) };
  } catch (error) {
    const { code, message } = error as StartError;
    // Unlike nft, legacy iptables queries the kernel through a raw socket, so a permission error means that NET_RAW is
    // missing.
    if (code === 'no_net_admin') return { why: `${save} needs root with NET_RAW` };
    return { why: code === 'tool_missing' ? `${save} (iptables) is not installed` : message };
  }
}

const LEGACY = [
  { names: '/proc/thread-self/net/ip_tables_names', save: 'iptables-legacy-save' },
  { names: '/proc/thread-self/net/ip6_tables_names', save: 'ip6tables-legacy-save' },
] as const;

/**
 * Whether legacy iptables may have rules in this namespace. `names` is the path of the /proc file that lists the legacy
 * tables. Newer kernels list a table only once it has been used in this namespace, and older kernels always list it.
 * The file does not exist without legacy iptables, and only root may read it.
 */
function mayHoldTables(names: string): boolean {
  try {
    return readFileSync(names, 'utf8').trim() !== '';
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EACCES';
  }
}
