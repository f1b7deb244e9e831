/**
 * Lays out tables to fit the terminal, without truncating cells. Output to a pipe is laid out for 80 columns, because
 * `kubectl exec` uses a pipe even when a person is reading.
 */
import { type Block, paragraph } from './layout.ts';
import { widthOr80 } from './style.ts';
import { draw, joined, padded, type Text, toned, widthOf } from './text.ts';

interface Table {
  readonly heads: readonly string[];
  /** The headings of the most important columns, which get space first. */
  readonly keys: readonly string[];
  readonly rows: readonly (readonly Text[])[];
  /** The maximum number of rows to show. The default is all. */
  readonly rowsMax?: number;
}

interface Column {
  readonly head: string;
  readonly isKey: boolean;
  /** Whether the table has several rows, and all have the same value in this column. */
  readonly isUniform: boolean;
  readonly cells: readonly Text[];
  readonly width: number;
}

/**
 * Lays out a table, omitting empty columns. If the table is too wide, columns with the same value in all rows are
 * printed once above it. Columns that still do not fit are printed below each row.
 */
export function table(content: Table): Block {
  return (available) => {
    const width = widthOr80(available);
    const all = columnsOf(content).filter(({ isKey, cells }) => isKey || cells.some((cell) => draw(cell) !== ''));
    const isTooWide = fitting(all, width).length < all.length;
    const shared = all.filter(({ isKey, isUniform }) => isTooWide && isUniform && !isKey);
    const own = all.filter((column) => !shared.includes(column));
    const beside = fitting(own, width);
    const under = own.filter((column) => !beside.includes(column));
    const line = (cellOf: (column: Column) => Text) => {
      const filled = beside.slice(0, beside.findLastIndex((column) => cellOf(column) !== '') + 1);
      const cells = filled.map((column) => padded(cellOf(column), column === filled.at(-1) ? 0 : column.width));
      return paragraph('  ', joined(cells, '  '))(width);
    };
    return [
      ...namedCells(shared, 0, '  (all rows) ', width),
      ...line(({ head }) => toned('dim', head)),
      ...content.rows
        .slice(0, content.rowsMax)
        .flatMap((_, i) => [...line(({ cells }) => cells[i] ?? ''), ...namedCells(under, i, '      ', width)]),
    ];
  };
}

function columnsOf({ heads, keys, rows, rowsMax }: Table): Column[] {
  return heads.map((head, i) => {
    const cells = rows.slice(0, rowsMax).map((row) => row[i] ?? '');
    const first = draw(cells[0] ?? '');
    const isUniform = rows.length > 1 && rows.every((row) => draw(row[i] ?? '') === first);
    return { head, isKey: keys.includes(head), isUniform, cells, width: Math.max(head.length, ...cells.map(widthOf)) };
  });
}

/** Returns as many columns as fit into `width`, and at least one. */
function fitting(columns: readonly Column[], width: number): readonly Column[] {
  let used = 0;
  const fit = columns
    .toSorted((a, b) => Number(b.isKey) - Number(a.isKey))
    .filter((column, i) => {
      used += 2 + column.width;
      return i === 0 || used <= width;
    });
  return columns.filter((column) => fit.includes(column));
}

/** Formats a row's cells as "head: cell; head: cell". Lines break between cells where possible. */
function namedCells(columns: readonly Column[], row: number, lead: string, width: number): Text[] {
  const lines: Text[][] = [];
  for (const { head, cells } of columns) {
    const cell = cells[row] ?? '';
    if (['', '-'].includes(draw(cell))) continue;
    const named = [toned('dim', `${head.toLowerCase()}: `), cell];
    const last = lines.at(-1);
    if (last !== undefined && widthOf([lead, last, '; ', named]) <= width) last.push('; ', named);
    else lines.push(named);
  }
  return lines.flatMap((line, i) => paragraph(i === 0 ? lead : ' '.repeat(lead.length), line)(width));
}
