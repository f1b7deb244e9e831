/** Sentences and tables that fit a terminal of 80 columns. Nothing is cut off: what is too long goes on in the next line. */

const COLUMNS = 80;

/** Rows of one table or list; `--json` gives all of them. */
export const ROWS_MAX = 200;

/** `first` stands before the first line, and `indent` before the others. */
export function wrap(text: string, first = '', indent = ' '.repeat(first.length)): string[] {
  const lines: string[] = [];
  let rest = first + text;
  while (rest.length > COLUMNS) {
    const blank = rest.lastIndexOf(' ', COLUMNS);
    const end = blank > Math.max(first.length, indent.length) ? blank : COLUMNS;
    lines.push(rest.slice(0, end).trimEnd());
    rest = indent + rest.slice(end).trimStart();
  }
  return [...lines, rest];
}

export function moreLines(count: number, shown = ROWS_MAX): string[] {
  return count > shown ? [`  and ${count - shown} more: --json lists them all`] : [];
}

interface Column {
  readonly head: string;
  readonly cells: readonly string[];
  readonly width: number;
}

/**
 * The first `keys` columns say what a row is about. Where the table is too wide, others that are the same in all rows stand once above it,
 * and columns that still find no room stand under their row.
 */
export function table(
  title: string,
  keys: number,
  heads: readonly string[],
  rows: readonly (readonly string[])[],
): string[] {
  if (rows.length === 0) return [];
  const shown = rows.slice(0, ROWS_MAX);
  const all = heads.map((head, i): Column => {
    const cells = shown.map((row) => row[i] ?? '');
    return { head, cells, width: Math.max(head.length, ...cells.map((cell) => cell.length)) };
  });
  const mayShare = rows.length > 1 && fitting(all).length < all.length;
  const shared = all.filter(({ cells }, i) => mayShare && i >= keys && rows.every((row) => row[i] === cells[0]));
  const own = all.filter((column) => !shared.includes(column));
  const beside = fitting(own);
  const line = (cellOf: (column: Column) => string) =>
    wrap(
      beside
        .map((column) => cellOf(column).padEnd(column.width))
        .join('  ')
        .trimEnd(),
      '  ',
    );
  return [
    '',
    `${title} (${rows.length})`,
    ...namedCells(shared, 0, '  all with '),
    ...line(({ head }) => head),
    ...shown.flatMap((_, i) => [
      ...line(({ cells }) => cells[i] ?? ''),
      ...namedCells(own.slice(beside.length), i, '      '),
    ]),
    ...moreLines(rows.length),
  ];
}

/** The first columns, as many as have room and at least one. */
function fitting(columns: readonly Column[]): readonly Column[] {
  let used = 0;
  return columns.filter(({ width }, i) => {
    used += 2 + width;
    return i === 0 || used <= COLUMNS;
  });
}

function namedCells(columns: readonly Column[], row: number, first: string): string[] {
  const filled = columns.filter(({ cells }) => cells[row] !== '' && cells[row] !== '-');
  return filled.length === 0 ? [] : wrap(filled.map(({ head, cells }) => `${head}: ${cells[row]}`).join('; '), first);
}
