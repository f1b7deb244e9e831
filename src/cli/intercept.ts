/** `ringfence intercept`: installs, prints or removes the kernel rules of a configuration's transparent fences. */

import type { TransparentMode } from '../config/resolve.ts';
import { CliError, EXIT, oneLine } from '../process/exit.ts';
import { StartError } from '../proxy/engine.ts';
import { installRules, removeRules } from '../proxy/transparent/kernel/intercept.ts';
import { type FencePorts, type InterceptOptions, renderRules } from '../proxy/transparent/kernel/rules.ts';
import { expectFences, readConfigFile } from './config.ts';

export interface InterceptFlags {
  readonly print?: boolean;
  readonly remove?: boolean;
  readonly failOpen?: boolean;
}

/** Rejects with a CliError: 78 when no fence is transparent, 1 with the reason when the host refuses. */
export async function intercept(file: string, flags: InterceptFlags): Promise<number> {
  if (flags.print === true && flags.remove === true) {
    throw new CliError(EXIT.usage, ['ringfence: --print and --remove exclude each other']);
  }
  const config = readConfigFile(file);
  expectFences(file, config);
  const fences: FencePorts[] = [];
  let shared: Pick<TransparentMode, 'uid' | 'whenDown'> | undefined;
  for (const { name, mode } of config.fences) {
    if (mode.kind !== 'transparent') continue;
    const { port, peerPorts, proxyPort } = mode;
    fences.push({ fence: name, port, peerPorts, proxyPort });
    // The same for all (config/rules.ts).
    shared = mode;
  }
  if (shared === undefined) {
    throw new CliError(EXIT.config, [
      `${file}:1: fences: none of them is transparent, so there is nothing to intercept`,
    ]);
  }
  const failOpen = flags.failOpen === true || shared.whenDown === 'open';
  return carryOut({ fences, uid: shared.uid, failOpen, holds: shared.whenDown === 'hold' }, flags);
}

async function carryOut(options: InterceptOptions, flags: InterceptFlags): Promise<number> {
  try {
    if (flags.print === true) process.stdout.write(renderRules(options));
    else {
      const { done, unchecked } =
        flags.remove === true ? await removeRules(options.fences) : await installRules(options);
      process.stdout.write(done.map((line) => `${line}\n`).join(''));
      if (unchecked !== undefined) {
        const what = 'WARNING: could not read the legacy iptables rules, so a mesh proxy there would go unseen';
        process.stdout.write(
          `${what}: ${oneLine(unchecked)}. Fix that and run this again, or make sure that the pod is in no mesh\n`,
        );
      }
    }
    return EXIT.ok;
  } catch (error) {
    if (!(error instanceof StartError)) throw error;
    throw new CliError(EXIT.failure, [`ringfence: intercept: ${oneLine(error.message)}`], { cause: error });
  }
}
