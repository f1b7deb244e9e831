/** Runs the `console` blocks of a documentation page on real nodes. */
import type { Test } from 'tap';
import { type Cluster, PATIENCE_MS, problemsAfterWaiting } from './cluster.ts';
import { BUSY_NODE } from './gateways.ts';

/** These commands only read, so they are repeated until their output fits, as a reader would do. All others run once. */
const ONLY_READS = /^kubectl (get|logs|ringfence status) | (cluster show|silence query)$/;
const LEFT_OUT = '...';
/** What differs from run to run. */
const MASKS = {
  ADDRESS: /\b\d+\.\d+\.\d+\.\d+\b/g,
  TIME: /\d{4}-\d\d-\d\d[T ][\d:.]+(Z| UTC)/g,
  AGE: /\b(\d+m)?\d+[ms](?=( +(\d+m)?\d+[ms])?$)/gm,
  MEMBER: /\b[0-9A-Z]{26}\b/g,
  SILENCE: /\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b/g,
  LABEL_SUFFIX: /-[0-9a-f]{8}(?=")/g,
  COUNT: /(?<="count":)\d+/g,
};

/** Asserts that each command prints what the page shows, and stops at the first that does not. */
export async function runConsoleBlocks(t: Test, cluster: Cluster, page: string): Promise<void> {
  for (const { command, shown } of commandsOf(page)) {
    const line = command.startsWith('helm install') ? `${command} --set ${BUSY_NODE}` : command;
    const problems = await problemsAfterWaiting(
      async () => {
        const printed = await cluster.run('bash', '-c', line);
        return patternOf(shown).test(masked(printed)) ? [] : [`The page shows:\n${shown}\nIt printed:\n${printed}`];
      },
      ONLY_READS.test(command) ? PATIENCE_MS : 0,
    );
    if (!t.strictSame(problems, [], command)) return;
  }
}

/** In a block of the kind `console`, a command follows `$ `, and its output follows the command. */
function commandsOf(page: string): readonly { command: string; shown: string }[] {
  return [...page.matchAll(/^```console\n([\s\S]*?)^```$/gm)]
    .flatMap(([, block = '']) => block.split(/^\$ /m).slice(1))
    .map((text) => ({ command: text.slice(0, text.indexOf('\n')), shown: text.slice(text.indexOf('\n') + 1) }));
}

/** It has no empty lines, and one space between columns, whose width depends on what is masked. */
function masked(text: string): string {
  return Object.entries(MASKS)
    .reduce((rest, [name, pattern]) => rest.replace(pattern, name), text)
    .split('\n')
    .flatMap((line) => (line.trim() === '' ? [] : `${line.trim().replace(/ +/g, ' ')}\n`))
    .join('');
}

function patternOf(shown: string): RegExp {
  const literal = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
  return RegExp(`^${masked(shown).split(`${LEFT_OUT}\n`).map(literal).join('(?:.*\\n)*')}$`);
}
