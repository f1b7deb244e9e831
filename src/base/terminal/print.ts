/** Writes the output of a command in the style of its stream. */
import { CliError, EXIT } from '../process/exit.ts';
import { type Block, render } from './layout.ts';
import { styleOf, type Terminal } from './style.ts';
import type { Text } from './text.ts';

export function print(blocks: readonly Block[], out: Terminal = process.stdout): void {
  if (blocks.length > 0) out.write(`${render(blocks, styleOf(out))}\n`);
}

/** A long report scrolls its findings off the screen. In that case `headline` is repeated at its end. */
export function withReminder(report: string, headline: Text, out: Terminal): string {
  const { rows = 0 } = out;
  const scrolls = rows > 0 && report.split('\n').length >= rows;
  return scrolls && headline !== '' ? `${report}\n\n${render([headline], styleOf(out))}` : report;
}

/** A failure whose lines are laid out for the terminal that shows them. */
export class Refusal extends CliError {
  override readonly name = 'Refusal';
  readonly blocks: readonly Block[];
  constructor(blocks: readonly Block[], options?: ErrorOptions) {
    super(EXIT.failure, render(blocks).split('\n'), options);
    this.blocks = blocks;
  }
}
