/** serf and dskit as containers. Each tries to join once, at its start, and leaves its ring some seconds after SIGTERM, as an ingester does. */
import { execFileSync } from 'node:child_process';
import { cpSync, realpathSync } from 'node:fs';
import { basename, join } from 'node:path';
import { buildDskitPod, buildKv } from '../../../interop/build.ts';
import type { Lab } from '../../../lab/lab.ts';
import { PATIENCE_MS } from '../../../lab/process.ts';
import type { RunningContainer } from '../container.ts';
import type { Image } from '../image.ts';

export const APP_IMAGE = 'apps';
export const APP_SECURITY_CONTEXT = {
  readOnlyRootFilesystem: true,
  allowPrivilegeEscalation: false,
  capabilities: { drop: ['ALL'] },
};

export interface ContainedApp {
  /** Shell commands. They start the member in the background and have it join `$seed`, unless that is empty. */
  readonly start: string;
  /** Repeated until SIGTERM. */
  readonly tick: string;
  readonly leave: string;
  /** The members that it has not given up, sorted. */
  members(container: RunningContainer): readonly string[];
  /** Whether a push/pull with `endpoint` succeeded. */
  join(container: RunningContainer, endpoint: string): Promise<boolean>;
}

const serf: ContainedApp = {
  start: `serf agent -node $NAME -bind $IP:$BIND -advertise $IP:$PORT -rpc-addr $SERF_RPC_ADDR \${seed:+-join $seed} &`,
  tick: ':',
  leave: 'serf leave',
  members(container) {
    const events = container
      .lines()
      .join('\n')
      .matchAll(/EventMember(Join|Leave|Failed): (\S+)/g);
    const last = new Map([...events].map(([, event, name = '']) => [name, event]));
    return [...last.keys()].filter((name) => last.get(name) === 'Join').sort();
  },
  join: async (container, endpoint) => (await container.spawn('serf', 'join', endpoint).exited()) === 0,
};

const COMMANDS = '/dev/shm/commands';

const dskit: ContainedApp = {
  // With `-join` it would try again.
  start: `mkfifo ${COMMANDS}
    kv -name $NAME -bind $IP -port $BIND -advertise $IP:$PORT <${COMMANDS} &
    exec 3>${COMMANDS}
    [ -z "$seed" ] || echo join $seed >&3`,
  tick: 'echo members >&3',
  leave: 'echo quit >&3',
  members(container) {
    const line = container.lines().findLast((one) => one.includes('"members":['));
    const { members = [] } = JSON.parse(line ?? '{}') as { members?: readonly { name: string }[] };
    return members.map(({ name }) => name).sort();
  },
  async join(container, endpoint) {
    const mark = container.mark();
    await container.spawn('sh', '-c', `echo join ${endpoint} >${COMMANDS}`).exited();
    return (await container.waitFor(/"command":"join"/, PATIENCE_MS, mark)).includes('"ok":true');
  },
};

export const CONTAINED_APPS = { serf, dskit } as const;

export const appContainerName = (port: number): string => `app-${port}`;

/** A member that joins the pods of the Service `service`, advertises `port` and binds `bind`. */
export function appContainer(app: ContainedApp, service: string, port: number, bind = port): object {
  const script = `trap 'ending=1' TERM
    getent hosts ${service} && seed=${service}:$PORT
    ${app.start}
    until [ -n "$ending" ]; do ${app.tick}; sleep 0.5; done
    sleep 2
    ${app.leave}
    wait $!`;
  const field = (name: string, fieldPath: string) => ({ name, valueFrom: { fieldRef: { fieldPath } } });
  const values = { PORT: `${port}`, BIND: `${bind}`, SERF_RPC_ADDR: `127.0.0.1:2${port}` };
  return {
    name: appContainerName(port),
    image: APP_IMAGE,
    args: [script],
    env: [
      field('NAME', 'metadata.name'),
      field('IP', 'status.podIP'),
      ...Object.entries(values).map(([name, value]) => ({ name, value })),
    ],
    ports: [{ containerPort: port }],
    securityContext: APP_SECURITY_CONTEXT,
  };
}

/** The apps and a shell, from the programs of this machine. */
export async function createAppImage(lab: Lab): Promise<Image> {
  const root = lab.directory(APP_IMAGE);
  const copy = (from: string, to: string) => cpSync(realpathSync(from), join(root, to));
  const paths = (command: string, args: readonly string[]) =>
    execFileSync(command, args, { encoding: 'utf8' }).match(/\/\S+/g) ?? [];
  for (const program of paths('which', ['serf', 'sh', 'sleep', 'mkfifo', 'getent'])) {
    copy(program, join('bin', basename(program)));
    for (const library of paths('ldd', [program])) copy(library, library);
  }
  copy(await buildKv(), 'bin/kv');
  copy(await buildDskitPod(), 'bin/dskit-pod');
  return { root, entrypoint: ['sh', '-c'], env: ['PATH=/bin'], workingDirectory: '/' };
}
