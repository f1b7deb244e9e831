/** Tells whether code in src has taken a new way, by V8's own coverage of blocks. */
import { readFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';

const SOURCES = new URL('../../src/', import.meta.url).href;

export interface Coverage {
  /** A key for each block that has run since the last call, and another for each that was skipped. */
  take(): Promise<string[]>;
  /** The short string literals and field names of the files that were loaded. Mutations insert them, because chance does not find a keyword. */
  words(): string[];
}

/** Call it before the code is loaded: V8 counts no blocks in functions that were compiled earlier. */
export async function startCoverage(): Promise<Coverage> {
  const session = new Session();
  session.connect();
  await session.post('Profiler.enable');
  await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
  const files = new Set<string>();
  return {
    async take() {
      const { result } = await session.post('Profiler.takePreciseCoverage');
      const keys: string[] = [];
      for (const { url, scriptId, functions } of result.filter((script) => script.url.startsWith(SOURCES))) {
        files.add(url);
        for (const { startOffset, count } of functions.flatMap(({ ranges }) => ranges)) {
          // V8 leaves out a block that ran as often as the one around it. Then the block that did not run shows the new way.
          keys.push(`${scriptId}:${startOffset}:${count > 0}`);
        }
      }
      return keys;
    },
    words() {
      const texts = [...files].map((url) => readFileSync(new URL(url), 'utf8'));
      const literals = texts.flatMap((text) => text.match(/(?<=')[\w./-]{2,40}(?=')|\b[a-z]\w+(?=: )/g) ?? []);
      return [...new Set(literals)];
    },
  };
}
