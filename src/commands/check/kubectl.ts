/**
 * Connects to the cluster in the user's kubeconfig. All requests go through `kubectl proxy`, because kubectl handles
 * contexts and credential plugins. The proxy listens on a socket that only this user can open, and rejects writes.
 */
import { type ChildProcess, type StdioOptions, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { createApi, type KubernetesApi, type PageReader, settingsInPod } from '../../inputs/kubernetes/api.ts';
import { flagsFor, type Target } from './target.ts';

/**
 * The timeout for kubectl to respond or start. It is long because a credential plugin may wait for the user to log in.
 */
export const KUBECTL_MAX_MS = 120_000;

/** The API server's URL as it appears in error messages. */
export const PROXY_URL = 'http://localhost';

export interface Connection {
  /** Undefined in a pod, where kubectl needs no kubeconfig. */
  readonly context: string | undefined;
  readonly api: KubernetesApi & PageReader;
}

/** Starts the proxy, which stops when this process exits. Rejects with a CliError. */
export async function connect(target: Target): Promise<Connection> {
  const flags = flagsFor('kubectl', target);
  await needKubeconfig(target);
  // If the kubeconfig is bad or the login fails, `kubectl proxy` only returns 500. Run an ordinary kubectl command
  // first, because that prints an explanation.
  await firstOutput(spawnKubectl([...flags, 'api-versions'], 'inherit'), 'reach the cluster');
  const context =
    target.context ??
    (await firstOutput(spawnKubectl([...flags, 'config', 'current-context'], 'pipe'), '').catch(() => undefined));

  const folder = mkdtempSync(join(tmpdir(), 'ringfence-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  const socketPath = join(folder, 'api');
  // Rancher and others serve the API under a path prefix, which the proxy drops unless --append-server-path is set.
  const proxy = [
    'proxy',
    `--unix-socket=${socketPath}`,
    '--reject-methods=^(POST|PUT|PATCH|DELETE|CONNECT)$',
    '--append-server-path',
  ];
  await firstOutput(spawnKubectl([...flags, ...proxy], 'pipe'), 'start its proxy');
  return { context: context?.trim(), api: createApi({ server: PROXY_URL, socketPath }, SYSTEM_CLOCK) };
}

/**
 * Fails early if there is no kubeconfig. Otherwise kubectl would try localhost:8080 and log five lines of errors.
 * Inside a pod, kubectl needs no kubeconfig.
 */
async function needKubeconfig({ kubeconfig }: Target): Promise<void> {
  // kubectl writes each part of the JSONPath template separately: first the cluster names, then ":". So if the first
  // chunk of output is just ":", the kubeconfig has no clusters.
  const names = ['config', 'view', '--output=jsonpath={.clusters[*].name}:'];
  const listed = await firstOutput(
    spawnKubectl([...flagsFor('kubectl', { kubeconfig }), ...names], 'pipe'),
    'read the kubeconfig',
  );
  if (listed.trim() !== ':' || settingsInPod(process.env) !== undefined) return;
  const why = 'no kubeconfig with a cluster was found. Pass one with --kubeconfig FILE, or set KUBECONFIG';
  throw new CliError(EXIT.failure, [`ringfence: check: ${why}`]);
}

const children = new Set<ChildProcess>();

function stopChildren(): void {
  for (const child of children) child.kill();
}

/** Starts kubectl with its standard output on a pipe. */
export function spawnKubectl(args: readonly string[], stderr: 'inherit' | 'pipe'): ChildProcess {
  return spawnKubectlWith(args, ['inherit', 'pipe', stderr]);
}

/** The child is stopped when this process exits. */
export function spawnKubectlWith(args: readonly string[], stdio: StdioOptions): ChildProcess {
  const child = spawn('kubectl', args, { stdio });
  process.off('exit', stopChildren).once('exit', stopChildren);
  children.add(child);
  child.once('close', () => children.delete(child));
  return child;
}

/** Extracts the missing RBAC permission from a kubectl error, such as `create on pods/exec`. */
export function missingPermission(stderr: string): string | undefined {
  const [, verb, resource] = /cannot ([a-z]+) resource "([a-z/]+)"/.exec(stderr) ?? [];
  return verb === undefined ? undefined : `${verb} on ${resource}`;
}

/** Resolves with kubectl's first chunk of standard output, which it writes only on success. */
function firstOutput(child: ChildProcess, purpose: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const fail = (why: string) => reject(new CliError(EXIT.failure, [`ringfence: check: ${oneLine(why)}`]));
    const cancel = SYSTEM_CLOCK.after(KUBECTL_MAX_MS, () =>
      fail(`kubectl did not ${purpose} within ${KUBECTL_MAX_MS / 1_000} s`),
    );
    child.stdout?.on('data', (chunk: Buffer) => {
      cancel();
      resolve(`${chunk}`);
    });
    let complaint = '';
    child.stderr?.on('data', (chunk: Buffer) => {
      complaint = `: ${chunk}`;
    });
    child.on('error', ({ code, message }: NodeJS.ErrnoException) =>
      fail(
        code === 'ENOENT'
          ? 'kubectl is not on the PATH. The check needs it to read the cluster: install it, and try again'
          : `kubectl cannot be started: ${message}`,
      ),
    );
    child.on('close', () => {
      cancel();
      fail(`kubectl could not ${purpose}${complaint}`);
    });
  });
}
