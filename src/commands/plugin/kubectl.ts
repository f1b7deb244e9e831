/** Runs kubectl and collects its output. */

import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { withDeadline } from '../check/deadline.ts';
import { KUBECTL_MAX_MS, missingPermission, spawnKubectl } from '../check/kubectl.ts';
import { flagsFor, type Target } from '../check/target.ts';
import { failure } from './messages.ts';

/** The size limit of kubectl's output, which is enough for the gateway pods of 5,000 nodes. */
const OUTPUT_MAX_BYTES = 256 * 1024 * 1024;
const STDERR_MAX_LINES = 50;

/**
 * If kubectl runs for longer than this, it may be waiting for the user to log in, so the plugin starts showing
 * kubectl's messages.
 */
const LOGIN_PROMPT_AFTER_MS = 2_000;

/** kubectl's log lines, such as `E0102 15:04:05.000000`, repeat its final error. */
const LOG_LINE = /^[EWI]\d{4} \d\d:/;

/** The line that kubectl adds when the command of an `exec` fails. */
export const REMOTE_EXIT_LINE = /^command terminated with exit code \d+$/;

/** kubectl failed. The message is its last line of error output. */
export class KubectlError extends Error {
  override readonly name = 'KubectlError';
  readonly isForbidden: boolean;
  /** The missing RBAC permission, if the API server reported it. */
  readonly permission: string | undefined;
  constructor(message: string) {
    super(message);
    this.isForbidden = /forbidden/i.test(message);
    this.permission = missingPermission(message);
  }
}

/** Like `runKubectl`, for requests that may need a login first. It has a long timeout and shows login prompts. */
export function queryKubectl(target: Target, args: readonly string[]): Promise<string> {
  return withDeadline(SYSTEM_CLOCK, KUBECTL_MAX_MS, (deadline) =>
    runKubectl(target, args, deadline, { showsPrompts: true }),
  );
}

/** Resolves with the standard output. Rejects with a KubectlError, or with a CliError if kubectl cannot be started. */
export function runKubectl(
  target: Target,
  args: readonly string[],
  deadline: AbortSignal,
  { showsPrompts = false } = {},
): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawnKubectl([...flagsFor('kubectl', target), ...args], 'pipe');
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

    const lines: string[] = [];
    const reader = createInterface({ input: child.stderr as Readable }).on('line', (line) => {
      if (isMessage(line) && lines.push(line) > STDERR_MAX_LINES) lines.shift();
    });
    const showPrompts = () => {
      const show = (line: string) => isMessage(line) && process.stderr.write(`${line}\n`);
      lines.forEach(show);
      reader.on('line', show);
    };
    const cancelPrompts = showsPrompts ? SYSTEM_CLOCK.after(LOGIN_PROMPT_AFTER_MS, showPrompts) : undefined;

    child.on('error', (error) => reject(notStarted(error)));
    child.on('close', (code) => {
      cancelPrompts?.();
      if (code === 0) resolve(Buffer.concat(chunks).toString('utf8'));
      else reject(new KubectlError(lines.at(-1)?.replace(/^error: /, '') ?? 'kubectl exited without a message'));
    });
  });
}

function isMessage(line: string): boolean {
  return line.trim() !== '' && !LOG_LINE.test(line) && !REMOTE_EXIT_LINE.test(line);
}

export function notStarted({ code, message }: NodeJS.ErrnoException): Error {
  return failure(
    code === 'ENOENT' ? 'kubectl is not on the PATH. Install it, and try again' : `cannot start kubectl: ${message}`,
  );
}
