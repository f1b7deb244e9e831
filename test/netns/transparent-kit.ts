/** What the tests of the transparent path share: stand-in members (transparent-app.cjs), a fence's configuration, counters. */

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Fence } from '../lab/fence.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host, type HostOptions, type Lab } from '../lab/lab.ts';
import { type LabProcess, PATIENCE_MS } from '../lab/process.ts';
import { pause } from '../pause.ts';

const APP = readFileSync(join(import.meta.dirname, 'transparent-app.cjs'), 'utf8');
const APP_UID = 65_534;
/** How long a line that must not come is waited for, ms. */
const SILENCE_MS = 400;

export const LABEL = 'one.test';
/** Label headers as hex. */
export const OWN = `f408${Buffer.from(LABEL).toString('hex')}`;
export const FOREIGN = `f403${Buffer.from('two').toString('hex')}`;
export const FAMILIES = ['ipv4', 'ipv6'] as const;

export interface Answer {
  readonly error?: string;
  /** MD5 of what was sent, and of what came back. */
  readonly md5: string;
  readonly answer?: string;
  readonly bytes: number;
  readonly text?: string;
}

export type More = Readonly<Record<string, string>>;

export interface Member {
  readonly host: Host;
  readonly app: LabProcess;
  /** Sends a datagram of `prefix` (hex, default one byte) and `size` bytes from the gossip port. */
  udp(to: string, size: number, more?: More): Promise<Answer>;
  /** Dials, sends the same, half-closes, reads the answer. */
  tcp(to: string, size: number, more?: More): Promise<Answer>;
  /** The line that the app prints because of `action`. */
  gets(pattern: RegExp, action: () => Promise<unknown>): Promise<string>;
  /** The lines that the app prints during `action` and shortly after. */
  during(action: () => Promise<unknown>): Promise<readonly string[]>;
}

/** The first eight hex digits of the MD5 of what the app sends for `prefix` and `size`. */
export function digest(prefix: string, size: number): string {
  const bytes = Buffer.alloc(size);
  for (let i = 0; i < size; i++) bytes[i] = (i * 7 + (i >> 8)) & 0xff;
  return createHash('md5').update(Buffer.from(prefix, 'hex')).update(bytes).digest('hex').slice(0, 8);
}

/** Waits for one whole turn of the event loop, which reads everything that child processes have already written. */
async function readPendingOutput(): Promise<void> {
  await new Promise(setImmediate);
  await new Promise(setImmediate);
}

export async function startMember(
  host: Host,
  port = 7946,
  controlPort = 9100,
  uid = APP_UID,
  answersPings = false,
): Promise<Member> {
  const env = { APP_PORT: String(port), CONTROL_PORT: String(controlPort), ANSWERS_PINGS: String(answersPings) };
  const app = host.spawn(process.execPath, ['-e', APP], { uid, env });
  await app.waitFor(/^up$/);
  const ask = async (path: string, to: string, size: number, more: More = {}) => {
    const query = new URLSearchParams({ to, size: String(size), ...more });
    return JSON.parse(await fetchIn(host, `http://127.0.0.1:${controlPort}${path}?${query}`)) as Answer;
  };
  return {
    host,
    app,
    udp: (to, size, more) => ask('/udp', to, size, more),
    tcp: (to, size, more) => ask('/tcp', to, size, more),
    async gets(pattern, action) {
      const mark = app.mark();
      await action();
      return app.waitFor(pattern, PATIENCE_MS, mark);
    },
    async during(action) {
      // The app prints a stream before it answers, but this process may read the answer first.
      await readPendingOutput();
      const mark = app.mark();
      await action();
      await sleep(SILENCE_MS);
      // If a command of a parallel test has blocked this process, the timer fires before the app's output is read.
      await readPendingOutput();
      return app.lines(mark);
    },
  };
}

/** A configuration with one transparent fence; `more` goes into its `transparent`. */
export function config(stage: string, more: object = {}, limits: object = {}): object {
  return {
    fences: [
      {
        name: 'one',
        cluster: LABEL,
        stage,
        admit: { cidrs: ['10.77.0.0/24', 'fd77::/64'] },
        transparent: { port: 7946, peerPorts: [7950], ...more },
        limits,
      },
    ],
  };
}

export interface Pair {
  readonly lab: Lab;
  readonly ours: Member;
  readonly bare: Member;
  readonly fence: Fence;
}

/** A lab with a fenced host and a bare one, and their apps; closed with the test. */
export async function pair(t: Test, name: string, settings: object, link: HostOptions = {}): Promise<Pair> {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const [ours, bare] = await Promise.all([
    startMember(lab.addHost('ours', link)),
    startMember(lab.addHost('bare', link)),
  ]);
  const fence = await ours.host.fence(settings, { until: 'ready' });
  return { lab, ours, bare, fence };
}

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Waits until `is` holds. */
export async function until(what: string, is: () => boolean | Promise<boolean>): Promise<void> {
  const startMs = Date.now();
  while (!(await is())) {
    if (Date.now() - startMs > PATIENCE_MS) throw new Error(`${what}: not within ${PATIENCE_MS / 1_000} s`);
    await pause(startMs);
  }
}

/** Waits until a count has grown to `wanted`; gives what it is then, or what it was at last. */
export async function grown(wanted: number, read: () => number | Promise<number>): Promise<number> {
  let last = 0;
  const isThere = async () => {
    last = await read();
    return last >= wanted;
  };
  await until(`${wanted}`, isThere).catch(() => undefined);
  return last;
}

/** Waits until the fence says why it is not ready, in words that match. */
export function notReady(fence: Fence, why: RegExp): Promise<void> {
  const told = () =>
    fence.get('/readyz').then(
      () => '',
      (error: Error) => error.message,
    );
  return until(`not ready: ${why}`, async () => why.test(await told()));
}

/** Packets that a counter of the rules has seen. */
export function counter(host: Host, name: 'bypass_in' | 'bypass_out'): number {
  const listing = host.exec('nft', ['list', 'counter', 'inet', 'ringfence', name]);
  return Number(/packets (\d+)/.exec(listing)?.[1]);
}

/** Waits until none of the hosts' TCP connections is about to close but waits for the other side: FIN_WAIT1, LAST_ACK, CLOSING. */
export function allFinished(...members: readonly Member[]): Promise<void> {
  const isUnfinished = (line: string) => /^\s*\d+: \S+ \S+ (04|09|0B) /.test(line);
  const tables = () => members.map(({ host }) => host.exec('cat', ['/proc/net/tcp', '/proc/net/tcp6']));
  return until('all connections finished', () => !tables().join('\n').split('\n').some(isUnfinished));
}

/** The node binary and the entry that a fence was started with. */
export function commandOf(pid: number): readonly [string, string] {
  const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
  return [words[0] ?? '', words.find((word) => word.endsWith('ringfence.js')) ?? ''];
}
