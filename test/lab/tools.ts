/** What a test of the lab needs of the machine, and what becomes of the test when that is missing. */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join } from 'node:path';

const works = (command: string, args: readonly string[], timeoutMs = 20_000): boolean =>
  spawnSync(command, args, { stdio: 'ignore', timeout: timeoutMs }).status === 0;

/** The program that runs a real Kubernetes API server. */
const API_SERVER = join(import.meta.dirname, '..', 'kubernetes', 'rig');
const DOWNLOAD_TIMEOUT_MS = 600_000;

interface Check {
  /** What needs it, for whoever reads why it was left out. */
  readonly for: string;
  works(): boolean;
}

/** The loader expands $LIB. The `faketime` command is not used, because it fails where an earlier process with its id left a semaphore behind. */
export const FAKETIME_LIBRARY = '/usr/$LIB/faketime/libfaketimeMT.so.1';

const LAB = 'kernel rules, and rings of real members';

export const TOOLS = {
  root: {
    for: LAB,
    works: () => process.getuid?.() === 0 && works('unshare', ['--net', '--mount', 'true']),
  },
  ip: { for: LAB, works: () => works('ip', ['-V']) },
  nft: { for: LAB, works: () => works('unshare', ['--net', 'nft', 'add table inet probe']) },
  curl: { for: LAB, works: () => works('curl', ['--version']) },
  setpriv: { for: LAB, works: () => works('setpriv', ['--version']) },
  koffi: { for: LAB, works: hasKoffi },
  go: { for: 'members of memberlist and dskit', works: () => works('go', ['version']) },
  'k8s.io modules': {
    for: 'a real Kubernetes API server',
    works: () => works('go', ['-C', API_SERVER, 'list', '-deps', '.'], DOWNLOAD_TIMEOUT_MS),
  },
  kubectl: { for: 'the plugin', works: () => works('kubectl', ['version', '--client']) },
  serf: { for: 'serf agents', works: () => works('serf', ['version']) },
  'prometheus-alertmanager': { for: 'Alertmanagers', works: () => works('prometheus-alertmanager', ['--version']) },
  consul: { for: 'Consul agents', works: () => works('consul', ['version']) },
  prometheus: { for: 'the queries of the dashboard', works: () => works('prometheus', ['--version']) },
  promtool: { for: 'the alerts', works: () => works('promtool', ['--version']) },
  tcpdump: { for: 'captures of live rings', works: () => works('tcpdump', ['--version']) },
  gcc: { for: 'floods', works: () => works('gcc', ['--version']) },
  'x86_64-linux-gnu-gcc': { for: "the kernel's headers for x64", works: () => hasHeaders('x86_64-linux-gnu-gcc') },
  'aarch64-linux-gnu-gcc': { for: "the kernel's headers for arm64", works: () => hasHeaders('aarch64-linux-gnu-gcc') },
  'qemu-system-aarch64': { for: 'an arm64 machine', works: () => works('qemu-system-aarch64', ['--version']) },
  'qemu-system-x86_64': { for: 'other kernels', works: () => works('qemu-system-x86_64', ['--version']) },
  mmdebstrap: { for: 'emulated machines', works: () => works('mmdebstrap', ['--version']) },
  faketime: { for: 'clocks that jump', works: hasFaketime },
  setcap: { for: 'programs with rights of their own', works: () => works('setcap', ['-h']) },
  buildah: { for: 'the image', works: () => works('buildah', ['--version']) && works('runc', ['--version']) },
  slirp4netns: { for: 'the image with BuildKit', works: () => works('slirp4netns', ['--version']) },
  busybox: { for: "Alpine's env and ip", works: () => works('busybox', ['true']) },
  'iptables-legacy': { for: 'the rules of a mesh', works: () => works('iptables-legacy', ['--version']) },
  tmux: { for: 'commands in a real terminal', works: () => works('tmux', ['-V']) },
  zsh: { for: 'its completion', works: () => works('zsh', ['--version']) },
  fish: { for: 'its completion', works: () => works('fish', ['--version']) },
  'systemd-analyze': { for: 'the systemd unit', works: () => works('systemd-analyze', ['--version']) },
  git: { for: 'installations from git', works: () => works('git', ['rev-parse', '--git-dir']) },
  chromium: { for: 'the page', works: () => findChromium() !== undefined },
  openssl: { for: 'TLS', works: () => works('openssl', ['version']) },
} as const satisfies Readonly<Record<string, Check>>;

export type Tool = keyof typeof TOOLS;

/** What every lab with fences needs. */
export const LAB_TOOLS = ['root', 'ip', 'nft', 'curl', 'setpriv', 'koffi'] as const satisfies readonly Tool[];

/** The path of the machine's Chromium, under one of the names that distributions give it. */
export function findChromium(): string | undefined {
  const folders = (process.env['PATH'] ?? '').split(delimiter);
  return ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => folders.map((folder) => join(folder, name)))
    .find((path) => existsSync(path) && works(path, ['--version']));
}

function hasHeaders(compiler: string): boolean {
  return works(compiler, ['-E', '-include', 'sys/socket.h', '-']);
}

function hasFaketime(): boolean {
  const env = { ...process.env, LD_PRELOAD: FAKETIME_LIBRARY, FAKETIME: '2001-06-01 00:00:00' };
  return spawnSync('date', ['+%Y'], { env, encoding: 'utf8' }).stdout === '2001\n';
}

function hasKoffi(): boolean {
  try {
    createRequire(import.meta.url)('koffi');
    return true;
  } catch {
    return false;
  }
}

/** Begins the reason for leaving out the tests on real nodes. It is the one thing that CI may leave out, because most machines have cgroup v2. */
export const NO_NODES = 'THIS MACHINE CANNOT RUN KUBERNETES NODES';

/** As `requireTools`, for a test on real Kubernetes nodes. */
export function requireNodes(): string | false {
  if (!existsSync('/sys/fs/cgroup/memory')) return `${NO_NODES}: they need cgroup v1`;
  if (!works('micromamba', ['--version'])) return `${NO_NODES}: micromamba is needed to install their programs`;
  return requireTools([
    ...LAB_TOOLS,
    'go',
    'serf',
    'prometheus-alertmanager',
    'buildah',
    'git',
    'openssl',
    'iptables-legacy',
  ]);
}

/** A tool that works is noted in the environment, so the test files that the runner starts do not try it again. */
export function missingTools(tools: readonly Tool[]): readonly Tool[] {
  const working = new Set(process.env['WORKING_TOOLS']?.split(','));
  for (const tool of tools) if (!working.has(tool) && TOOLS[tool].works()) working.add(tool);
  process.env['WORKING_TOOLS'] = [...working].join();
  return tools.filter((tool) => !working.has(tool));
}

/**
 * Looks for `tools`. False when all are there: it is made to be given as tap's `skip` option. Otherwise the reason to skip, loud in
 * the output too; with CI=true nothing may be left out, so it throws.
 */
export function requireTools(tools: readonly Tool[]): string | false {
  const missing = missingTools(tools);
  if (missing.length === 0) return false;
  const reason = `needs ${missing.map((tool) => (tool === 'root' ? 'root and network namespaces' : tool)).join(', ')}`;
  const { CI } = process.env;
  if (CI === 'true') throw new Error(`${reason} (CI=true: no test may be skipped)`);
  return reason;
}
