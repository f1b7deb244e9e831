/** Rejections and metrics pages for the tests of this room. */
import type { Rejection } from '../../../src/proxy/contract.ts';

/** A foreign stream from 10.0.0.9, changed by `change`. */
export function rejection(change: Partial<Rejection> & { address?: string; text?: string } = {}): Rejection {
  const { address = '10.0.0.9', text = 'green', ...rest } = change;
  return {
    atMs: 1_000,
    direction: 'inbound',
    transport: 'native',
    kind: 'stream',
    peer: { address, port: 50_000 },
    labelState: 'foreign',
    reason: 'label_foreign',
    label: new TextEncoder().encode(text),
    bytes: 20,
    ...rest,
  };
}

/** A metrics page as series to value. */
export function parsePage(page: string): Map<string, number> {
  const series = new Map<string, number>();
  for (const line of page.split('\n')) {
    if (line === '' || line.startsWith('#')) continue;
    const space = line.lastIndexOf(' ');
    const name = line.slice(0, space);
    if (series.has(name)) throw new Error(`twice on the page: ${name}`);
    series.set(name, Number(line.slice(space + 1)));
  }
  return series;
}
