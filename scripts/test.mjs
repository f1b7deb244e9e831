/**
 * What `npm test` runs: the unit tests, with the pure core covered, and the tests of kernel rules and real members as far as the machine allows. What
 * is left out is said loudly; with CI=true nothing may be, except real Kubernetes nodes. `--unit` runs the unit tests alone, `--kubernetes`, `--long` and `--soak` what `npm run test:kubernetes`,
 * `npm run ci:long` and `npm run soak` are for, and other arguments are parts of the paths to run. With `--long`, `--part=NAME` runs a part of
 * long-parts.ts. `--list` prints the chosen files and runs none. The last line is `N passed, N failed`, counted in assertions.
 */
import { spawnSync } from 'node:child_process';
import { chmodSync, copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { runTests } from './run-tests.mjs';
import './typescript.mjs';

const { LAB_TOOLS, missingTools, NO_NODES, TOOLS } = await import('../test/lab/tools.ts');
const { LONG_PARTS, longPartOf } = await import('./long-parts.ts');

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
const CI = process.env.CI === 'true';
const MINUTE_MS = 60_000;
/** Every line and function of these folders of src is covered by their own tests. */
const PURE = ['core', 'commands/inspect/capture', 'control/adoption/readiness'];
const COVERAGE = 'build/coverage';
/** Members mostly wait for each other, so that more of them than there are cores may run at a time; rings that grow and climb for minutes need theirs. */
const REAL_JOBS = { short: 4, long: 3, kubernetes: 2, soak: 1 };
/** These flood, compress megabytes, run Kubernetes nodes or measure a starved gateway. Each fills two cores by itself, and starved members of other tests would miss their pings. */
const ALONE = /^test\/(long\/(flood|memberlist|nodes-|starved)|kubernetes\/rig\/nodes\/)/;
/** These run many fences with shortened timers, or large sealed tables. Two of them together fill two cores. */
const HEAVY = /^test\/(long\/(adoption-|encryption\.)|kubernetes\/rig\/(rings|sidecar)\/)/;
/** These take long and mostly wait. Begun first, they run beside the others. */
const FIRST = /^test\/(long\/default-timers|netns\/mesh|proxy\/transparent\/tcp\/same-tests)/;
/** A file that sets up tap's root test, has snapshots, loads other test files or measures its process cannot share that process. */
const NEEDS_OWN_PROCESS = /^t\.(?!test)|matchSnapshot|runOverRaw|memoryUsage|getActiveResourcesInfo|\/proc\/self/m;
/** What a run takes on two cores, minutes, once Go has built the members. */
const MINUTES = { short: 8, long: minutesOf(LONG_PARTS), kubernetes: 13, soak: 100, unit: 6 };
/** Tests that run only when they are asked for. */
const APART = { long: 'long/', kubernetes: 'kubernetes/rig/', soak: 'soak/' };
/** After how many minutes a file of real members counts as hanging. A soak may be set to last a day. */
const HANGING = { short: 20, long: 60, kubernetes: 60, soak: 25 * 60 };

const args = process.argv.slice(2);
const parts = args.filter((arg) => !arg.startsWith('--'));
const kind = Object.keys(APART).find((name) => args.includes(`--${name}`)) ?? 'short';
const longParts = args.filter((arg) => arg.startsWith('--part')).map(findLongPart);
const files = readdirSync('test', { recursive: true })
  .filter((name) => name.endsWith('.test.ts') && kindOf(name) === kind)
  .map((name) => `test/${name}`)
  .filter((name) => parts.length === 0 || parts.some((part) => name.includes(part)))
  .filter((name) => longParts.length === 0 || longParts.includes(longPartOf(name)))
  .sort((a, b) => Number(FIRST.test(b)) - Number(FIRST.test(a)) || (a < b ? -1 : 1));
if (args.includes('--list')) {
  console.log(
    files
      .map((file) => (kind === 'long' ? `${longPartOf(file).name} ${file}` : file))
      .sort()
      .join('\n'),
  );
  process.exit(0);
}
const isReal = (file) => /^test\/(interop|netns|long|soak|kubernetes\/rig)\//.test(file);
const isPure = (file) => PURE.some((folder) => file.startsWith(`test/${folder}/`));
const real = args.includes('--unit') ? [] : files.filter(isReal);
const pure = files.filter(isPure);
const startMs = Date.now();
const totals = { passed: 0, failed: 0, skipped: [] };
const hasOpenssl = missingTools(['openssl']).length === 0;
const units = files.filter((file) => !isReal(file) && !isPure(file)).filter(hasCertificates);
introduce();
rmSync(COVERAGE, { recursive: true, force: true });
const alone = real.filter((file) => ALONE.test(file));
const together = real.filter((file) => !ALONE.test(file));
if (kind === 'short') keepCompiledCode();
await suite('unit tests', batchesOf([...pure, ...units]), {
  jobs: availableParallelism() + 1,
  timeoutMs: 10 * MINUTE_MS,
  envOf: (file) => (parts.length === 0 && isPure(file) ? { NODE_V8_COVERAGE: COVERAGE } : {}),
});
if (pure.length > 0 && parts.length === 0) checkCoverage();
await suite('real members that need the whole machine', batchesOf(alone), { jobs: 1, timeoutMs: 40 * MINUTE_MS });
await suite('kernel rules and real members', batchesOf(together), {
  jobs: REAL_JOBS[kind],
  isHeavy: (file) => HEAVY.test(file),
  timeoutMs: HANGING[kind] * MINUTE_MS,
});
report();

function findLongPart(flag) {
  const part = LONG_PARTS.find(({ name }) => flag === `--part=${name}`);
  if (kind === 'long' && part !== undefined) return part;
  console.error(`Write npm run ci:long -- --part=NAME, with one of: ${LONG_PARTS.map(({ name }) => name).join(', ')}`);
  process.exit(64);
}

function minutesOf(chosen) {
  return chosen.reduce((sum, { minutes }) => sum + minutes, 0);
}

function kindOf(name) {
  return Object.keys(APART).find((one) => name.startsWith(APART[one])) ?? 'short';
}

/** Tests of TLS make their certificates before anything else; without openssl they are left out whole. */
function hasCertificates(file) {
  if (hasOpenssl || !/certificates\.ts|tls-kit\.ts/.test(readFileSync(file, 'utf8'))) return true;
  totals.skipped.push(`${file}: needs openssl`);
  return false;
}

function introduce() {
  const texts = [...pure, ...units, ...real].map((file) => readFileSync(file, 'utf8'));
  const needs = (word) => texts.some((text) => text.includes(word));
  const needed = Object.keys(TOOLS).filter((tool) => needs(LAB_TOOLS.includes(tool) ? 'LAB_TOOLS' : `'${tool}'`));
  const missing = missingTools(needed);
  const hasLab = !missing.some((tool) => LAB_TOOLS.includes(tool));
  const realMinutes = longParts.length > 0 ? minutesOf(longParts) : MINUTES[kind];
  const minutes = (kind === 'short' ? MINUTES.unit : 0) + (real.length > 0 && hasLab ? realMinutes : 0);
  console.log(
    `Node ${process.versions.node}: ${texts.length - real.length} files of unit tests, ${real.length} with kernel rules or real members`,
  );
  for (const tool of missing) console.log(`LEFT OUT FOR WANT OF ${tool.toUpperCase()}: ${TOOLS[tool].for}`);
  if (parts.length > 0) return;
  console.log(
    `It takes about ${minutes} minutes on two cores${hasLab && real.length > 0 ? '; the first time longer, as Go builds what is real' : ''}`,
  );
}

/** The unit tests of a module, such as test/core/gossip, share a process. */
function batchesOf(paths) {
  const batches = new Map();
  for (const file of paths) {
    const isApart = isReal(file) || NEEDS_OWN_PROCESS.test(readFileSync(file, 'utf8'));
    const key = isApart ? file : `${isPure(file)} ${dirname(file).split('/', 3)}`;
    batches.set(key, [...(batches.get(key) ?? []), file]);
  }
  return [...batches.values()];
}

/** Fences run as other users, who may not be able to read the checkout. So code-cache.cjs is copied to a folder in which each user can make its own. */
function keepCompiledCode() {
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-code-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  const preload = join(folder, 'code-cache.cjs');
  copyFileSync('scripts/code-cache.cjs', preload);
  chmodSync(preload, 0o644);
  chmodSync(folder, 0o1777);
  process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --require ${JSON.stringify(preload)}`;
}

async function suite(title, batches, options) {
  if (batches.length === 0) return;
  console.log(`${title}: ${batches.flat().length} files`);
  for (const { passed, failed, skipped } of await runTests(batches, options)) {
    totals.passed += passed;
    totals.failed += failed;
    totals.skipped.push(...skipped);
  }
}

function checkCoverage() {
  const bounds = ['--lines=100', '--functions=100', '--statements=100'];
  const sources = PURE.map((folder) => `--include=src/${folder}/**`);
  // Not every branch: strict indexing asks for defaults (`bytes[i] ?? 0`) that no input reaches.
  const { status } = spawnSync(
    'node_modules/.bin/c8',
    [
      'report',
      `--temp-directory=${COVERAGE}`,
      '--all',
      '--skip-full',
      '--check-coverage',
      '--branches=97',
      ...bounds,
      ...sources,
    ],
    { stdio: 'inherit' },
  );
  if (status !== 0) totals.failed++;
}

function report() {
  const { passed, failed, skipped } = totals;
  console.log('');
  for (const what of skipped) console.log(`LEFT OUT: ${what.replace('LEFT OUT: ', '')}`);
  if (files.length === 0) console.log('no test file matches');
  const isSkipForbidden = CI && skipped.some((what) => !what.includes(NO_NODES));
  const isIncomplete = files.length === 0 || isSkipForbidden;
  if (isSkipForbidden) console.log('CI=true: nothing may be left out');
  console.log(`${((Date.now() - startMs) / MINUTE_MS).toFixed(1)} minutes`);
  console.log(`${passed} passed, ${failed + (isIncomplete ? 1 : 0)} failed`);
  process.exitCode = failed > 0 || isIncomplete ? 1 : 0;
}
