/** `check`: runs the `ringfence check` of this package on the user's machine. It needs no gateway. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { EXIT } from '../../base/process/exit.ts';
import { kubectlFlags, type Target } from '../check/target.ts';

/** The build puts `ringfence.js` in the same directory as the plugin's launcher. */
const RINGFENCE = fileURLToPath(new URL('ringfence.js', import.meta.url));

export async function checkWithPlugin(
  target: Target,
  namespaces: readonly string[],
  args: readonly string[],
): Promise<number> {
  const flags = [...kubectlFlags(target), ...namespaces.map((namespace) => `--namespace=${namespace}`)];
  const child = spawn(process.execPath, [RINGFENCE, 'check', ...flags, ...args], { stdio: 'inherit' });
  process.once('exit', () => child.kill());
  const [code] = (await once(child, 'exit')) as [number | null];
  return code ?? EXIT.failure;
}
