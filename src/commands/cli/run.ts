/** `ringfence run`: creates and wires up the fences of a configuration file, and runs them. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { limitHeapGrowth } from '../../base/process/heap.ts';
import { type ProcessSignals, takeSignals } from '../../base/process/signals.ts';
import { VERSION } from '../../base/process/version.ts';
import type { StateFile } from '../../control/adoption/state-file.ts';
import type { Engines } from '../../control/fence/engines.ts';
import { Fence } from '../../control/fence/fence.ts';
import { Rings } from '../../control/ring/rings.ts';
import { createLog, type Log } from '../../control/telemetry/log/log.ts';
import { peerTextOf } from '../../control/telemetry/peer-text.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { type Config, type FenceConfig, TAKE_APP_LABEL_VARIABLE } from '../../inputs/config/resolve.ts';
import { FileError } from '../../inputs/config/secrets/watched-files.ts';
import { openSelection } from '../../inputs/kubernetes/pod-selection.ts';
import { openFilesWarning } from '../../modes/run/open-files.ts';
import { logSink, openConfiguredStateFile, type RunningFences, startFences } from '../../modes/run/process.ts';
import { type ConfigWatch, type ConfigWatchOptions, reconfigureFences, watchConfig } from '../../modes/run/reload.ts';
import { SidecarLabels } from '../../modes/run/sidecar-labels.ts';
import { StartError } from '../../proxy/contract.ts';
import { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import { OWN_NETWORK } from '../../proxy/network.ts';
import { AdminStartError } from '../../report/admin/server.ts';
import { expectFences, readConfigWithText } from './config.ts';

/**
 * Runs the fences of `file` until a signal stops them, and resolves with the exit code. Rejects with a CliError if
 * startup fails.
 */
export async function run(file: string, engines: Engines): Promise<number> {
  const { config, text } = readConfigWithText(file);
  expectFences(file, config);
  expectPodsKnown(file, config);
  let stateFile: StateFile | undefined;
  const rings = new Rings<Fence>({ clock: SYSTEM_CLOCK, mergeStore: () => stateFile });
  const configOf = (name: string) => rings.fences.find((fence) => fence.config.name === name)?.config;
  const log = createLog({
    clock: SYSTEM_CLOCK,
    ...config.log,
    ownLabel: (name) => configOf(name)?.label,
    peerText: (name) => peerTextOf(configOf(name)?.sources ?? []),
  });
  // If a worker thread that forwards gossip dies, the process exits immediately (transparent.ts). Flush the last log
  // lines even in that case.
  process.once('exit', () => log.close());
  const crashed = watchCrashes(log);
  const signals = takeSignals();
  try {
    log.info({ version: VERSION, node: process.versions.node, pid: process.pid }, 'ringfence is starting');
    for (const { level, text } of config.notes) log[level]({}, text);
    const tooFew = openFilesWarning(config.fences);
    if (tooFew !== undefined) log.warn({}, tooFew);
    stateFile = await openConfiguredStateFile(config, log, SYSTEM_CLOCK);
    const running = await open({ file, config, text, log }, rings, engines, stateFile);
    const { address } = running.fences.admin;
    // Start the configuration watch before writing the next log line. Another program may be waiting for that line, and
    // may then send SIGHUP immediately.
    running.watch.start();
    if (config.fences.some(({ mode }) => mode.kind === 'transparent' && mode.host !== undefined)) {
      await (await import('../../modes/run/host-rules.ts')).maintainHostRules(config, rings.fences, log, SYSTEM_CLOCK);
    }
    limitHeapGrowth();
    log.info({ admin: formatEndpoint(address) }, `admin API on http://${formatEndpoint(address)}`);
    return await Promise.race([untilSignalled(running, rings, signals, log), crashed]);
  } finally {
    log.close();
  }
}

/**
 * Throws a CliError if `admit.pods` cannot work in this environment. `check-config` does not test this, because users
 * may run `check-config` on a different machine from the fence.
 */
function expectPodsKnown(file: string, { fences }: Config): void {
  for (const [i, { pods }] of fences.entries()) {
    const opened = pods === undefined ? {} : openSelection(pods, SYSTEM_CLOCK);
    if ('why' in opened) throw new CliError(EXIT.config, [`${file}: fences[${i}].admit.pods: ${opened.why}`]);
  }
}

/** The running fences, with their configuration watch and state file. */
interface Running {
  readonly fences: RunningFences;
  readonly watch: ConfigWatch;
  readonly labels: SidecarLabels | undefined;
  readonly stateFile: StateFile | undefined;
}

/** Adds each fence to its ring before starting the fence. */
async function open(
  start: Omit<ConfigWatchOptions, 'apply' | 'clock'>,
  rings: Rings<Fence>,
  engines: Engines,
  stateFile: StateFile | undefined,
): Promise<Running> {
  const { config, log } = start;
  const env = {
    sink: logSink(log, SYSTEM_CLOCK),
    scheduler: new InspectionScheduler(),
    clock: SYSTEM_CLOCK,
    engines,
    stateFile,
    adminPort: config.admin.address.port,
    commandToken: config.admin.writeToken,
    network: OWN_NETWORK,
  };
  const labels = process.env[TAKE_APP_LABEL_VARIABLE] === 'true' ? new SidecarLabels(rings, env, log) : undefined;
  try {
    const fences = await Promise.all(config.fences.map((fence) => labels?.initialConfig(fence) ?? fence));
    for (const fence of fences) {
      rings.add(await Fence.create(fence, rings.of(fence), { ...env, foundRunning: await isRunningOnHost(fence) }));
    }
    const watch = await watchConfig({
      ...start,
      clock: SYSTEM_CLOCK,
      apply: (next) => reconfigureFences(next, rings.fences),
    });
    const files = { config: watch.last, stateFile: stateFile?.problem };
    const running = await startFences(rings, config.admin, log, files, SYSTEM_CLOCK);
    labels?.start();
    return { fences: running, watch, labels, stateFile };
  } catch (error) {
    if (error instanceof FileError) {
      throw new CliError(EXIT.config, [`ringfence: ${error.setting}: ${oneLine(error.message)}`], { cause: error });
    }
    return cannotStart(error, wayOut);
  }
}

/**
 * Whether the fence runs on a host where the app is already listening. On a host, users usually add a fence to an app
 * that already gossips. The fence must then not delay the app's traffic for long while it determines its stage.
 */
async function isRunningOnHost({ mode }: FenceConfig): Promise<boolean> {
  if (mode.kind !== 'transparent' || mode.host === undefined) return false;
  const { findListeners } = await import('../../proxy/transparent/socket-tables.ts');
  return Boolean((await findListeners(OWN_NETWORK, mode.port))?.length);
}

/** Turns an expected failure to start into a CliError. */
export function cannotStart(error: unknown, adviceFor: typeof wayOut = () => ''): never {
  if (!(error instanceof FileError || error instanceof StartError || error instanceof AdminStartError)) throw error;
  const code = error instanceof FileError ? EXIT.config : EXIT.failure;
  throw new CliError(code, [`ringfence: cannot start: ${oneLine(error.message)}${adviceFor(error)}`], { cause: error });
}

/** Returns advice to append to the error message when an address cannot be bound. */
function wayOut(error: Error): string {
  const { code, address = '', port } = (error.cause ?? {}) as { code?: string; address?: string; port?: number };
  if (error instanceof StartError && error.code === 'port_in_use')
    return '. Stop that process, or change transparent.proxyPort';
  const setting = error instanceof AdminStartError ? 'admin.address' : 'listen';
  if (code === 'EADDRINUSE')
    return `. Stop the process that \`lsof -i :${port}\` shows, or change the setting ${setting}`;
  if (code !== 'EADDRNOTAVAIL' || !address.startsWith('127.')) return '';
  return `. On macOS, add the address: sudo ifconfig lo0 alias ${address}/32`;
}

/** On the first signal, drains and then stops. On a second signal, stops immediately. */
async function untilSignalled(
  { fences, watch, labels, stateFile }: Running,
  rings: Rings<Fence>,
  signals: ProcessSignals,
  log: Log,
): Promise<number> {
  const first = await signals.next();
  const graceMs = Math.max(0, ...rings.fences.map(({ config }) => config.drainGraceMs));
  watch.stop();
  const drains = `draining until the app has stopped, for at most ${graceMs / 1_000} s (limits.drainGrace)`;
  log.info({ signal: first }, `${first}: ${drains}; a second signal (Ctrl-C) stops at once`);
  await labels?.stop();
  const drained = fences.drain().then(() => undefined);
  const hurry = await Promise.race([drained, signals.next()]);
  if (hurry !== undefined) log.warn({ signal: hurry }, `second signal (${hurry}): stopping immediately`);
  await fences.stop();
  await stateFile?.stop();
  return EXIT.ok;
}

/**
 * Logs an uncaught exception or unhandled rejection, and resolves with the exit code. The process should exit, because
 * its state may be inconsistent.
 */
export function watchCrashes(log: Log): Promise<number> {
  return new Promise((resolve) => {
    const crash = (kind: string) => (error: unknown) => {
      log.error({ error: error instanceof Error ? (error.stack ?? error.message) : String(error) }, kind);
      resolve(EXIT.failure);
    };
    process.on('uncaughtException', crash('uncaught exception'));
    process.on('unhandledRejection', crash('unhandled rejection'));
  });
}
