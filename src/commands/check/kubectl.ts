/** Starts kubectl processes, and stops them when this process exits. */

import { type ChildProcess, spawn } from 'node:child_process';
import type { Readable } from 'node:stream';
import { KubectlStderr } from './kubectl-stderr.ts';
import { kubectlFlags, type Target } from './target.ts';

/** This timeout is long, because a credential plugin may wait for the user to log in. */
export const KUBECTL_MAX_MS = 120_000;

export interface Kubectl {
  readonly child: ChildProcess;
  readonly stderr: KubectlStderr;
}

interface Streams {
  /** By default, kubectl inherits the standard input, from which a login plugin reads the user's answers. */
  readonly stdin?: 'inherit' | 'pipe';
  readonly stdout?: 'inherit' | 'pipe';
}

const children = new Set<ChildProcess>();

function stopChildren(): void {
  for (const child of children) child.kill();
}

export function spawnKubectl(
  target: Target,
  args: readonly string[],
  { stdin = 'inherit', stdout = 'pipe' }: Streams = {},
): Kubectl {
  const child = spawn('kubectl', [...kubectlFlags(target), ...args], { stdio: [stdin, stdout, 'pipe'] });
  process.off('exit', stopChildren).once('exit', stopChildren);
  children.add(child);
  child.once('close', () => children.delete(child));
  return { child, stderr: new KubectlStderr(child.stderr as Readable) };
}
