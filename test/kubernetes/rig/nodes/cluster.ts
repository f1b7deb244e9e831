/** Two real nodes, each with a kubelet, containerd, CNI and kube-proxy. The scripts in cluster/ start them; its README says how they are contained. */
import { type ChildProcessWithoutNullStreams, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, readdirSync, rmSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { takePriorityOfHosts } from '../../../lab/lab.ts';
import { buildah } from '../image.ts';

const SCRIPTS = join(import.meta.dirname, 'cluster');
/** The programs that a fresh machine lacks are installed here. */
const CACHE =
  process.env['KC_DIR'] ?? join(process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache'), 'ringfence-nodes');
/** The first start downloads Kubernetes. */
const COMMAND_TIMEOUT_MS = 900_000;
const OUTPUT_MAX_BYTES = 64 * 1024 * 1024;
const POLL_MS = 1_000;
/** How long a test waits for what usually takes seconds. */
export const PATIENCE_MS = 180_000;

export const NODES = [1, 2] as const;
export type NodeNumber = (typeof NODES)[number];

export interface Pod {
  readonly name: string;
  readonly node: NodeNumber;
  readonly address: string;
}

export interface Cluster {
  /** Runs a program where the API server and the pods can be reached. Resolves with its output; rejects when it fails. */
  run(...command: readonly string[]): Promise<string>;
  /** Starts a program there that ends with its input. */
  start(...command: readonly string[]): ChildProcessWithoutNullStreams;
  onNode(node: NodeNumber, ...command: readonly string[]): Promise<string>;
  apply(objects: readonly object[], ...flags: readonly string[]): Promise<void>;
  /** The pods that are ready and not being deleted, as the API server lists them. */
  pods(namespace: string, selector: string): Promise<readonly Pod[]>;
  getJson(url: string): Promise<unknown>;
  /** Copies an image of buildah to every node, under the name `as`. */
  load(image: string, as: string): Promise<void>;
  /** Where a node's /var/lib or /var/log is on this machine. */
  folder(node: NodeNumber, name: 'lib' | 'log'): string;
  /** The next pod of this address's node gets the address, if it is free. */
  chooseNextAddress(address: string): Promise<void>;
  cutPower(node: NodeNumber): Promise<void>;
  /** Removes a node as a cloud does. Only its images stay, and its next boot is that of a new node. */
  removeNode(node: NodeNumber): Promise<void>;
  /** Resolves when the node's new kubelet has said that it is ready. */
  boot(node: NodeNumber): Promise<void>;
}

/** The cluster is gone when the test ends. After a failure the logs of its nodes and pods are kept. */
export async function startCluster(t: Test): Promise<Cluster> {
  takePriorityOfHosts();
  const name = `ringfence-${process.pid}`;
  const state = join(CACHE, `${name}.state`);
  const env = { ...process.env, KC_DIR: CACHE, KC_NAME: name, KC_NODES: String(NODES.length) };
  const script = (file: string, args: readonly string[], input = ''): Promise<string> =>
    new Promise((resolve, reject) => {
      const options = { env, timeout: COMMAND_TIMEOUT_MS, maxBuffer: OUTPUT_MAX_BYTES };
      const child = execFile(join(SCRIPTS, file), args, options, (error, stdout) =>
        error === null ? resolve(stdout) : reject(new Error(`${error.message}${stdout}`)),
      );
      // A program may end without reading its input.
      child.stdin?.on('error', () => {}).end(input);
    });
  const run = (...command: readonly string[]) => script('run', command);
  const onNode = (node: NodeNumber, ...command: readonly string[]) => script('node', ['exec', `${node}`, ...command]);
  const folder = (node: NodeNumber, which: 'lib' | 'log') => join(state, `node${node}`, which);

  // The nodes would outlive a test that is killed. This process takes them down when its input closes, however that happens.
  const janitor = spawn('bash', ['-c', 'read -r; exec "$0"', join(SCRIPTS, 'down')], {
    env,
    detached: true,
    stdio: ['pipe', 'ignore', 'inherit'],
  });
  t.teardown(async () => {
    if (!t.passing()) keepLogs(t, (node) => folder(node, 'log'));
    janitor.stdin.end();
    const [code] = await once(janitor, 'exit');
    if (code !== 0) throw new Error(`the cluster ${name} was not taken down`);
  });
  await script('up', []);

  return {
    run,
    start: (...command) => spawn(join(SCRIPTS, 'run'), command, { env }),
    onNode,
    folder,
    async apply(items, ...flags) {
      await script(
        'run',
        ['kubectl', 'apply', ...flags, '-f', '-'],
        JSON.stringify({ apiVersion: 'v1', kind: 'List', items }),
      );
    },
    pods: async (namespace, selector) =>
      readyPods(await run('kubectl', 'get', 'pods', '-n', namespace, '-l', selector, '-o', 'json')),
    getJson: async (url) => JSON.parse(await run('curl', '-fsS', '--noproxy', '*', '--max-time', '10', url)),
    async load(image, as) {
      const archive = join(state, 'image.tar');
      buildah('push', '--quiet', image, `docker-archive:${archive}:${as}`);
      await script('load', [archive]);
      rmSync(archive);
    },
    async chooseNextAddress(address) {
      const [, , node, host] = address.split('.').map(Number) as [number, number, NodeNumber, number];
      await onNode(node, 'sh', '-c', `printf 10.77.${node}.${host - 1} >/run/ipam/pods/last_reserved_ip.0`);
    },
    async cutPower(node) {
      await script('node', ['stop', `${node}`]);
    },
    async removeNode(node) {
      await script('node', ['stop', `${node}`]);
      await run('kubectl', 'delete', 'node', `node${node}`);
      // The pod garbage collector would do the same after about a minute.
      await run(
        'kubectl',
        'delete',
        'pods',
        '-A',
        `--field-selector=spec.nodeName=node${node}`,
        '--force',
        '--wait=false',
      );
      const disk = folder(node, 'lib');
      for (const entry of readdirSync(disk).filter((one) => one !== 'containerd'))
        rmSync(join(disk, entry), { recursive: true });
    },
    async boot(node) {
      // The API server goes on calling a node ready for some 50 s after a power cut, so only a new heartbeat tells.
      const readiness = 'jsonpath={range .status.conditions[?(@.type=="Ready")]}{.status} {.lastHeartbeatTime}{end}';
      const ask = () => run('kubectl', 'get', 'node', `node${node}`, '--ignore-not-found', '-o', readiness);
      const before = await ask();
      await script('node', ['start', `${node}`]);
      await waitUntil(`node ${node} is ready`, async () => {
        const now = await ask();
        return now !== before && now.startsWith('True') ? [] : [now];
      });
    },
  };
}

/** Waits until `problems` finds none. An error counts as a problem, because pods come and go while they are asked. */
export async function waitUntil(
  what: string,
  problems: () => Promise<readonly string[]>,
  timeoutMs = PATIENCE_MS,
): Promise<void> {
  const left = await problemsAfterWaiting(problems, timeoutMs);
  if (left.length > 0) throw new Error(`not within ${timeoutMs / 1_000} s: ${what}\n${left.join('\n')}`);
}

/** As `waitUntil`, but resolves with the problems that are left when the time is over. */
export async function problemsAfterWaiting(
  problems: () => Promise<readonly string[]>,
  timeoutMs: number,
): Promise<readonly string[]> {
  const deadlineMs = Date.now() + timeoutMs;
  for (;;) {
    const isLast = Date.now() >= deadlineMs;
    const found = await problems().catch((error: Error) => [error.message]);
    if (found.length === 0 || isLast) return found;
    await sleep(POLL_MS);
  }
}

export const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

interface ListedPod {
  readonly metadata: { readonly name: string; readonly deletionTimestamp?: string };
  readonly spec: { readonly nodeName: string };
  readonly status: { readonly podIP: string; readonly conditions?: readonly { type: string; status: string }[] };
}

function readyPods(json: string): readonly Pod[] {
  return (JSON.parse(json) as { items: ListedPod[] }).items
    .filter(({ metadata }) => metadata.deletionTimestamp === undefined)
    .filter(({ status }) => status.conditions?.some((one) => one.type === 'Ready' && one.status === 'True'))
    .map(({ metadata, spec, status }) => ({
      name: metadata.name,
      node: Number(spec.nodeName.slice('node'.length)) as NodeNumber,
      address: status.podIP,
    }));
}

function keepLogs(t: Test, logsOf: (node: NodeNumber) => string): void {
  const kept = join(CACHE, 'logs-of-last-failure');
  rmSync(kept, { recursive: true, force: true });
  for (const node of NODES.filter((one) => existsSync(logsOf(one))))
    cpSync(logsOf(node), join(kept, `node${node}`), { recursive: true });
  t.comment(`The logs of the nodes and their pods are in ${kept}`);
}
