/** Plays the services of examples/compose with runc. It publishes no ports and restarts nothing: the test says what starts when. */
import { execFileSync } from 'node:child_process';
import { chownSync, cpSync, existsSync, readFileSync, realpathSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { z } from 'zod';
import type { Lab } from '../../../lab/lab.ts';
import { type RunningContainer, startContainer } from '../container.ts';
import type { Image } from '../image.ts';

export const EXAMPLE = 'examples/compose';
const NOBODY = 65_534;
const TOKEN = '0123456789abcdef0123456789abcdef';

const words = z.array(z.string());
/** It is strict, so that the example cannot gain a key that is silently not played. */
const SERVICE = z.strictObject({
  image: z.string(),
  user: z.string().regex(/^\d+:\d+$/),
  read_only: z.boolean(),
  cap_drop: words,
  cap_add: words.default([]),
  entrypoint: words.optional(),
  command: words.default([]),
  environment: z.record(z.string(), z.string()).default({}),
  volumes: words,
  network_mode: z.string().startsWith('service:').optional(),
  networks: z.object({ default: z.object({ ipv4_address: z.string() }) }).optional(),
  // Without this policy a service would not come back after a boot.
  restart: z.literal('unless-stopped'),
  // Only an engine carries out the remaining keys.
  depends_on: words.optional(),
  ports: words.optional(),
  pull_policy: z.string().optional(),
  healthcheck: z.object({}).optional(),
});

export interface Project {
  /** Makes new network namespaces, as a host has them after a boot. The volumes stay. */
  boot(): void;
  start(service: string, ...moreArguments: readonly string[]): RunningContainer;
  container(service: string): RunningContainer;
  stop(service: string, signal: 'TERM' | 'KILL'): Promise<void>;
  cutPower(): Promise<void>;
  /** The last lines of every service. */
  logs(): string;
}

/** `files` replaces files of the example, by the path that the Compose file gives them. */
export function openProject(lab: Lab, ringfence: Image, files: Readonly<Record<string, string>>): Project {
  const text = readFileSync(join(EXAMPLE, 'compose.yaml'), 'utf8');
  const filled = text.replace(/\$\$|\$\{RINGFENCE_TOKEN:\?.*?\}/g, (found) => (found === '$$' ? '$' : TOKEN));
  const services = z.record(z.string(), SERVICE).parse(parse(filled, { merge: true }).services);
  const owners = Object.entries(services).flatMap(([name, { networks }]) =>
    networks === undefined ? [] : [{ name, ipv4: networks.default.ipv4_address }],
  );
  const images = { ringfence, 'prom/alertmanager:v0.25.0': createAlertmanagerImage(lab) };
  const containers: Record<string, RunningContainer> = {};
  const stop: Project['stop'] = async (name, signal) => {
    await named(containers, name).signal(signal);
    await named(containers, name).exited();
  };
  return {
    boot() {
      for (const { name, ipv4 } of owners) {
        const host = lab.addHost(name, { ipv4, ipv6: false });
        // Docker puts such rules for its name server into each namespace. They must not be taken for a mesh.
        for (const protocol of ['tcp', 'udp']) {
          const rule = `-t nat -A OUTPUT -d 127.0.0.11 -p ${protocol} --dport 53 -j DNAT --to 127.0.0.11:40053`;
          host.exec('iptables-legacy', rule.split(' '));
        }
      }
    },
    start(name, ...moreArguments) {
      const written = named(services, name);
      const service = { ...written, command: [...written.command, ...moreArguments] };
      containers[name] = startService(lab, name, service, named(images, service.image), files);
      return containers[name];
    },
    container: (name) => named(containers, name),
    stop,
    async cutPower() {
      await Promise.all(Object.keys(containers).map((name) => stop(name, 'KILL')));
      for (const { name } of owners) await lab.host(name).remove();
    },
    logs: () =>
      Object.entries(containers)
        .map(([name, container]) => [name, ...container.lines().slice(-15)].join('\n  '))
        .join('\n'),
  };
}

function named<Value>(all: Readonly<Record<string, Value>>, name: string): Value {
  const value = all[name];
  if (value === undefined) throw new Error(`the project has no ${name}`);
  return value;
}

function startService(
  lab: Lab,
  name: string,
  service: z.infer<typeof SERVICE>,
  image: Image,
  files: Readonly<Record<string, string>>,
): RunningContainer {
  const [runAsUser = 0, runAsGroup = 0] = service.user.split(':').map(Number);
  const volumes: Record<string, string> = {};
  const volumeMounts = service.volumes.map((volume) => {
    const [source = '', mountPath = '', mode] = volume.split(':');
    volumes[source] = source.startsWith('./')
      ? lab.file(`${name}-${source.slice(2)}`, files[source] ?? readFileSync(join(EXAMPLE, source), 'utf8'))
      : openVolume(lab, source, join(image.root, mountPath));
    return { name: source, mountPath, readOnly: mode === 'ro' };
  });
  const capabilities = { drop: service.cap_drop, add: service.cap_add };
  const container = {
    name,
    command: service.entrypoint ?? image.entrypoint,
    args: service.command,
    env: Object.entries(service.environment).map(([name, value]) => ({ name, value })),
    securityContext: { runAsUser, runAsGroup, readOnlyRootFilesystem: service.read_only, capabilities },
    volumeMounts,
  };
  const host = lab.host(service.network_mode?.replace('service:', '') ?? name);
  return startContainer(image, container, { host, directory: lab.directory(`containers/${name}`), volumes });
}

/** A new volume gets the owner of the image's folder that it covers, or else root. */
function openVolume(lab: Lab, name: string, covered: string): string {
  const path = join(lab.directory('volumes'), name);
  if (existsSync(path)) return path;
  const { uid = 0, gid = 0 } = statSync(covered, { throwIfNoEntry: false }) ?? {};
  chownSync(lab.directory(`volumes/${name}`), uid, gid);
  return path;
}

/** Debian's Alertmanager and BusyBox, with the paths of the public image. */
function createAlertmanagerImage(lab: Lab): Image {
  const root = lab.directory('image');
  const copy = (from: string, to = from) => cpSync(realpathSync(from), join(root, to), { recursive: true });
  const paths = (command: string) => execFileSync('sh', ['-c', command], { encoding: 'utf8' }).match(/\/\S+/g) ?? [];
  for (const name of ['prometheus-alertmanager', 'amtool', 'busybox']) {
    const [program = ''] = paths(`command -v ${name}`);
    copy(program, `bin/${name.replace('prometheus-', '')}`);
    // ldd fails for a static BusyBox.
    for (const library of paths(`ldd ${program} || true`)) copy(library);
  }
  for (const name of ['sh', 'sleep', 'wget']) symlinkSync('busybox', join(root, 'bin', name));
  copy('/usr/share/prometheus/alertmanager');
  chownSync(lab.directory('image/alertmanager'), NOBODY, NOBODY);
  return { root, entrypoint: ['/bin/alertmanager'], env: ['PATH=/bin'], workingDirectory: '/alertmanager' };
}
