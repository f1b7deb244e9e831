/** Which test files belong to which tier, and how they run. A file's path decides both. */
import { availableParallelism } from 'node:os';

export interface Tier {
  readonly command: string;
  /** An estimate for two cores, once Go has built the members. */
  readonly minutes: number;
}

export const TIERS = {
  quick: { command: 'npm test', minutes: 1.5 },
  simulation: { command: 'npm run test:simulation', minutes: 5 },
  system: { command: 'npm run test:system', minutes: 15 },
  kubernetes: { command: 'npm run test:kubernetes', minutes: 15 },
  long: { command: 'npm run ci:long', minutes: 330 },
  soak: { command: 'npm run soak', minutes: 140 },
} as const satisfies Record<string, Tier>;

export type TierName = keyof typeof TIERS;

/** Files of one tier that run side by side. */
export interface Group {
  readonly tier: TierName;
  readonly title: string;
  readonly paths: RegExp;
  /** How many test processes run at a time. */
  readonly jobs: number;
  /** A process that takes longer counts as hung. */
  readonly timeoutMinutes: number;
}

const QUICK: Group = {
  tier: 'quick',
  title: 'tests that need only Node.js',
  paths: /^test\//,
  // Many of these wait for sockets and timers.
  jobs: availableParallelism() + 2,
  timeoutMinutes: 10,
};

/**
 * A file belongs to the first group that matches its path. The groups of a tier run one after another.
 * Real members mostly wait for each other, so their groups can have more jobs than there are cores. Floods and
 * Kubernetes nodes fill two cores and would make other tests' members miss their pings, so they run one at a time.
 * Emulators, image builds and generated frames each fill a core for minutes, so they run only beside each other.
 */
export const GROUPS: readonly Group[] = [
  {
    tier: 'simulation',
    title: 'scenes in a simulated cluster',
    paths: /^test\/simulation\/scenes\//,
    jobs: availableParallelism(),
    timeoutMinutes: 20,
  },
  {
    tier: 'system',
    title: 'tests that are slow or need other programs',
    paths: /\.system\.test\.ts$/,
    jobs: availableParallelism() + 1,
    timeoutMinutes: 10,
  },
  {
    tier: 'system',
    title: 'kernel rules and real members',
    paths: /^test\/(interop|netns)\//,
    jobs: 4,
    timeoutMinutes: 20,
  },
  {
    tier: 'kubernetes',
    title: 'real nodes',
    paths: /^test\/kubernetes\/rig\/nodes\//,
    jobs: 1,
    timeoutMinutes: 40,
  },
  {
    tier: 'kubernetes',
    title: 'a real API server, Helm and containers',
    paths: /^test\/kubernetes\/rig\//,
    jobs: 2,
    timeoutMinutes: 60,
  },
  {
    tier: 'long',
    title: 'long tests that need the whole machine',
    paths: /^test\/long\/(flood|memberlist|nodes-|starved)/,
    jobs: 1,
    timeoutMinutes: 40,
  },
  {
    tier: 'long',
    title: 'long tests that fill a core',
    paths: /^test\/long\/(arm64|buildkit|differential|kernels)\./,
    jobs: 2,
    timeoutMinutes: 90,
  },
  {
    tier: 'long',
    title: 'long tests with real members',
    paths: /^test\/long\//,
    jobs: 3,
    timeoutMinutes: 60,
  },
  {
    tier: 'soak',
    title: 'soak tests',
    paths: /^test\/soak\//,
    jobs: 1,
    // A soak test can be configured to last a day.
    timeoutMinutes: 25 * 60,
  },
  QUICK,
];

export function groupOf(file: string): Group {
  return GROUPS.find(({ paths }) => paths.test(file)) ?? QUICK;
}

/** Two of these together fill two cores, so only one runs at a time. */
export const HEAVY = /^test\/(long\/(adoption-|encryption\.)|kubernetes\/rig\/(rings\/|sidecar\/|tenants\.))/;

/** These take long, or their batches do. They start first, so that the run does not end with one of them running alone. */
const STARTS_FIRST = [
  'test/interop/verdicts.',
  'test/kubernetes/rig/tenants.',
  'test/long/consul-systemd.',
  'test/long/hold.',
  'test/long/kernels.',
  'test/long/recycled.',
  'test/modes/run/ready-checks.',
  'test/netns/gateway-proof.',
  'test/netns/hold.',
  'test/netns/mesh.',
  'test/proxy/flood/kernel-drops.',
  'test/proxy/transparent/tcp/same-tests.',
  'test/simulation/scenes/seeds.',
  'test/simulation/scenes/text-scenes.',
];

export function startsFirst(file: string): boolean {
  return STARTS_FIRST.some((prefix) => file.startsWith(prefix));
}

/** The quick tests of these directories must cover every line and function of the same directories in src. */
export const COVERED = ['core', 'commands/inspect/capture', 'control/adoption/readiness'];

export function countsForCoverage(file: string): boolean {
  return groupOf(file) === QUICK && COVERED.some((directory) => file.startsWith(`test/${directory}/`));
}

/** Path prefixes of the quick tests that cannot share a process. test/tiers.test.ts finds files that are missing here. */
const OWN_PROCESS = [
  // These measure the memory of their process.
  'test/core/gossip/bounded.',
  'test/core/protocol/codec/snappy.',
  'test/core/protocol/dskit-ring.',
  'test/proxy/tls/alertmanager.',
  // This stops the TypeScript compiler's process when it ends.
  'test/presubmit.',
  // These exit early on a machine that cannot run them.
  'test/proxy/transparent/syscalls.',
  'test/proxy/transparent/tcp/',
];

/** Starting a process and loading the sources costs more than most quick tests, so those of a layer share one. */
export function sharesProcess(file: string): boolean {
  return groupOf(file) === QUICK && !OWN_PROCESS.some((prefix) => file.startsWith(prefix));
}
