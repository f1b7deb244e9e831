/** Prints a command's output, with the width and colours that the stream supports. */
import { CliError, EXIT } from '../process/exit.ts';
import { type Block, render } from './layout.ts';
import { styleOf, type Terminal } from './style.ts';
import type { Text } from './text.ts';

export function print(blocks: readonly Block[], out: Terminal = process.stdout): void {
  if (blocks.length > 0) out.write(`${render(blocks, styleOf(out))}\n`);
}

/**
 * The findings at the top of a long report scroll off the screen. For such a report, this repeats `headline` at the
 * end.
 */
export function withReminder(report: string, headline: Text, out: Terminal): string {
  const { rows = 0 } = out;
  const scrolls = rows > 0 && report.split('\n').length >= rows;
  return scrolls && headline !== '' ? `${report}\n\n${render([headline], styleOf(out))}` : report;
}

/** A command failure whose message is wrapped and coloured for the terminal that displays it. */
export class Refusal extends CliError {
  override readonly name = 'Refusal';
  readonly blocks: readonly Block[];
  constructor(blocks: readonly Block[], options?: ErrorOptions) {
    super(EXIT.failure, render(blocks).split('\n'), options);
    this.blocks = blocks;
  }
}
