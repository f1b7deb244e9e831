/**
 * `npm run bench [-- --only TEXT] [--short]`: what fences cost in real rings, and beside nginx, haproxy and a plain C forwarder. A whole run writes
 * bench/RESULTS.md. `--only` runs the sections with TEXT in their title, and `--short` is a trial whose figures mean little. Root; run it alone on the machine.
 */

import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { cpus, release } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { takePriorityOfHosts } from '../test/lab/lab.ts';
import { API_LOAD } from './api-load.ts';
import { CHECK } from './check.ts';
import { CONNECTIONS, SECCOMP_FILTER } from './connections.ts';
import { DATAGRAMS } from './datagrams.ts';
import { DSKIT_GATEWAYS, DSKIT_RELEASES, DSKIT_SIDECARS } from './dskit-rings.ts';
import { FLOOD_AND_START } from './flood-and-start.ts';
import { KERNEL_PATH } from './kernel-path.ts';
import { LARGE_CLUSTER, POD_CHURN } from './large-cluster.ts';
import { LARGE_STATES } from './large-states.ts';
import { PLAYED_RINGS } from './played-rings.ts';
import { QUIET_GATEWAY } from './quiet-rings.ts';
import { REJOINS } from './rejoins.ts';
import type { Pace, Section } from './section.ts';

const SECTIONS: readonly Section[] = [
  DSKIT_SIDECARS,
  DSKIT_RELEASES,
  DSKIT_GATEWAYS,
  PLAYED_RINGS,
  QUIET_GATEWAY,
  REJOINS,
  LARGE_CLUSTER,
  POD_CHURN,
  CONNECTIONS,
  SECCOMP_FILTER,
  KERNEL_PATH,
  DATAGRAMS,
  LARGE_STATES,
  FLOOD_AND_START,
  CHECK,
  API_LOAD,
];

/** The window holds six rounds of the fence's questions, and two of an app's push/pulls. */
const FULL: Pace = { rounds: 7, settleMs: 45_000, windowMs: 60_000 };
const SHORT: Pace = { rounds: 1, settleMs: 10_000, windowMs: 10_000 };
/** The version in the image (Dockerfile). The fences run on the Node.js that runs this program. */
const NODE_MAJOR = 26;

const say = (line: string): void => void process.stdout.write(`${line}\n`);
const tableRow = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`;

/** Measures a section, and returns its Markdown. A failure costs one row, or the rest of the section if its set-up fails. */
async function run(section: Section, pace: Pace): Promise<string> {
  const { title, columns } = section;
  const table: string[] = [];
  const add = (line: string): void => {
    table.push(line);
    say(line);
  };
  const addFailure = (name: string, error: unknown): void => {
    process.exitCode = 1;
    process.stderr.write(`${(error as Error).stack}\n`);
    const why = (error as Error).message.split('\n')[0]?.replaceAll('|', '\\|');
    add(tableRow([name, `**failed**: ${why}`, ...columns.slice(1).map(() => '')]));
  };
  say(`\n## ${title} (${Math.round(process.uptime())} s after the start)\n`);
  add(tableRow(['what', ...columns]));
  add(`|${'---|'.repeat(columns.length + 1)}`);
  await section
    .measure(async (name, measure) => {
      try {
        add(tableRow([name, ...(await measure())]));
      } catch (error) {
        addFailure(name, error);
      }
    }, pace)
    .catch((error: unknown) => addFailure('the set-up', error));
  return `## ${title}\n\n${section.method(pace)}\n\n${table.join('\n')}\n`;
}

function versionOf(command: string, pattern: RegExp): string {
  return pattern.exec(execFileSync('sh', ['-c', `${command} -v 2>&1 || true`], { encoding: 'utf8' }))?.[1] ?? 'unknown';
}

const { values: options } = parseArgs({
  options: { only: { type: 'string', default: '' }, short: { type: 'boolean', default: false } },
});
const isWhole = options.only === '' && !options.short;
const chosen = SECTIONS.filter(({ title }) => title.toLowerCase().includes(options.only.toLowerCase()));
const machine = [
  `${cpus()[0]?.model}, ${cpus().length} cores, Linux ${release()}, Node.js ${process.versions.node}`,
  `nginx ${versionOf('nginx', /nginx\/(\S+)/)}, haproxy ${versionOf('haproxy', /version (\S+)/)}`,
].join(', ');

// Each gateway and name server leaves its files to be removed at the exit.
process.setMaxListeners(0);
// The labs remove their namespaces at the exit, which a signal would skip.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
// Otherwise a busy ring leaves this program no CPU, and the fences have a higher priority than the other proxies.
takePriorityOfHosts();
say(machine);
if (chosen.length === 0) throw new Error(`no title has this text: ${SECTIONS.map(({ title }) => title).join('; ')}`);
if (Number.parseInt(process.versions.node, 10) !== NODE_MAJOR) {
  const why = `The image runs Node.js ${NODE_MAJOR}, so RESULTS.md is written only with that version.`;
  if (isWhole) throw new Error(`${why} Put it first in PATH, or use --only.`);
  say(why);
}

const texts: string[] = [];
for (const section of chosen) texts.push(await run(section, options.short ? SHORT : FULL));
say(`\nThe run took ${Math.round(process.uptime())} s.`);
if (isWhole) {
  writeFileSync(
    join(import.meta.dirname, 'RESULTS.md'),
    `# Results of \`npm run bench\`

Written by the run. ${machine}.

Fences are transparent and at \`accept\`, with shield and inspection. Every host is a network namespace on one bridge. A percentage is a share of one core.
Memory is a process's own (\`RssAnon\`), without the files that all fences of a machine share, such as the program of Node.js.

${texts.join('\n')}`,
  );
}
