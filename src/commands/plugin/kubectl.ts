/** Runs kubectl and collects its output. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { withDeadline } from '../check/deadline.ts';
import { KUBECTL_MAX_MS, spawnKubectl } from '../check/kubectl.ts';
import type { KubectlStderr } from '../check/kubectl-stderr.ts';
import type { Target } from '../check/target.ts';
import { pluginError } from './messages.ts';

/** The size limit of kubectl's output, which is enough for the gateway pods of 5,000 nodes. */
const OUTPUT_MAX_BYTES = 256 * 1024 * 1024;

/**
 * If kubectl runs for longer than this, it may be waiting for the user to log in with a browser, so the plugin starts
 * showing kubectl's messages.
 */
const LOGIN_MESSAGES_AFTER_MS = 2_000;

export class KubectlError extends Error {
  override readonly name = 'KubectlError';
  readonly isForbidden: boolean;
  /** The missing RBAC permission, if the API server reported it. */
  readonly permission: string | undefined;
  constructor(message: string, permission?: string) {
    super(message);
    this.isForbidden = /forbidden/i.test(message);
    this.permission = permission;
  }
}

interface RunOptions {
  readonly mayLogIn?: boolean;
  /** Replaces the user's standard input. */
  readonly input?: string | undefined;
}

interface Collected {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: KubectlStderr;
}

/** Like `runKubectl`, for requests that may need a login first. It has a long timeout and shows login messages. */
export function queryKubectl(target: Target, args: readonly string[]): Promise<string> {
  return runKubectlWithin(target, args, KUBECTL_MAX_MS, { mayLogIn: true });
}

export function runKubectlWithin(target: Target, args: readonly string[], maxMs: number, options?: RunOptions) {
  return withDeadline(SYSTEM_CLOCK, maxMs, (deadline) => runKubectl(target, args, deadline, options));
}

/** Resolves with the standard output. Rejects with a KubectlError, or with a CliError if kubectl cannot be started. */
export async function runKubectl(
  target: Target,
  args: readonly string[],
  deadline: AbortSignal,
  options?: RunOptions,
): Promise<string> {
  const { code, stdout, stderr } = await collectKubectl(target, args, deadline, options);
  if (code !== 0) throw errorOf(stderr);
  return stdout;
}

/** Like `runKubectl`, but resolves for any exit code. */
export function collectKubectl(
  target: Target,
  args: readonly string[],
  deadline: AbortSignal,
  { mayLogIn = false, input }: RunOptions = {},
): Promise<Collected> {
  return new Promise((resolve, reject) => {
    const { child, stderr } = spawnKubectl(target, args, { stdin: input === undefined ? 'inherit' : 'pipe' });
    // If kubectl exits without reading, its exit code reports the failure.
    child.stdin?.on('error', () => {}).end(input);
    const stop = (why: string) => {
      child.kill();
      reject(new KubectlError(why));
    };
    deadline.addEventListener('abort', () => stop((deadline.reason as Error).message));

    const chunks: Buffer[] = [];
    let size = 0;
    child.stdout?.on('data', (chunk: Buffer) => {
      size += chunk.length;
      if (size > OUTPUT_MAX_BYTES) stop(`the output is larger than ${OUTPUT_MAX_BYTES} bytes`);
      else chunks.push(chunk);
    });

    const cancelMessages = mayLogIn ? SYSTEM_CLOCK.after(LOGIN_MESSAGES_AFTER_MS, () => stderr.show()) : undefined;
    child.on('error', (error) => reject(notStarted(error)));
    child.on('close', (code) => {
      cancelMessages?.();
      resolve({ code, stdout: Buffer.concat(chunks).toString('utf8'), stderr });
    });
  });
}

export function errorOf(stderr: KubectlStderr): KubectlError {
  const permission = stderr.missingPermission();
  const advice = permission === undefined ? stderr.proxyAdvice('pods/exec') : undefined;
  return new KubectlError(advice ?? stderr.error(), permission);
}

export function notStarted({ code, message }: NodeJS.ErrnoException): Error {
  return pluginError(
    code === 'ENOENT' ? 'kubectl is not on the PATH. Install it, and try again' : `cannot start kubectl: ${message}`,
  );
}
