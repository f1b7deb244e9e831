/**
 * `ringfence check-config`, `ringfence schema`, and the configuration loading that all subcommands share. Configuration
 * errors have exit code 78.
 */

import { CliError, EXIT } from '../../base/process/exit.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { ConfigError, loadConfig, parseConfig, readConfigText } from '../../inputs/config/load.ts';
import type { Config, FenceConfig } from '../../inputs/config/resolve.ts';
import { configJsonSchema } from '../../inputs/config/schema.ts';
import { findUnusableFiles } from '../../inputs/config/secrets/unusable-files.ts';
import { summarizeConfig } from '../../inputs/config/summary.ts';

/** Prints warnings and a summary of what would run. Rejects with a CliError if the file is invalid. */
export async function checkConfig(file: string): Promise<number> {
  const config = readConfigFile(file);
  for (const { level, text } of config.notes) process.stderr.write(`${text}${level === 'warn' ? ' (warning)' : ''}\n`);
  const unusable = (await Promise.all(config.fences.map(startWarnings))).flat();
  for (const problem of unusable) process.stderr.write(`${file}: ${problem} (warning)\n`);
  const warnings = config.notes.filter(({ level }) => level === 'warn').length + unusable.length;
  process.stdout.write(`${file}: ${summarizeConfig(config, warnings).join('\n')}\n`);
  return EXIT.ok;
}

/**
 * Finds keys, certificates and users that `run` could not use. These are only warnings, because a file is often checked
 * on one machine and run on another.
 */
async function startWarnings(fence: FenceConfig): Promise<string[]> {
  const errors = [...(await findUnusableFiles(fence)), ...(await findUnknownUser(fence))];
  return errors.map(({ message }) => `the fence ${fence.name} would not start on this machine: ${message}`);
}

async function findUnknownUser({ mode }: FenceConfig): Promise<Error[]> {
  if (mode.kind !== 'transparent' || mode.host === undefined) return [];
  const { uidOfUser } = await import('../../proxy/transparent/kernel/users.ts');
  return uidOfUser(mode.host.user).then(
    () => [],
    (error: Error) => [error],
  );
}

/** For commands that need `fences`. Throws a CliError if `file` configures a gateway. */
export function expectFences(file: string, { gateway }: Config): void {
  if (gateway === undefined) return;
  throw new CliError(EXIT.config, [`${file}: configures a gateway: run it with ringfence gateway -c ${file}`]);
}

/** Loads `file` with this process's environment. Throws a CliError with one line for each problem. */
export function readConfigFile(file: string): Config {
  return orExit(() => loadConfig(file, process.env));
}

/** Loads a gateway's configuration file. Throws a CliError if the file has a `fences` section instead of `gateway`. */
export function readGatewayFile(file: string): GatewayFile {
  return expectGateway(file, readConfigFile(file));
}

/** Returns the gateway's settings from `config`. Throws a CliError if `file` configures fences. */
export function expectGateway(file: string, { gateway }: Config): GatewayFile {
  if (gateway !== undefined) return gateway;
  throw new CliError(EXIT.config, [
    `${file}: configures fences: run them with ringfence run -c ${file}, or replace the fences section with a gateway section`,
  ]);
}

/** Like readConfigFile, and also returns the text of the file. */
export function readConfigWithText(file: string): { readonly config: Config; readonly text: string } {
  return orExit(() => {
    const text = readConfigText(file);
    return { text, config: parseConfig(text, file, process.env) };
  });
}

function orExit<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof ConfigError) throw new CliError(EXIT.config, error.lines, { cause: error });
    throw error;
  }
}

/** Returns the schema as the text of config/schema.json. */
export function renderSchema(): string {
  return `${JSON.stringify(configJsonSchema(), null, 2)}\n`;
}

export function printSchema(): number {
  process.stdout.write(renderSchema());
  return EXIT.ok;
}
