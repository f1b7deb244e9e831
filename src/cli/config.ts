/** `ringfence check-config` and `ringfence schema`, and how every sub-command reads its configuration file: errors end with exit code 78. */

import type { GatewayFile } from '../config/gateway-schema.ts';
import { ConfigError, loadConfig, parseConfig, readConfigText } from '../config/load.ts';
import type { Config, FenceConfig } from '../config/resolve.ts';
import { configJsonSchema } from '../config/schema.ts';
import { selectionText } from '../kubernetes/pod-selection.ts';
import { CliError, EXIT } from '../process/exit.ts';
import { formatEndpoint } from '../protocol/address.ts';

/** Prints warnings and what the fences would be. Throws a CliError when the file is no configuration. */
export function checkConfig(file: string): number {
  const config = readConfigFile(file);
  for (const { level, text } of config.notes) process.stderr.write(`${text}${level === 'warn' ? ' (warning)' : ''}\n`);
  const { fences, gateway } = config;
  const kind = gateway === undefined ? `${fences.length} fence${fences.length === 1 ? '' : 's'}` : 'a gateway';
  const lines = gateway === undefined ? fences.map(describe) : [describeGateway(gateway)];
  process.stdout.write(`${file}: ok, ${kind}\n${lines.join('\n')}\n`);
  return EXIT.ok;
}

function describeGateway({ selector, namespaces, cluster, stage }: GatewayFile): string {
  const where = namespaces.length === 0 ? 'all namespaces' : namespaces.join(', ');
  return `  pods ${selector.join(' or ')} in ${where}: cluster ${cluster}, stage ${stage ?? 'found out at the start'}`;
}

/** Throws a CliError where `file` is a gateway's, for a command that carries fences. */
export function expectFences(file: string, { gateway }: Config): void {
  if (gateway === undefined) return;
  throw new CliError(EXIT.config, [`${file}: configures a gateway: run it with ringfence gateway -c ${file}`]);
}

function describe({ name, cluster, stage, auto, mode, cidrs, dns, pods, names }: FenceConfig): string {
  const rules = cidrs.length + dns.length + names.length;
  const where =
    mode.kind === 'listen'
      ? `listen ${formatEndpoint(mode.listen)}, app ${formatEndpoint(mode.app)}`
      : `transparent, port ${mode.port}, uid ${mode.uid}`;
  return `  ${name}: cluster ${JSON.stringify(cluster)}, stage ${stage ?? (auto ? 'auto' : 'found out at the start')}, ${where}, ${rules} admission rules${pods === undefined ? '' : `, pods ${selectionText(pods)}`}`;
}

/** Loads `file` with this process's environment. Throws a CliError with one line a problem. */
export function readConfigFile(file: string): Config {
  return orExit(() => loadConfig(file, process.env));
}

/** The same of a gateway's file. Throws a CliError where it has fences. */
export function readGatewayFile(file: string): GatewayFile {
  return expectGateway(file, readConfigFile(file));
}

/** The gateway's settings in `config`. Throws a CliError where `file` configures fences. */
export function expectGateway(file: string, { gateway }: Config): GatewayFile {
  if (gateway !== undefined) return gateway;
  throw new CliError(EXIT.config, [
    `${file}: configures fences: run them with ringfence run -c ${file}, or write gateway in place of fences`,
  ]);
}

/** As readConfigFile does, with the text that it came from. */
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

/** The schema as text, as config/schema.json holds it. */
export function renderSchema(): string {
  return `${JSON.stringify(configJsonSchema(), null, 2)}\n`;
}

export function printSchema(): number {
  process.stdout.write(renderSchema());
  return EXIT.ok;
}
