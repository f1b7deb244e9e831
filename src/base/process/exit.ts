/** Exit codes (from sysexits.h), and the error type for a failed command. */

export const EXIT = { ok: 0, failure: 1, usage: 64, config: 78 } as const;

/** An expected failure. `lines` are printed to standard error, without a stack trace. */
export class CliError extends Error {
  override readonly name: string = 'CliError';
  readonly exitCode: number;
  readonly lines: readonly string[];
  constructor(exitCode: number, lines: readonly string[], options?: ErrorOptions) {
    super(lines.join('\n'), options);
    this.exitCode = exitCode;
    this.lines = lines;
  }
}

export function commandError(why: string, options?: ErrorOptions): CliError {
  return new CliError(EXIT.failure, [oneLine(`ringfence: ${why}`)], options);
}

export function usageError(why: string): CliError {
  return new CliError(EXIT.usage, [oneLine(`ringfence: ${why}`)]);
}

/** Makes any text safe for a terminal: one line of printable ASCII, at most 500 characters. */
export function oneLine(text: string): string {
  return text
    .replace(/\s+/g, ' ')
    .replace(/[^\x20-\x7e]/g, '?')
    .slice(0, 500);
}
