/** The entry point of `kubectl-ringfence`, which kubectl runs as `kubectl ringfence`. */

import { constants } from 'node:os';
import { CommanderError } from 'commander';
import { CliError, EXIT } from '../../base/process/exit.ts';
import { pluginError } from './messages.ts';
import { createProgram } from './program.ts';

async function main(argv: readonly string[]): Promise<number> {
  let exitCode: number = EXIT.ok;
  const program = createProgram((code) => {
    exitCode = code;
  });
  try {
    await program.parseAsync(argv, { from: 'user' });
    return exitCode;
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
    const known = error instanceof CliError ? error : pluginError(String((error as Error).stack ?? error));
    process.stderr.write(`${known.message}\n`);
    return known.exitCode;
  }
}

// By default, a signal would terminate the process without running the exit handlers that stop kubectl. Exit explicitly
// instead, with the code that a shell reports for that signal.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.once(signal, () => process.exit(128 + constants.signals[signal]));
}
process.stdout.on('error', () => {});

// Output that a pipe has not accepted yet must be written before the exit.
void main(process.argv.slice(2)).then((code) => process.stderr.write('', () => process.exit(code)));
