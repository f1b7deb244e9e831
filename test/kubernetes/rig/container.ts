/** Runs a container of a pod as a kubelet and containerd would: with exactly the user, rights, mounts and root that the pod's specification says. */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { arch } from 'node:os';
import { join } from 'node:path';
import type { Host } from '../../lab/lab.ts';
import { type LabProcess, startProcess } from '../../lab/process.ts';
import { moduleFolder } from './go-program.ts';
import type { Image } from './image.ts';

/** The parts of a pod's specification that are carried out here. */
export interface PodSpec {
  readonly initContainers: readonly [Container];
  readonly containers: readonly [Container];
}

export interface Container {
  readonly name: string;
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  readonly env?: readonly { readonly name: string; readonly value?: string }[];
  readonly securityContext: {
    readonly runAsUser: number;
    readonly runAsGroup?: number;
    readonly readOnlyRootFilesystem?: boolean;
    readonly allowPrivilegeEscalation?: boolean;
    readonly capabilities: { readonly drop: readonly string[]; readonly add?: readonly string[] };
  };
  readonly volumeMounts?: readonly {
    readonly name: string;
    readonly mountPath: string;
    readonly readOnly?: boolean;
    readonly mountPropagation?: string;
  }[];
}

export interface Place {
  /** The network namespace of the pod; without one it uses the machine's. */
  readonly host?: Host;
  /** For files of the runtime; of this container alone. */
  readonly directory: string;
  /** What stands for each of the pod's volumes. */
  readonly volumes: Readonly<Record<string, string>>;
  /** Further groups of its processes, such as the pod's `fsGroup`. */
  readonly groups?: readonly number[];
  readonly memoryLimitBytes?: number | undefined;
  /** Shell commands that mount something on the node first. That is gone with the container. */
  readonly prepare?: string;
}

/** The default profile of Docker, from which containerd has made its own: it allows setns to whoever has SYS_ADMIN. */
const SECCOMP_MODULE = 'github.com/moby/profiles/seccomp@v0.3.0';

interface SeccompRule {
  readonly names: readonly string[];
  readonly action: string;
  readonly includes?: { readonly caps?: readonly string[]; readonly arches?: readonly string[] };
  readonly excludes?: { readonly caps?: readonly string[]; readonly arches?: readonly string[] };
}

const TMPFS = ['nosuid', 'noexec', 'nodev', 'mode=1777', 'size=65536k'];
const SYSTEM_MOUNTS = [
  { destination: '/proc', type: 'proc', source: 'proc', options: ['nosuid', 'noexec', 'nodev'] },
  {
    destination: '/dev',
    type: 'tmpfs',
    source: 'tmpfs',
    options: ['nosuid', 'strictatime', 'mode=755', 'size=65536k'],
  },
  { destination: '/dev/shm', type: 'tmpfs', source: 'shm', options: TMPFS },
  { destination: '/sys', type: 'sysfs', source: 'sysfs', options: ['nosuid', 'noexec', 'nodev', 'ro'] },
];

export interface RunningContainer extends LabProcess {
  /** When the runtime was asked for it, ms since the epoch. */
  readonly launchedMs: number;
  /** As `kubectl exec` runs a command in it; throws with its output when it fails. */
  exec(...command: readonly string[]): string;
  /** The same, without holding up the test. */
  spawn(...command: readonly string[]): LabProcess;
  /** Whether its first process exists yet. */
  hasStarted(): boolean;
  /** The path of the symbolic link to the network namespace of its first process. */
  initNetworkLink(): string;
  /** Signals its first process, unless that has ended. */
  signal(name: 'TERM' | 'KILL'): Promise<void>;
}

/** Starts `container`; the process is the runtime's, which ends with the container. */
export function startContainer(image: Image, container: Container, place: Place): RunningContainer {
  const { securityContext, env = [], command = image.entrypoint, args = [], volumeMounts = [] } = container;
  const { runAsUser: uid, runAsGroup: gid = uid, capabilities, allowPrivilegeEscalation = true } = securityContext;
  if (!capabilities.drop.includes('ALL')) throw new Error(`${container.name} keeps the default capabilities`);
  const rights = (capabilities.add ?? []).map((name) => `CAP_${name}`);
  const config = {
    ociVersion: '1.0.2',
    process: {
      user: { uid, gid, additionalGids: place.groups },
      args: [...command, ...args],
      env: [...image.env, ...env.map(({ name, value }) => `${name}=${value}`)],
      cwd: image.workingDirectory,
      // As Kubernetes gives them: none is inherited, so that only root has them after exec, or who gets them from a file.
      capabilities: { bounding: rights, effective: rights, permitted: rights, inheritable: [], ambient: [] },
      noNewPrivileges: !allowPrivilegeEscalation,
    },
    root: { path: image.root, readonly: securityContext.readOnlyRootFilesystem === true },
    mounts: [
      ...SYSTEM_MOUNTS,
      ...volumeMounts.map(({ name, mountPath, readOnly, mountPropagation }) => ({
        destination: mountPath,
        type: 'bind',
        source: place.volumes[name],
        options: [
          'rbind',
          readOnly === true ? 'ro' : 'rw',
          mountPropagation === 'HostToContainer' ? 'rslave' : 'rprivate',
        ],
      })),
    ],
    linux: {
      namespaces: [
        ...['pid', 'ipc', 'uts', 'mount'].map((type) => ({ type })),
        ...(place.host === undefined ? [] : [{ type: 'network', path: `/run/netns/${place.host.namespace}` }]),
      ],
      resources: { memory: { limit: place.memoryLimitBytes } },
      seccomp: seccompFor(rights),
      maskedPaths: ['/proc/kcore', '/proc/keys', '/proc/timer_list', '/sys/firmware'],
      readonlyPaths: ['/proc/bus', '/proc/fs', '/proc/irq', '/proc/sys', '/proc/sysrq-trigger'],
    },
  };
  mkdirSync(place.directory, { recursive: true });
  writeFileSync(join(place.directory, 'config.json'), JSON.stringify(config));
  const id = `ringfence-${process.pid}-${container.name}-${runs++}`;
  const runc = ['runc', '--root', join(place.directory, 'state')];
  const pidFile = join(place.directory, `${id}.pid`);
  const run = `exec ${runc.join(' ')} run --pid-file ${pidFile} --bundle ${place.directory} ${id}`;
  // All of it ends with this process: the runtime is the first one of its process namespace.
  const apart = ['unshare', '--mount', '--propagation', 'slave', '--pid', '--fork', '--kill-child', '--mount-proc'];
  const script = ['sh', '-ec', `${place.prepare ?? ''}\n${run}`];
  const running = startProcess('setpriv', ['--pdeathsig', 'KILL', ...apart, ...script], process.env);
  const own = `/proc/${running.pid}/ns`;
  const there = [`--mount=${own}/mnt`, `--pid=${own}/pid_for_children`];
  const call = (...args: readonly string[]) => startProcess('nsenter', [...there, ...runc, ...args], process.env);
  return {
    ...running,
    launchedMs: Date.now(),
    spawn: (...command) => call('exec', id, ...command),
    hasStarted: () => existsSync(pidFile),
    initNetworkLink: () => `/proc/${running.pid}/root/proc/${readFileSync(pidFile, 'utf8')}/ns/net`,
    async signal(name) {
      if (running.running()) await call('kill', id, name).exited();
    },
    exec: (...command) => execFileSync('nsenter', [...there, ...runc, 'exec', id, ...command], { encoding: 'utf8' }),
  };
}

let runs = 0;

function seccompFor(rights: readonly string[]): object {
  const profile = JSON.parse(readFileSync(join(moduleFolder(SECCOMP_MODULE), 'default.json'), 'utf8')) as {
    defaultAction: string;
    defaultErrnoRet: number;
    syscalls: readonly SeccompRule[];
  };
  const machine = arch() === 'x64' ? 'amd64' : arch();
  const has = ({ caps, arches }: NonNullable<SeccompRule['includes']>) =>
    (caps === undefined || caps.every((name) => rights.includes(name))) && (arches?.includes(machine) ?? true);
  const isExcluded = ({ caps = [], arches = [] }: NonNullable<SeccompRule['excludes']>) =>
    caps.some((name) => rights.includes(name)) || arches.includes(machine);
  return {
    defaultAction: profile.defaultAction,
    defaultErrnoRet: profile.defaultErrnoRet,
    syscalls: profile.syscalls.flatMap(({ includes = {}, excludes = {}, ...rule }) =>
      has(includes) && !isExcluded(excludes) ? [rule] : [],
    ),
  };
}
