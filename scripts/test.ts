/**
 * Runs one tier of tiers.ts: `test.ts TIER [TEXT...] [--list] [--full]`.
 *
 * TEXT selects the files whose path contains it. `--list` prints the selected files instead of running them.
 * A run of the whole quick tier tries only some of the random cases. With `--full`, it tries all and checks coverage.
 *
 * Skipped tests are listed at the end. With CI=true they fail the run, except for those on real Kubernetes nodes. The
 * last line is `N passed, N failed`, counted in assertions.
 */
import { spawnSync } from 'node:child_process';
import { readdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { LAB_TOOLS, missingTools, NO_NODES, TOOLS } from '../test/lab/tools.ts';
import { type FileResult, runTests } from './run-tests.ts';
import { onlyNodeOnPath, withCodeCache } from './test-environment.ts';
import {
  COVERED,
  countsForCoverage,
  GROUPS,
  type Group,
  groupOf,
  HEAVY,
  sharesProcess,
  startsFirst,
  TIERS,
  type TierName,
} from './tiers.ts';

const MINUTE_MS = 60_000;
/** Several times the CPU time of the slowest test, so that a slower machine does not reach it. */
const QUICK_SILENT_CPU_MS = 90_000;
/** The share of the random cases that the quick tier tries without `--full` (test/property.ts). */
const SAMPLE_SHARE = 0.25;
const COVERAGE_DIRECTORY = 'build/coverage';

process.chdir(join(import.meta.dirname, '..'));

const [tierName, ...args] = process.argv.slice(2);
const tier = parseTier(tierName);
const texts = args.filter((arg) => !arg.startsWith('--'));
const unknownOption = args.find((arg) => arg.startsWith('--') && !['--list', '--full'].includes(arg));
if (unknownOption !== undefined) {
  exitWithUsage(`Unknown option ${unknownOption}. Use ${TIERS[tier].command} -- [TEXT] [--list] [--full]`);
}
const isWholeQuickTier = tier === 'quick' && texts.length === 0;
const checksCoverage = isWholeQuickTier && args.includes('--full');

const matchingFiles = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`)
  .filter((file) => texts.length === 0 || texts.some((text) => file.includes(text)))
  .sort();
const files = matchingFiles.filter((file) => groupOf(file).tier === tier);

if (args.includes('--list')) list();
else await run();

function parseTier(name = ''): TierName {
  if (Object.hasOwn(TIERS, name)) return name as TierName;
  return exitWithUsage(`The first argument must be a tier: ${Object.keys(TIERS).join(', ')}`);
}

function exitWithUsage(message: string): never {
  console.error(message);
  process.exit(64);
}

function list(): void {
  for (const file of files) console.log(file);
  mentionOtherTiers();
}

async function run(): Promise<void> {
  const startMs = Date.now();
  introduce();
  if (checksCoverage) rmSync(COVERAGE_DIRECTORY, { recursive: true, force: true });
  const env = tierEnvironment();
  const results: FileResult[] = [];
  for (const group of GROUPS) results.push(...(await runGroup(group, env)));

  const skipped = results.flatMap((result) => result.skipped);
  const problems: string[] = [];
  if (files.length === 0) problems.push(`No test file of the ${tier} tier matches.`);
  if (checksCoverage && !isCoverageSufficient()) problems.push('Coverage is too low.');
  if (process.env['CI'] === 'true' && skipped.some((test) => !test.includes(NO_NODES))) {
    problems.push('With CI=true, no test may be skipped.');
  }
  const passed = results.reduce((sum, result) => sum + result.passed, 0);
  const failed = results.reduce((sum, result) => sum + result.failed, 0) + problems.length;

  console.log('');
  for (const test of skipped) console.log(`SKIPPED: ${test}`);
  for (const problem of problems) console.log(problem);
  mentionOtherTiers();
  console.log(`${((Date.now() - startMs) / MINUTE_MS).toFixed(1)} minutes`);
  console.log(`${passed} passed, ${failed} failed`);
  process.exitCode = failed > 0 ? 1 : 0;
}

function introduce(): void {
  console.log(`Node.js ${process.versions.node}, ${tier} tier: ${files.length} files`);
  if (texts.length > 0) return;
  console.log(`This takes about ${TIERS[tier].minutes} minutes on two cores.`);
  if (tier === 'quick' || tier === 'simulation') return;
  console.log('The first run takes longer, because Go builds the programs that the tests use.');
  for (const tool of missingTools(LAB_TOOLS)) console.log(`MISSING ${tool}: skipping the tests of ${TOOLS[tool].for}`);
}

/** Tells the user about files that match the TEXT arguments but belong to another tier. */
function mentionOtherTiers(): void {
  if (texts.length === 0) return;
  for (const [name, { command }] of Object.entries(TIERS)) {
    const count = matchingFiles.filter((file) => groupOf(file).tier === name).length;
    if (name === tier || count === 0) continue;
    console.error(`Matching files in the ${name} tier: ${count}. To run them: ${command} -- ${texts.join(' ')}`);
  }
}

function tierEnvironment(): NodeJS.ProcessEnv {
  if (isWholeQuickTier && !checksCoverage) return { ...onlyNodeOnPath(), SAMPLE_SHARE: String(SAMPLE_SHARE) };
  if (tier === 'quick' || tier === 'simulation') return onlyNodeOnPath();
  if (tier === 'system') return withCodeCache();
  return {};
}

async function runGroup(group: Group, env: NodeJS.ProcessEnv): Promise<FileResult[]> {
  const members = files
    .filter((file) => groupOf(file) === group)
    .sort((a, b) => Number(startsFirst(b)) - Number(startsFirst(a)));
  if (members.length === 0) return [];
  console.log(`${group.title}: ${members.length} files`);
  return runTests(batchesOf(members), {
    jobs: group.jobs,
    timeoutMs: group.timeoutMinutes * MINUTE_MS,
    ...(tier === 'quick' && { silentCpuMs: QUICK_SILENT_CPU_MS }),
    isHeavy: (file) => HEAVY.test(file),
    envOf: (file) =>
      checksCoverage && countsForCoverage(file) ? { ...env, NODE_V8_COVERAGE: COVERAGE_DIRECTORY } : env,
  });
}

/** A batch is the files of one process: a single file, or those of a layer such as test/core. */
function batchesOf(paths: readonly string[]): string[][] {
  const batches = new Map<string, string[]>();
  for (const file of paths) {
    const module = dirname(file).split('/', 2).join('/');
    const key = sharesProcess(file) ? `${module} ${checksCoverage && countsForCoverage(file)}` : file;
    batches.set(key, [...(batches.get(key) ?? []), file]);
  }
  return [...batches.values()];
}

function isCoverageSufficient(): boolean {
  const c8 = [
    'node_modules/c8/bin/c8.js',
    'report',
    `--temp-directory=${COVERAGE_DIRECTORY}`,
    '--all',
    '--skip-full',
    '--check-coverage',
    '--lines=100',
    '--functions=100',
    '--statements=100',
    // Strict indexing requires defaults (`bytes[i] ?? 0`) that no input reaches.
    '--branches=97',
    ...COVERED.map((directory) => `--include=src/${directory}/**`),
  ];
  return spawnSync(process.execPath, c8, { stdio: 'inherit' }).status === 0;
}
