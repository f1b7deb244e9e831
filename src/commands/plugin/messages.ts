/** The plugin's own messages. They go to standard error, so that standard output has only the command's result. */

import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';

export function pluginError(message: string, exitCode: number = EXIT.failure): CliError {
  return new CliError(exitCode, [oneLine(`kubectl ringfence: ${message}`)]);
}

/**
 * Returns the error for a missing RBAC permission. `permission` names a verb and a resource, such as `create on
 * pods/exec`.
 */
export function forbidden(permission: string, namespace: string): CliError {
  return pluginError(
    `you lack the RBAC permission ${permission} in namespace ${namespace}. Ask for the Role in docs/reference/kubectl-plugin.md`,
  );
}

export function note(message: string): void {
  process.stderr.write(`${oneLine(message)}\n`);
}
