/**
 * Connects to the user's cluster. All requests go through `kubectl proxy`, because kubectl handles contexts and
 * credential plugins. Only this user can reach the proxy, and by default it rejects writes.
 */

import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import {
  type ApiSettings,
  createApi,
  type PageReader,
  settingsInPod,
  type WritableApi,
} from '../../inputs/kubernetes/api.ts';
import { KUBECTL_MAX_MS, type Kubectl, spawnKubectl } from './kubectl.ts';
import { withLargePages } from './large-lists.ts';
import { overridesCluster, type Target } from './target.ts';

export const PROXY_URL = /http:\/\/(localhost|127\.0\.0\.1:\d+\/[0-9a-f]{32})/;

/** Rancher and others serve the API under a path prefix, which the proxy drops unless --append-server-path is set. */
const SERVER_PATH_FLAG = '--append-server-path';
const READ_ONLY_FLAG = '--reject-methods=^(POST|PUT|PATCH|DELETE|CONNECT)$';

const VERSION_LIMITS = { maxMs: KUBECTL_MAX_MS, maxBytes: 64 * 1024 };

export interface ApiConnection {
  /** Undefined in a pod, where kubectl needs no kubeconfig, and if flags override the context's cluster. */
  readonly context: string | undefined;
  readonly api: WritableApi & PageReader;
}

/** Starts the proxy, which stops when this process exits. Rejects with a CliError. */
export async function connect(
  target: Target,
  platform: NodeJS.Platform = process.platform,
  { isWritable = false } = {},
): Promise<ApiConnection> {
  if (!overridesCluster(target)) await needKubeconfig(target);
  // If the kubeconfig is bad or the login fails, `kubectl proxy` only returns 500. Run an ordinary kubectl command
  // first, because that prints an explanation.
  const login = spawnKubectl(target, ['api-versions']);
  login.stderr.show();
  await firstOutput(login, 'reach the cluster', { isErrorShown: true });
  const context = await contextOf(target);
  const flags = isWritable ? [SERVER_PATH_FLAG] : [READ_ONLY_FLAG, SERVER_PATH_FLAG];
  const api = createApi(await (platform === 'win32' ? proxyOnPort : proxyOnSocket)(target, flags), SYSTEM_CLOCK);
  // A login plugin that caches nothing prompts again at the proxy's first request. Get that over with now, because the
  // check's own requests have short timeouts, and its progress line would erase the prompt. They also report any error.
  await api.page('/version', VERSION_LIMITS, new AbortController().signal).catch(() => {});
  return { context, api: withLargePages(api) };
}

async function contextOf(target: Target): Promise<string | undefined> {
  if (overridesCluster(target)) return undefined;
  if (target.context !== undefined) return target.context;
  const current = firstOutput(spawnKubectl(target, ['config', 'current-context']), 'read the current context');
  return (await current.catch(() => undefined))?.trim();
}

async function proxyOnSocket(target: Target, flags: readonly string[]): Promise<ApiSettings> {
  const directory = mkdtempSync(join(tmpdir(), 'ringfence-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  const socketPath = join(directory, 'api');
  await startProxy(target, [`--unix-socket=${socketPath}`, ...flags]);
  return { server: 'http://localhost', socketPath };
}

/**
 * On Windows, Node.js can connect only to named pipes, and kubectl can listen only on Unix sockets. So the proxy uses a
 * loopback port there. Other users can connect to that port, but they do not know the random path that it serves.
 */
async function proxyOnPort(target: Target, flags: readonly string[]): Promise<ApiSettings> {
  const path = `/${randomBytes(16).toString('hex')}`;
  const started = await startProxy(target, ['--address=127.0.0.1', '--port=0', `--api-prefix=${path}/`, ...flags]);
  const [address] = /127\.0\.0\.1:\d+/.exec(started) ?? [];
  if (address === undefined) throw failure(`kubectl did not report the port of its proxy: ${started}`);
  return { server: `http://${address}${path}` };
}

function startProxy(target: Target, flags: readonly string[]): Promise<string> {
  return firstOutput(spawnKubectl(target, ['proxy', ...flags]), 'start its proxy');
}

/**
 * Fails early if there is no kubeconfig. Otherwise kubectl would try localhost:8080, and report that it is refused.
 * Inside a pod, kubectl needs no kubeconfig.
 */
async function needKubeconfig({ kubeconfig }: Target): Promise<void> {
  // kubectl writes each part of the JSONPath template separately: first the cluster names, then ":". So if the first
  // chunk of output is just ":", the kubeconfig has no clusters.
  const names = ['config', 'view', '--output=jsonpath={.clusters[*].name}:'];
  const listed = await firstOutput(spawnKubectl({ kubeconfig }, names), 'read the kubeconfig');
  if (listed.trim() !== ':' || settingsInPod(process.env) !== undefined) return;
  throw failure('no kubeconfig with a cluster was found. Pass one with --kubeconfig FILE, or set KUBECONFIG');
}

/** Resolves with kubectl's first chunk of standard output, which it writes only on success. */
function firstOutput({ child, stderr }: Kubectl, purpose: string, { isErrorShown = false } = {}): Promise<string> {
  return new Promise((resolve, reject) => {
    const fail = (why: string) => reject(failure(why));
    const cancel = SYSTEM_CLOCK.after(KUBECTL_MAX_MS, () =>
      fail(`kubectl did not ${purpose} within ${KUBECTL_MAX_MS / 1_000} s`),
    );
    child.stdout?.on('data', (chunk: Buffer) => {
      cancel();
      resolve(`${chunk}`);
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
      fail(`kubectl could not ${purpose}${isErrorShown ? '' : `: ${stderr.error()}`}`);
    });
  });
}

function failure(why: string): CliError {
  return new CliError(EXIT.failure, [`ringfence: check: ${oneLine(why)}`]);
}
