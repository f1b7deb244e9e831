/**
 * A full-screen terminal for a live view. It overwrites only the lines that changed, so nothing flickers and a text
 * selection survives.
 */
import type { Terminal } from './style.ts';
import { draw, type Text, widthOf } from './text.ts';

export interface Size {
  readonly columns: number;
  readonly rows: number;
}

/** Escape sequences that enter the alternate screen and hide the cursor, and that undo both. */
const ENTER = '\x1b[?1049h\x1b[?25l';
const LEAVE = '\x1b[?25h\x1b[?1049l';
const ERASE_REST = '\x1b[K';

/** Returns how many rows `line` occupies after the terminal has wrapped it. */
export function heightOf(line: Text, columns: number): number {
  return Math.max(1, Math.ceil(widthOf(line) / columns));
}

export class Screen {
  readonly #out: Terminal;
  readonly #hasColour: boolean;
  /** The lines on the screen, each with the escape sequence that positions it. */
  #shown = new Set<string>();
  #isOpen = false;

  constructor(out: Terminal, hasColour: boolean) {
    this.#out = out;
    this.#hasColour = hasColour;
  }

  size(): Size {
    return { columns: this.#out.columns || 80, rows: this.#out.rows || 24 };
  }

  /** Draws `lines`, which must fill the screen. */
  show(lines: readonly Text[]): void {
    const { columns } = this.size();
    let row = 1;
    const placed = lines.map((line) => {
      const top = row;
      const height = heightOf(line, columns);
      row += height;
      // After a full row the cursor stays on the last character, so ERASE_REST would erase that character.
      return `\x1b[${top};1H${draw(line, this.#hasColour)}${widthOf(line) === height * columns ? '' : ERASE_REST}`;
    });
    const changes = (this.#isOpen ? '' : ENTER) + placed.filter((line) => !this.#shown.has(line)).join('');
    this.#shown = new Set(placed);
    this.#isOpen = true;
    if (changes !== '') this.#out.write(changes);
  }

  /** Makes the next `show` write every line, because the terminal's content is unknown after a resize. */
  forget(): void {
    this.#shown.clear();
  }

  /** Restores the terminal to its original state, until the next `show`. */
  close(): void {
    if (this.#isOpen) this.#out.write(LEAVE);
    this.#isOpen = false;
    this.forget();
  }
}
