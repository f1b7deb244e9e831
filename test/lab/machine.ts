/** A host of the lab that boots real systemd, in mount, process and cgroup namespaces of its own. It sees the real machine's disk read-only. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { eventually } from '../interop/peers.ts';
import type { Host } from './lab.ts';
import { run } from './netns.ts';
import { PATIENCE_MS } from './process.ts';

const INIT = join(import.meta.dirname, 'machine-init.sh');
const ENVIRONMENT = ['PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', 'HOME=/tmp'];

export interface Machine {
  readonly host: Host;
  /** Runs a script as root, to its first failing command. */
  attempt(script: string, timeoutMs?: number): Promise<{ readonly ok: boolean; readonly output: string }>;
  /** The same; it rejects with the output when the script fails. */
  sh(script: string, timeoutMs?: number): Promise<string>;
  /** Ends all its processes at once, and takes the host off the network. The disk stays. */
  cutPower(): Promise<void>;
}

/** Where a file of the machine lies on its disk, with its folder made. Write there only before a boot, and only below /etc, /opt, /usr/local and /var. */
export function onDisk(disk: string, path: string): string {
  const file = join(disk, 'files', path);
  mkdirSync(dirname(file), { recursive: true });
  return file;
}

/** Resolves when systemd has started the enabled units. `disk` is a directory of the lab. */
export async function bootMachine(host: Host, disk: string): Promise<Machine> {
  const [, hierarchy] = /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/mounts', 'utf8')) ?? [];
  if (hierarchy === undefined) throw new Error('systemd needs the hierarchy of cgroup v2, and none is mounted');
  const cgroup = join(hierarchy, host.namespace);
  mkdirSync(cgroup);
  const namespaces = ['--mount', '--pid', '--uts', '--ipc', '--cgroup'];
  const boot = `kill -STOP $$; exec unshare ${namespaces.join(' ')} --fork --kill-child "$0" "$1"`;
  const parent = host.spawn('sh', ['-c', boot, INIT, disk]);
  const attempt = (script: string, timeoutMs?: number) => {
    const [init = ''] = readFileSync(`/proc/${parent.pid}/task/${parent.pid}/children`, 'utf8').split(' ');
    const shell = ['env', '-i', ...ENVIRONMENT, 'bash', '-ec', script];
    return host.run('nsenter', ['--target', init, ...namespaces, ...shell], timeoutMs);
  };
  const cutPower = async () => {
    await host.remove();
    await until(`${cgroup} is empty`, () => readFileSync(`${cgroup}/cgroup.events`, 'utf8').includes('populated 0'));
    run('find', [cgroup, '-depth', '-type', 'd', '-exec', 'rmdir', '{}', '+']);
  };
  try {
    // The host's /sys has no cgroups, so the process waits until it has been moved from here.
    await until('the machine waits', () => /^State:\tT/m.test(readFileSync(`/proc/${parent.pid}/status`, 'utf8')));
    writeFileSync(`${cgroup}/cgroup.procs`, `${parent.pid}`);
    process.kill(parent.pid, 'SIGCONT');
    // Until process 1 is systemd, a command would see the real machine.
    await until('systemd has started', async () => {
      const { output } = await attempt('[ "$(cat /proc/1/comm)" = systemd ]; systemctl is-system-running --wait');
      return /^(running|degraded)$/.test(output);
    });
  } catch (error) {
    await cutPower();
    throw new Error(`${host.name} did not boot: ${parent.lines().join('\n')}`, { cause: error });
  }
  return {
    host,
    attempt,
    cutPower,
    async sh(script, timeoutMs) {
      const { ok, output } = await attempt(script, timeoutMs);
      if (!ok) throw new Error(`on ${host.name}, this failed:\n${script}\n${output}`);
      return output;
    },
  };
}

const until = (what: string, holds: () => boolean | Promise<boolean>): Promise<void> =>
  eventually(what, PATIENCE_MS, async () => ((await holds()) ? undefined : 'it is not so'));
