/** `ringfence demo`: runs a scripted scenario with two small clusters on loopback, with or without fences. */

import { once } from 'node:events';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import type { Terminal } from '../../base/terminal/style.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import { StartError } from '../../proxy/contract.ts';
import { AdminStartError } from '../../report/admin/server.ts';
import { openBrowser } from './browser.ts';
import { Chapters } from './chapters.ts';
import { openDemoFences } from './fences.ts';
import { createNarrator } from './narrator.ts';
import { type DemoPlacement, demoCommandLine, demoProgram, enforceCommandLine, expectFree } from './place.ts';
import {
  type ConnectPod,
  createPods,
  type Play,
  type PodSpec,
  playBare,
  playFenced,
  playMerge,
  playOpening,
  podSpecs,
} from './story.ts';
import { createBareTransport } from './transport.ts';

/** How long the members get to leave, so that the demo exits within three seconds. */
const LEAVE_TIMEOUT_MS = 1_000;

export interface DemoFlags {
  readonly fence: boolean;
  readonly merge?: boolean;
  readonly open?: boolean;
  readonly port: string;
  readonly net: string;
  readonly gossipPort: string;
}

/** Runs the demo; throws a CliError when a flag is wrong. */
export function demoCommand({ fence, merge = false, open = false, port, net, gossipPort }: DemoFlags): Promise<number> {
  if (merge && !fence) {
    throw new CliError(EXIT.usage, ['ringfence demo: --merge needs fences, so it cannot be combined with --no-fence']);
  }
  if (!/^127\.\d{1,3}\.\d{1,3}$/.test(net) || parseAddress(`${net}.1`) === undefined) {
    throw new CliError(EXIT.usage, [`ringfence demo: --net ${oneLine(net)}: must be loopback, such as 127.0.71`]);
  }
  return demo({
    fenced: fence,
    merges: merge,
    opensBrowser: open && process.stdout.isTTY,
    net,
    adminPort: parsePort('--port', port, 0, 65_535),
    gossipPort: parsePort('--gossip-port', gossipPort, 1, 65_534),
  });
}

function parsePort(flag: string, text: string, min: number, max: number): number {
  if (/^\d{1,5}$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text);
  throw new CliError(EXIT.usage, [`ringfence demo: ${flag} ${oneLine(text)}: must be a port from ${min} to ${max}`]);
}

interface DemoOptions extends DemoPlacement {
  readonly opensBrowser?: boolean;
  readonly out?: Terminal;
  /** Stops the demo, like SIGINT and SIGTERM. */
  readonly signal?: AbortSignal;
  /** The speed-up factor of the scenario, for tests. */
  readonly speed?: number;
}

/**
 * Runs the demo until a signal stops it. A demo without fences also ends when the rings have merged. Resolves with the
 * exit code.
 */
export async function demo(options: DemoOptions): Promise<number> {
  const { fenced, net, gossipPort, out = process.stdout, speed = 1 } = options;
  const narrator = createNarrator(out);
  const ending = new AbortController();
  const end = () => ending.abort();
  options.signal?.addEventListener('abort', end, { once: true });
  process.on('SIGINT', end).on('SIGTERM', end);
  try {
    await expectFree(options);
    const specs = podSpecs(net, gossipPort);
    const setting = { narrator, chapters: new Chapters(demoProgram()), signal: ending.signal, speed };
    return await (fenced ? playWithFences(specs, options, setting) : playWithoutFences(specs, setting));
  } catch (error) {
    if (ending.signal.aborted) return EXIT.ok;
    throw explain(error);
  } finally {
    process.off('SIGINT', end).off('SIGTERM', end);
  }
}

async function playWithFences(
  specs: readonly PodSpec[],
  options: DemoOptions,
  setting: Omit<Play, 'pods'>,
): Promise<number> {
  const { narrator, chapters, signal } = setting;
  const fences = await openDemoFences(specs, options.adminPort, narrator, () => chapters.story);
  const pods = createPods(specs, fences.connect);
  const enforceCommand = (ring: string) => enforceCommandLine(fences.url, ring);
  chapters.setRepairs(Object.fromEntries(specs.map(({ cluster }) => [cluster, enforceCommand(cluster)])));
  try {
    narrator.print('Two simulated Tempo clusters are gossiping on this machine. Each member has a');
    narrator.print('real fence, which adds the cluster label and rejects gossip from other rings.');
    narrator.print(`\n    Web UI:  ${fences.url}\n`);
    narrator.print(
      'The same address serves /metrics, /api/v1/status and /api/v1/rejections.\nPress Ctrl-C to stop the demo.\n',
    );
    if (options.opensBrowser) openBrowser(fences.url);
    const play = { pods, ...setting };
    const story = playOpening(play).then(() =>
      options.merges
        ? playMerge(play, fences, enforceCommand)
        : playFenced(play, fences, `${demoCommandLine()} --merge`),
    );
    return await Promise.race([story, rejectOnAbort(signal)]);
  } finally {
    await pods.leaveAll(LEAVE_TIMEOUT_MS);
    const { packets, streams } = fences.rejected();
    await fences.stop();
    const what = `all members have stopped; the fences rejected ${packets} packets and ${streams} connections`;
    if (signal.aborted) narrator.say('plain', 'end', what);
  }
}

async function playWithoutFences(specs: readonly PodSpec[], setting: Omit<Play, 'pods'>): Promise<number> {
  const { narrator, signal } = setting;
  const connect: ConnectPod = async ({ endpoint }) => ({
    transport: (arrivals) => createBareTransport(endpoint, arrivals),
    close: async () => undefined,
  });
  const pods = createPods(specs, connect);
  try {
    narrator.print('Two simulated Tempo clusters, without fences.\n');
    const play = { pods, ...setting };
    const merged = await Promise.race([playOpening(play).then(() => playBare(play)), rejectOnAbort(signal)]);
    narrator.print(
      merged
        ? `\nThe two rings have merged. With real Tempo, one cluster's traces would now end up in the other's storage. Run \`${demoCommandLine()}\` to see how fences prevent this.`
        : '\nThe rings did not merge in time. Run the demo again.',
    );
    return merged ? EXIT.ok : EXIT.failure;
  } finally {
    await pods.leaveAll(LEAVE_TIMEOUT_MS);
  }
}

/** Rejects when `signal` is aborted, so that a hanging connection attempt does not delay the exit. */
async function rejectOnAbort(signal: AbortSignal): Promise<never> {
  if (!signal.aborted) await once(signal, 'abort');
  throw signal.reason;
}

/**
 * Another process can take a port after the demo has found it free. Report that error in one line, without a stack
 * trace.
 */
function explain(error: unknown): unknown {
  const isTaken = (error as NodeJS.ErrnoException | undefined)?.code === 'EADDRINUSE';
  if (!(isTaken || error instanceof StartError || error instanceof AdminStartError)) return error;
  return new CliError(EXIT.failure, [`ringfence demo: ${(error as Error).message}`]);
}
