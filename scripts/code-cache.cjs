/**
 * The tests start the built program about a thousand times, and much of each start is V8 compiling the same bundle. Preloaded with `--require`, this
 * keeps the compiled code beside itself. Node's own cache is filled before a module runs, so it lacks the functions that a command calls.
 */
const { mkdirSync, readFileSync, renameSync, statSync, writeFileSync, existsSync } = require('node:fs');
const Module = require('node:module');
const { dirname, join } = require('node:path');

const BUNDLE = /\/dist\/(cli|engine-worker)\.js$/;
/** A fence is often killed instead of ended, so the code is also stored once the start is over. */
const STORE_AFTER_MS = 3_000;

const compile = Module.prototype._compile;
Module.prototype._compile = function (source, filename, ...rest) {
  // A script cannot use import(), as the bundles of early releases do.
  if (!BUNDLE.test(filename) || source.includes('import(')) return compile.call(this, source, filename, ...rest);
  const { Script } = require('node:vm');
  const file = cacheFileFor(source);
  const cachedData = file !== undefined && existsSync(file) ? readFileSync(file) : undefined;
  const script = new Script(Module.wrap(source), { filename, cachedData });
  if (file !== undefined && cachedData === undefined) storeLater(script, file);
  const parameters = [this.exports, Module.createRequire(filename), this, filename, dirname(filename)];
  return script.runInThisContext().apply(this.exports, parameters);
};

/** V8 compares only the length of the source, so the name has its checksum. Undefined unless this user has a folder of its own. */
function cacheFileFor(source) {
  const folder = join(__dirname, `user-${process.getuid()}`);
  try {
    mkdirSync(folder, { recursive: true, mode: 0o700 });
    if (statSync(folder).uid !== process.getuid()) return undefined;
  } catch {
    return undefined;
  }
  const command = /^[a-z-]{1,20}$/.exec(process.argv[2] ?? '')?.[0] ?? '';
  return join(
    folder,
    [require('node:zlib').crc32(source), require('node:v8').cachedDataVersionTag(), command].join('-'),
  );
}

function storeLater(script, file) {
  const store = () => {
    if (existsSync(file)) return;
    const draft = `${file}.${process.pid}.${require('node:worker_threads').threadId}`;
    // A gateway may write only to new files.
    writeFileSync(draft, script.createCachedData(), { flag: 'wx' });
    renameSync(draft, file);
  };
  setTimeout(store, STORE_AFTER_MS).unref();
  process.once('exit', (code) => code === 0 && store());
}
