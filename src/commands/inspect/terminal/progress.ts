/** Shows a progress line in the terminal while a large capture is read. */

import { styleOf, type Terminal } from '../../../base/terminal/style.ts';
import { clipped, draw } from '../../../base/terminal/text.ts';

/** The interval between updates. It also delays the first update, so that a small capture shows no progress line. */
const INTERVAL_MS = 500;
const ERASE_LINE = '\r\x1b[K';

export class Progress {
  readonly #terminal: Terminal;
  readonly #now: () => number;
  #lastMs: number;
  #bytes = 0;
  #isShown = false;

  constructor(terminal: Terminal, now: () => number) {
    this.#terminal = terminal;
    this.#now = now;
    this.#lastMs = now();
  }

  /** Records that `bytes` more bytes were read. `totalBytes` is 0 for a pipe. */
  advance(bytes: number, totalBytes: number): void {
    this.#bytes += bytes;
    const { canRedraw, columns } = styleOf(this.#terminal);
    if (!canRedraw || this.#now() - this.#lastMs < INTERVAL_MS) return;
    this.#lastMs = this.#now();
    this.#isShown = true;
    const share =
      totalBytes < this.#bytes ? '' : ` of ${megabytes(totalBytes)} (${Math.floor((100 * this.#bytes) / totalBytes)}%)`;
    const line = `read ${megabytes(this.#bytes)}${share}; press Ctrl-C for a partial report`;
    // Clip the line, because a wrapped line could not be erased.
    this.#terminal.write(ERASE_LINE + draw(clipped(line, columns - 1)));
  }

  clear(): void {
    if (this.#isShown) this.#terminal.write(ERASE_LINE);
    this.#isShown = false;
  }
}

function megabytes(bytes: number): string {
  return `${(bytes / 1e6).toFixed(1)} MB`;
}
