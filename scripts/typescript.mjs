// Lets node run the TypeScript of tests and benchmarks: `node --import ./scripts/typescript.mjs FILE`. Types are checked by tsc, not here.
import module from 'node:module';
import { fileURLToPath } from 'node:url';

// Node.js 24 strips types by itself. With its cache of compiled modules, a test file starts in half the time.
if (!process.features.typescript) module.register('./typescript-hooks.mjs', import.meta.url);
// V8 reports the coverage of cached code less precisely, so the fuzzer and the tests of the pure core go without the cache.
if (/(\.test\.ts|run-together\.mjs)$/.test(process.argv[1]) && process.env.NODE_V8_COVERAGE === undefined)
  module.enableCompileCache?.(fileURLToPath(new URL('../build/compile-cache', import.meta.url)));

// tap ends a file after half a minute unless told, which is short for a busy machine.
process.env.TAP_TIMEOUT ??= '1200';
