/** What an output can show: colour, a width, a moving cursor. */

/** The properties of a stream that show whether it is a terminal. */
export interface Terminal {
  readonly isTTY?: boolean;
  readonly columns?: number;
  readonly rows?: number;
  write(text: string): unknown;
}

export interface Style {
  readonly hasColour: boolean;
  /** The cursor can be moved, and lines erased. */
  readonly canRedraw: boolean;
  /** Infinite where no width is known, as in a pipe: there a sentence stays on one line, for grep. */
  readonly columns: number;
}

export const PLAIN: Style = { hasColour: false, canRedraw: false, columns: Number.POSITIVE_INFINITY };

type Environment = Readonly<Record<string, string | undefined>>;

export function styleOf({ isTTY = false, columns = 0 }: Terminal, env: Environment = process.env): Style {
  const { NO_COLOR = '', FORCE_COLOR = '', TERM } = env;
  const canRedraw = isTTY && TERM !== 'dumb';
  return {
    // FORCE_COLOR wins over NO_COLOR, as it does in Node.js.
    hasColour: FORCE_COLOR === '' ? canRedraw && NO_COLOR === '' : !['0', 'false'].includes(FORCE_COLOR),
    canRedraw,
    // The terminal of a container may have no size yet.
    columns: isTTY && columns > 0 ? columns : PLAIN.columns,
  };
}

/** For layouts that need a width even in a pipe. */
export function widthOr80(columns: number): number {
  return Number.isFinite(columns) ? columns : 80;
}
