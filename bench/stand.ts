/**
 * Where a measure runs: a host for each proxy, with an app behind it, and one that sends, on a bridge. The fence, nginx and haproxy are all
 * transparent: the app sees the peer's own address. The C forwarder is not, and does as little as a proxy can.
 */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { copyDist } from '../test/lab/dist.ts';
import type { Fence } from '../test/lab/fence.ts';
import { type Gateway, type LabPod, startGateway } from '../test/lab/gateway.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { LABEL, LABEL_HEADER } from './payloads.ts';
import { CORES, native, type Program, pinToProxyCore, sleep, start } from './processes.ts';

export const PROXIES = ['fence', 'nginx', 'haproxy', 'c'] as const;
/** `gateway`: a fence that a gateway puts there from outside. `none`: the app alone. */
export type ProxyName = (typeof PROXIES)[number] | 'gateway' | 'none';

export const GOSSIP_PORT = 7946;
const APP_PORT = 7947;
/** The app's own user, whose traffic the fence's rules catch. */
export const APP_UID = 65_534;
const LISTEN_WAIT_MS = 10_000;
/** Addresses of the sending host, from SENDER on: so many ports for short connections, and so many members. */
export const SENDERS = 100;
export const SENDER = '10.77.0.101';

export interface Arm {
  readonly proxy: ProxyName;
  readonly host: Host;
  /** Where peers send to. */
  readonly listen: string;
  readonly pid: number;
  /** Whether it takes the label off. */
  readonly strips: boolean;
  readonly sink: Program;
  readonly fence?: Fence;
}

export function addSender(lab: Lab): Host {
  const host = lab.addHost('load', { ipv4: '10.77.0.250' });
  for (let i = 1; i < SENDERS + 1; i++) host.exec('ip', ['addr', 'add', `10.77.0.${100 + i}/24`, 'dev', 'eth0']);
  return host;
}

/** `sinkArgs`: what the app is told to expect, by whether the label is gone and where it listens; `labelAt`: where the label begins in a stream. */
export async function openArm(
  lab: Lab,
  proxy: ProxyName,
  protocol: 'udp' | 'tcp',
  { labelAt = 0, sinkArgs }: { labelAt?: number; sinkArgs(strips: boolean, at: string): readonly string[] },
): Promise<Arm> {
  const host = lab.addHost(`${proxy}-${protocol}`);
  // By the defaults the kernel runs out of ports for short connections from one address, which no proxy can help.
  host.exec('sysctl', ['-qw', 'net.ipv4.ip_local_port_range=1024 65535', 'net.ipv4.tcp_max_tw_buckets=8192']);
  const isFenced = proxy === 'fence' || proxy === 'gateway';
  const strips = isFenced || (proxy === 'c' && protocol === 'udp');
  const app = `${host.ipv4}:${isFenced || proxy === 'none' ? GOSSIP_PORT : APP_PORT}`;
  const sink = start(host, CORES.load, native(`${protocol}-sink`), sinkArgs(strips, app), APP_UID);
  await sink.line();
  const arm = { proxy, host, listen: `${host.ipv4}:${GOSSIP_PORT}`, strips, sink };
  if (proxy === 'none') return { ...arm, pid: sink.pid };
  if (proxy === 'gateway') {
    const gateway = await openGateway(lab, { cluster: LABEL, admit: ADMIT });
    await guard(gateway, [{ host, name: host.name, release: 'bench' }]);
    const { pid } = gateway.process();
    pinToProxyCore(pid);
    return { ...arm, pid };
  }
  if (proxy === 'fence') {
    const fence = await host.fence(fenceConfig(), { until: 'ready', env: IMAGE_ENV });
    const { pid } = fence.process();
    pinToProxyCore(pid);
    return { ...arm, pid, fence };
  }
  const [command, ...args] = commandOf(lab, proxy, { protocol, listen: arm.listen, app, labelAt });
  if (proxy !== 'c') answerThroughProxy(host);
  const { pid } = start(host, CORES.proxy, command, args);
  await untilListening(host, protocol);
  return { ...arm, pid };
}

export const ADMIT = { cidrs: ['10.0.0.0/8'] };

/** A gateway on a host of its own, by default at `accept`. */
export function openGateway(lab: Lab, settings: object): Promise<Gateway> {
  const dist = copyDist();
  process.once('exit', dist.remove);
  return startGateway(lab.addHost('node', { ipv4: '10.77.0.251' }), dist, { stage: 'accept', ...settings });
}

/** Resolves once all of `pods` have rules and sockets, with the time that this took, ms. */
export async function guard(gateway: Gateway, pods: readonly LabPod[]): Promise<number> {
  const fromMs = Date.now();
  await gateway.setPods(pods);
  for (const { name } of pods) await gateway.process().waitFor(new RegExp(`"guards default/${name},`));
  const last = gateway
    .process()
    .lines()
    .findLast((line) => line.includes('"guards '));
  return Date.parse((JSON.parse(last ?? '') as { time: string }).time) - fromMs;
}

/** As the image starts node (Dockerfile). */
export const IMAGE_ENV = { NODE_OPTIONS: '--max-semi-space-size=4' };

/** A fence as people run it: what is not named is the default, shield and inspection included. */
export function fenceConfig(): object {
  const fence = { name: 'bench', cluster: LABEL, stage: 'accept', transparent: {}, admit: ADMIT };
  return { log: { level: 'warn' }, fences: [fence] };
}

function commandOf(
  lab: Lab,
  proxy: 'nginx' | 'haproxy' | 'c',
  { protocol, listen, app, labelAt }: { protocol: 'udp' | 'tcp'; listen: string; app: string; labelAt: number },
): readonly [string, ...string[]] {
  if (proxy === 'c' && protocol === 'udp') {
    return [native('udp-forward'), '--listen', listen, '--app', app, '--label', LABEL];
  }
  if (proxy === 'c') {
    const label = ['--label', LABEL_HEADER.toString('hex'), '--offset', String(labelAt)];
    return [native('tcp-forward'), '--at', listen, '--app', app, ...label];
  }
  const dir = lab.directory(`${proxy}-${protocol}`);
  mkdirSync(dir, { recursive: true });
  const file = join(dir, 'config');
  writeFileSync(file, proxy === 'nginx' ? nginxConfig(protocol, listen, app) : haproxyConfig(listen, app));
  return proxy === 'nginx' ? ['nginx', '-p', dir, '-c', file] : ['haproxy', '-f', file];
}

/** One worker as root, which `transparent` needs; a session for each peer that stays, all that waits taken at once. */
function nginxConfig(protocol: 'udp' | 'tcp', listen: string, app: string): string {
  const places = ['/usr/lib/nginx/modules', '/usr/lib64/nginx/modules', '/usr/share/nginx/modules'];
  const module = places.map((place) => `${place}/ngx_stream_module.so`).find((path) => existsSync(path));
  if (module === undefined) throw new Error('nginx has no stream module here (Debian: libnginx-mod-stream)');
  const own = protocol === 'udp' ? 'udp rcvbuf=4m' : 'backlog=4096';
  return `load_module ${module};
user root;
daemon off;
worker_processes 1;
pid nginx.pid;
error_log stderr crit;
events { worker_connections 4096; multi_accept on; }
stream {
  server {
    listen ${listen} ${own};
    proxy_pass ${app};
    proxy_bind $remote_addr transparent;
    proxy_timeout 60s;
    ${protocol === 'tcp' ? 'proxy_half_close on; proxy_buffer_size 64k;' : ''}
  }
}
`;
}

function haproxyConfig(listen: string, app: string): string {
  return `global
  nbthread 1
  maxconn 4096
defaults
  mode tcp
  option splice-auto
  timeout connect 5s
  timeout client 30s
  timeout server 30s
listen gossip
  bind ${listen} backlog 4096
  server app ${app} source 0.0.0.0 usesrc clientip
`;
}

/** The app answers to the peer's address: its answers are marked, and a route brings what is marked back to the proxy. */
function answerThroughProxy(host: Host): void {
  host.exec('ip', ['rule', 'add', 'fwmark', '1', 'lookup', '100']);
  host.exec('ip', ['route', 'add', 'local', '0.0.0.0/0', 'dev', 'lo', 'table', '100']);
  for (const name of ['all', 'lo', 'eth0']) {
    host.exec('sysctl', ['-qw', `net.ipv4.conf.${name}.rp_filter=0`]);
  }
  const rules = `table ip answers {
  chain output {
    type route hook output priority mangle;
    ip saddr ${host.ipv4} udp sport ${APP_PORT} meta mark set 1
    ip saddr ${host.ipv4} tcp sport ${APP_PORT} meta mark set 1
  }
}`;
  host.exec('nft', [rules]);
}

async function untilListening(host: Host, protocol: 'udp' | 'tcp'): Promise<void> {
  const deadlineMs = performance.now() + LISTEN_WAIT_MS;
  const port = `:${GOSSIP_PORT.toString(16).toUpperCase()} `;
  while (!host.exec('cat', [`/proc/net/${protocol}`]).includes(port)) {
    if (performance.now() > deadlineMs) throw new Error(`nothing listens in ${host.name}`);
    await sleep(50);
  }
}
