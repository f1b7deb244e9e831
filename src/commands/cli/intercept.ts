/** `ringfence intercept`: installs, prints or removes the kernel rules of a configuration's transparent fences. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { CliError, EXIT, oneLine, usageError } from '../../base/process/exit.ts';
import { firstStage } from '../../control/adoption/start/first-stage.ts';
import { openStateFile, type StateFile } from '../../control/adoption/state-file.ts';
import type { Config } from '../../inputs/config/resolve.ts';
import { interceptOptionsOf, transparentFences } from '../../modes/run/intercept-options.ts';
import { StartError } from '../../proxy/contract.ts';
import { OWN_NETWORK } from '../../proxy/network.ts';
import { type InterceptResult, installRules, removeRules } from '../../proxy/transparent/kernel/intercept.ts';
import { HOST_LAYOUT, POD_LAYOUT } from '../../proxy/transparent/kernel/layout.ts';
import { PortWatch, takenText } from '../../proxy/transparent/kernel/port-watch.ts';
import { type InterceptOptions, layoutOf, renderRules } from '../../proxy/transparent/kernel/rules.ts';
import { loadSyscalls } from '../../proxy/transparent/syscalls.ts';
import { expectFences, readConfigFile } from './config.ts';

export interface InterceptFlags {
  readonly print?: boolean;
  readonly remove?: boolean;
  readonly failOpen?: boolean;
}

/**
 * Rejects with a CliError: exit code 78 if no fence is transparent, or 1 if the rules cannot be changed on this host.
 */
export async function intercept(file: string, flags: InterceptFlags): Promise<number> {
  if (flags.print === true && flags.remove === true) throw usageError('--print cannot be combined with --remove');
  const config = readConfigFile(file);
  expectFences(file, config);
  const state = await readState(config);
  if (transparentFences(config).length === 0) {
    throw new CliError(EXIT.config, [`${file}:1: fences: no fence is transparent, so there is nothing to intercept`]);
  }
  const options = () =>
    interceptOptionsOf(config, (fence) => firstStage(fence, { stateFile: state }).stage, flags.failOpen);
  try {
    if (flags.print === true) process.stdout.write(renderRules(await options()));
    else report(flags.remove === true ? await remove(config) : await install(await options()));
    return EXIT.ok;
  } catch (error) {
    if (!(error instanceof StartError)) throw error;
    throw new CliError(EXIT.failure, [`ringfence: intercept: ${oneLine(error.message)}`], { cause: error });
  }
}

/**
 * Installs the rules, and then tests whether a service mesh intercepts the gossip port. The test works only with the
 * rules in place. If the test cannot run now, the fence reports any conflict with a mesh once it is running.
 */
async function install(options: InterceptOptions): Promise<InterceptResult> {
  const result = await installRules(options);
  const calls = await loadSyscalls().catch(() => undefined);
  if (calls === undefined) return result;
  const ports = options.fences.map(({ port }) => port);
  const watch = new PortWatch(calls, ports);
  const isTaken = watch.isTaken();
  watch.close();
  if (isTaken !== true) return result;
  if (result.isNeeded) return { ...result, clash: takenText(ports) };
  await removeRules(options.fences, undefined, { layout: layoutOf(options) });
  throw new StartError('mesh_proxy', takenText(ports));
}

/** Ignores problems with the state file, because the fence reports them itself. */
async function readState({ stateFile: file }: Config): Promise<StateFile | undefined> {
  if (file === undefined) return undefined;
  return openStateFile({ file, clock: SYSTEM_CLOCK, onProblem() {} });
}

/** Removes the rules without looking up any user, because the app and its user may already have been removed. */
async function remove(config: Config): Promise<InterceptResult> {
  const fences = transparentFences(config);
  const onHost = fences.find(({ mode }) => mode.host !== undefined)?.mode;
  if (onHost !== undefined) {
    const { findListeners } = await import('../../proxy/transparent/socket-tables.ts');
    if ((await findListeners(OWN_NETWORK, onHost.proxyPort))?.some(({ uid }) => uid === onHost.uid)) {
      throw new StartError('fence_runs', 'the fence is running, and would reinstall its rules: stop it first');
    }
  }
  const names = fences.map(({ name }) => ({ fence: name }));
  return removeRules(names, undefined, { layout: onHost === undefined ? POD_LAYOUT : HOST_LAYOUT });
}

function report({ done, unchecked, limit, clash }: InterceptResult): void {
  process.stdout.write(done.map((line) => `${line}\n`).join(''));
  for (const warning of [limit, clash])
    if (warning !== undefined) process.stdout.write(`WARNING: ${oneLine(warning)}\n`);
  if (unchecked !== undefined) {
    const what = 'WARNING: could not read the legacy iptables rules, so conflicts with them cannot be detected';
    process.stdout.write(`${what}: ${oneLine(unchecked)}. Fix the error, and run this command again\n`);
  }
}
