/** Detects the capabilities of an output stream: colour, width and cursor movement. */

/** The properties of a stream that show whether it is a terminal. */
export interface Terminal {
  readonly isTTY?: boolean;
  readonly columns?: number;
  readonly rows?: number;
  write(text: string): unknown;
}

export interface Style {
  readonly hasColour: boolean;
  /** Whether the cursor can be moved and lines can be erased. */
  readonly canRedraw: boolean;
  /** Infinity if the width is unknown, as in a pipe. Each sentence then stays on one line, which suits grep. */
  readonly columns: number;
}

export const PLAIN: Style = { hasColour: false, canRedraw: false, columns: Number.POSITIVE_INFINITY };

type Environment = Readonly<Record<string, string | undefined>>;

export function styleOf({ isTTY = false, columns = 0 }: Terminal, env: Environment = process.env): Style {
  const { NO_COLOR = '', FORCE_COLOR = '', TERM } = env;
  const canRedraw = isTTY && TERM !== 'dumb';
  return {
    // FORCE_COLOR overrides NO_COLOR, as it does in Node.js.
    hasColour: FORCE_COLOR === '' ? canRedraw && NO_COLOR === '' : !['0', 'false'].includes(FORCE_COLOR),
    canRedraw,
    // A container's terminal may not have a size yet.
    columns: isTTY && columns > 0 ? columns : PLAIN.columns,
  };
}

/** Returns the width, or 80 if it is unknown. For layouts that need a width even in a pipe. */
export function widthOr80(columns: number): number {
  return Number.isFinite(columns) ? columns : 80;
}
