/** The plugin's own messages. They go to standard error, so that standard output has only the command's result. */

import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { commandFor, type Target } from '../check/target.ts';

export interface InstallationFlags {
  readonly namespace?: string | undefined;
  readonly release?: string | undefined;
}

export function pluginError(message: string, exitCode: number = EXIT.failure): CliError {
  return new CliError(exitCode, [oneLine(`kubectl ringfence: ${message}`)]);
}

/** Adds a line to an expected failure. */
export function withAdvice(error: unknown, advice: string | undefined): unknown {
  if (!(error instanceof CliError) || advice === undefined) return error;
  return new CliError(error.exitCode, [...error.lines, oneLine(advice)]);
}

/** `permission` names a verb and a resource, such as `create on pods/exec`. */
export function forbidden(permission: string, namespace: string): CliError {
  return pluginError(
    `you lack the RBAC permission ${permission} in namespace ${namespace}. Ask for the Role in docs/reference/kubectl-plugin.md`,
  );
}

/** Returns the start of a plugin command that reaches the same cluster and installation. */
export function pluginCommand({ namespace, release, ...target }: Target & InstallationFlags): string {
  return [
    commandFor('kubectl', target).replace('kubectl', 'kubectl ringfence'),
    ...(namespace === undefined ? [] : ['-n', shellWord(namespace)]),
    ...(release === undefined ? [] : ['--release', shellWord(release)]),
  ].join(' ');
}

export function note(message: string): void {
  process.stderr.write(`${oneLine(message)}\n`);
}
