/** Runs `ringfence` in a gateway's pod with `kubectl exec`. No shell is involved, either locally or in the pod. */

import { EXIT } from '../../base/process/exit.ts';
import { styleOf } from '../../base/terminal/style.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { spawnKubectl } from '../check/kubectl.ts';
import type { Target } from '../check/target.ts';
import { notStarted } from './kubectl.ts';

/**
 * - `plain`: the command finishes within seconds, and runs to completion even if the connection is lost.
 * - `tethered`: the command may run for a long time, and is stopped when the plugin exits.
 * - `terminal`: the command gets the user's terminal, including Ctrl-C.
 */
export type ExecMode = 'plain' | 'tethered' | 'terminal';

/** The exit code of a killed process, for example when its container stops. */
const KILLED = 137;

/**
 * Kubernetes keeps an exec'd process running after its client disconnects, so an interrupted `stage --wait` would still
 * change the stage later. Kubernetes does close the process's standard input. This wrapper script stops the command
 * when that happens.
 */
const TETHER = `
  const child = child_process.spawn('ringfence', process.argv.slice(1), { stdio: ['ignore', 1, 2] });
  child.on('exit', (code) => process.exit(code ?? ${KILLED}));
  process.stdin.on('end', () => child.kill()).resume();`;

const MODES = {
  plain: { flags: [], stdin: 'inherit', program: ['ringfence'] },
  tethered: { flags: ['--stdin'], stdin: 'pipe', program: ['node', '-e', TETHER, '--'] },
  terminal: { flags: ['--stdin', '--tty'], stdin: 'inherit', program: ['ringfence'] },
} as const satisfies Record<ExecMode, unknown>;

export function execArgs(pod: Pod, flags: readonly string[], command: readonly string[]): readonly string[] {
  return ['exec', ...flags, `--namespace=${pod.namespace}`, '--container=gateway', pod.name, '--', ...command];
}

/** Has no timeout. Resolves with the command's exit code, or with `lost` if the gateway or the connection failed. */
export function execRingfence(
  target: Target,
  pod: Pod,
  args: readonly string[],
  mode: ExecMode,
  variables: readonly string[] = [],
): Promise<number | 'lost'> {
  const { flags, stdin, program } = MODES[mode];
  // The remote command cannot see the user's terminal or NO_COLOR, so the plugin sets FORCE_COLOR for it. That variable
  // affects both stdout and stderr, so enable colour only if both streams support it.
  const hasColour = styleOf(process.stdout).hasColour && styleOf(process.stderr).hasColour;
  const command = ['env', `FORCE_COLOR=${Number(hasColour)}`, ...variables, ...program, ...args];
  const { child, stderr } = spawnKubectl(target, execArgs(pod, flags, command), { stdin, stdout: 'inherit' });
  stderr.show();
  return new Promise((resolve, reject) => {
    child.on('error', (error) => reject(notStarted(error)));
    child.on('close', (code, signal) => {
      // SIGPIPE only means that the reader closed the pipe early, as in `status | head`.
      if (code === 0 || signal === 'SIGPIPE') resolve(EXIT.ok);
      else resolve(stderr.hasRemoteExitCode() && code !== null && code !== KILLED ? code : 'lost');
    });
  });
}
