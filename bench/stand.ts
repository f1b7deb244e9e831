/**
 * Where a measure runs: a host for each proxy, with an app behind it, and one that sends, on a bridge. The fence, nginx and haproxy are all
 * transparent: the app sees the peer's own address. The C forwarder is not, and does as little as a proxy can.
 */

import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Status } from '../src/control/api/status.ts';
import { SYS_SECCOMP } from '../test/confinement/refusing-kernel.ts';
import type { Dist } from '../test/lab/dist.ts';
import { type LabDns, startDns } from '../test/lab/dns.ts';
import { startFence } from '../test/lab/fence.ts';
import { type Gateway, type LabPod, startGateway } from '../test/lab/gateway.ts';
import { createLab, type Host, type Lab } from '../test/lab/lab.ts';
import { ipBatch } from '../test/lab/netns.ts';
import { copyOf } from './builds.ts';
import { LABEL, LABEL_HEADER } from './payloads.ts';
import { CORES, native, type Program, pin, sleep, start } from './processes.ts';

/** `released`: a sidecar of the last release. `gateway`: a gateway's fence. `unconfined`: the same without its seccomp filter. */
type FenceName = 'fence' | 'released' | 'gateway' | 'unconfined';
/** `none`: the app alone. */
export type ProxyName = FenceName | OtherProxy | 'none';

export const GOSSIP_PORT = 7946;
/** A proxy that is no fence needs another port than its app. */
export const OTHER_PORT = 7947;
/** The app's own user, whose traffic the fence's rules catch. */
export const APP_UID = 65_534;
const LISTEN_WAIT_MS = 10_000;
/** Addresses of the sending host, from SENDER on: each has its own ports for short connections. */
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
}

let labs = 0;

/** Does `work` in a lab of its own, so that no measure meets what another one has left. */
export async function inLab<T>(work: (lab: Lab) => Promise<T>): Promise<T> {
  const lab = createLab({ name: `bench${labs++}` });
  try {
    return await work(lab);
  } finally {
    await lab.close();
  }
}

export function addSender(lab: Lab): Host {
  const host = lab.addHost('load', { ipv4: '10.77.0.250' });
  addAddresses(host, 101, SENDERS);
  return host;
}

/** Gives `host` so many further addresses, from 10.77.0.`first` on. */
function addAddresses(host: Host, first: number, count: number): void {
  const addresses = Array.from({ length: count }, (_, i) => `10.77.0.${first + i}`);
  ipBatch(
    host.namespace,
    addresses.map((address) => `addr add ${address}/24 dev eth0`),
  );
}

/** Lets a host make thousands of short connections a second. With the kernel's defaults it runs out of ports, which no proxy can help. */
export function widenPorts(host: Host): void {
  host.exec('sysctl', ['-qw', 'net.ipv4.ip_local_port_range=1024 65535', 'net.ipv4.tcp_max_tw_buckets=8192']);
}

/**
 * For a host with a fence's rules, which use connection tracking. By default the kernel keeps both sides of a proxied connection in its table for two minutes
 * after their end. A benchmark fills the table in that time, and then the kernel drops every SYN.
 */
export function forgetEndedConnections(host: Host): void {
  host.exec('sysctl', ['-qw', 'net.netfilter.nf_conntrack_tcp_timeout_time_wait=1']);
}

/** `sinkArgs`: what the app is told to expect, by whether the label is gone and where it listens; `labelAt`: where the label begins in a stream. */
export async function openArm(
  lab: Lab,
  proxy: ProxyName,
  protocol: 'udp' | 'tcp',
  { labelAt = 0, sinkArgs }: { labelAt?: number; sinkArgs(strips: boolean, at: string): readonly string[] },
): Promise<Arm> {
  const host = lab.addHost(`${proxy}-${protocol}`);
  widenPorts(host);
  const isFenced = proxy === 'fence' || proxy === 'released' || proxy === 'gateway' || proxy === 'unconfined';
  const strips = isFenced || (proxy === 'c' && protocol === 'udp');
  const app = `${host.ipv4}:${isFenced || proxy === 'none' ? GOSSIP_PORT : OTHER_PORT}`;
  const sink = start(host, CORES.load, native(`${protocol}-sink`), sinkArgs(strips, app), APP_UID);
  await sink.line();
  const arm = { proxy, host, listen: `${host.ipv4}:${GOSSIP_PORT}`, strips, sink };
  if (proxy === 'none') return { ...arm, pid: sink.pid };
  if (isFenced) {
    const pid = await startFenceOf(lab, host, proxy);
    forgetEndedConnections(host);
    pin(pid, CORES.proxy);
    return { ...arm, pid };
  }
  return { ...arm, pid: await startOtherProxy(lab, host, proxy, { protocol, listen: arm.listen, app, labelAt }) };
}

type OtherProxy = 'nginx' | 'haproxy' | 'c';

interface Route {
  readonly protocol: 'udp' | 'tcp';
  readonly listen: string;
  readonly app: string;
  readonly labelAt?: number;
}

/** Starts it on the proxy's core, and returns the process id. */
export async function startOtherProxy(lab: Lab, host: Host, proxy: OtherProxy, route: Route): Promise<number> {
  const [command, ...args] = commandOf(lab, proxy, route);
  if (proxy !== 'c') answerThroughProxy(host, portOf(route.app));
  const { pid } = start(host, CORES.proxy, command, args);
  await untilListening(host, route);
  return pid;
}

const portOf = (endpoint: string): number => Number(endpoint.split(':')[1]);

export async function openDns(lab: Lab): Promise<LabDns> {
  const dns = await startDns(lab);
  process.once('exit', dns.close);
  return dns;
}

const ADMIT = { cidrs: ['10.0.0.0/8'] };

/** Puts a sidecar or a gateway's fence in front of the app on `host`, and returns the process id. */
async function startFenceOf(lab: Lab, host: Host, proxy: FenceName): Promise<number> {
  if (proxy === 'fence' || proxy === 'released') {
    const dist = copyOf(proxy === 'fence' ? 'current' : 'released');
    return (await startFence(host, dist, fenceConfig(), { until: 'ready' })).process().pid;
  }
  const isConfined = proxy === 'gateway';
  const dist = isConfined ? copyOf('current') : withoutFilter(copyOf('current'));
  const gateway = await openGateway(lab, dist, { cluster: LABEL, admit: ADMIT }, `node-of-${proxy}`);
  await guard(gateway, [{ host, name: host.name, release: 'bench' }]);
  const status = (await gateway.get('/api/v1/status')) as Status;
  if (status.gateway?.isConfined !== isConfined) throw new Error(`${proxy}: isConfined is not ${isConfined}`);
  return gateway.process().pid;
}

/** A gateway at `accept`, on a new host with the name `node`. */
export function openGateway(lab: Lab, dist: Dist, settings: object, node = 'node'): Promise<Gateway> {
  return startGateway(lab.addHost(node), dist, { stage: 'accept', ...settings });
}

/** The seccomp call fails before it reaches the kernel. A filter that denied the call would have a cost of its own. */
function withoutFilter(dist: Dist): Dist {
  const entry = join(dist.entry, '..', 'without-filter.cjs');
  writeFileSync(
    entry,
    `const koffi = require('koffi');
    const { load } = koffi;
    koffi.load = (...path) => {
      const library = load(...path);
      const func = (...signature) => {
        const call = library.func(...signature);
        const isSyscall = /\\bsyscall\\b/.test(signature[0]);
        return isSyscall ? (number, ...args) => call(number === ${SYS_SECCOMP} ? -1 : number, ...args) : call;
      };
      return { func };
    };
    require(${JSON.stringify(dist.entry)});`,
  );
  return { ...dist, entry };
}

/** Tells the gateway of `pods`. Resolves once those on its `node` have rules and sockets, with the time that this took, ms. */
export async function guard(gateway: Gateway, pods: readonly LabPod[], node?: string): Promise<number> {
  const fromMs = Date.now();
  await gateway.setPods(pods);
  for (const pod of pods) {
    if (pod.node === node) await gateway.process().waitFor(new RegExp(`"guards default/${pod.name},`));
  }
  const last = gateway
    .process()
    .lines()
    .findLast((line) => line.includes('"guards '));
  return Date.parse((JSON.parse(last ?? '') as { time: string }).time) - fromMs;
}

/** A fence as people run it: what is not named is the default, shield and inspection included. */
export function fenceConfig(settings: object = {}): object {
  const fence = { name: 'bench', cluster: LABEL, stage: 'accept', transparent: {}, admit: ADMIT, ...settings };
  return { log: { level: 'warn' }, fences: [fence] };
}

function commandOf(
  lab: Lab,
  proxy: OtherProxy,
  { protocol, listen, app, labelAt = 0 }: Route,
): readonly [string, ...string[]] {
  if (proxy === 'c' && protocol === 'udp') {
    return [native('udp-forward'), '--listen', listen, '--app', app, '--label', LABEL];
  }
  if (proxy === 'c') {
    const label = ['--label', LABEL_HEADER.toString('hex'), '--offset', String(labelAt)];
    return [native('tcp-forward'), '--at', listen, '--app', app, ...label];
  }
  const dir = lab.directory(`${proxy}-${protocol}-${listen}`.replace(':', '-'));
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
function answerThroughProxy(host: Host, appPort: number): void {
  host.exec('ip', ['rule', 'add', 'fwmark', '1', 'lookup', '100']);
  host.exec('ip', ['route', 'add', 'local', '0.0.0.0/0', 'dev', 'lo', 'table', '100']);
  for (const name of ['all', 'lo', 'eth0']) {
    host.exec('sysctl', ['-qw', `net.ipv4.conf.${name}.rp_filter=0`]);
  }
  const rules = `table ip answers {
  chain output {
    type route hook output priority mangle;
    ip saddr ${host.ipv4} udp sport ${appPort} meta mark set 1
    ip saddr ${host.ipv4} tcp sport ${appPort} meta mark set 1
  }
}`;
  host.exec('nft', [rules]);
}

async function untilListening(host: Host, { protocol, listen }: Route): Promise<void> {
  const deadlineMs = performance.now() + LISTEN_WAIT_MS;
  const port = `:${portOf(listen).toString(16).toUpperCase()} `;
  while (!host.exec('cat', [`/proc/net/${protocol}`]).includes(port)) {
    if (performance.now() > deadlineMs) throw new Error(`nothing listens in ${host.name}`);
    await sleep(50);
  }
}
