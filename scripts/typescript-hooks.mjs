// Module hooks that strip types on Node.js versions that cannot. Every test process loads the same sources, so the results are cached on disk.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';

const CACHE = join(import.meta.dirname, '..', 'build', 'transform-cache');
const ESBUILD_VERSION = createRequire(import.meta.url)('esbuild/package.json').version;

export async function load(url, context, next) {
  if (!url.endsWith('.ts')) return next(url, context);
  const source = readFileSync(new URL(url), 'utf8');
  const options = { loader: 'ts', target: 'node20.15', sourcemap: 'inline', sourcefile: url };
  return { format: 'module', source: await cachedTransform(source, options), shortCircuit: true };
}

async function cachedTransform(source, options) {
  const key = JSON.stringify([ESBUILD_VERSION, options, source]);
  const file = join(CACHE, createHash('sha256').update(key).digest('hex'));
  if (existsSync(file)) return readFileSync(file, 'utf8');
  const { transform } = await import('esbuild');
  const { code } = await transform(source, options);
  store(file, code);
  return code;
}

/** Writes atomically, because other processes read the cache at the same time. */
function store(file, code) {
  const temporary = `${file}.${randomUUID()}`;
  try {
    mkdirSync(CACHE, { recursive: true });
    writeFileSync(temporary, code);
    renameSync(temporary, file);
  } catch {
    // Some tests run as a user who cannot write to the checkout. They go without the cache.
  }
}
