/**
 * `ringfence await`: exits once the fences are forwarding. memberlist joins only once, at startup, so the app must not
 * start before then. When run as a postStart hook, this command delays the pod's later containers.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { commandError, EXIT, usageError } from '../../base/process/exit.ts';
import { keepHeapSmall } from '../../base/process/heap.ts';
import { parseDuration } from '../../inputs/config/units.ts';
import { isServiceName, lookUpService, type ServicePresence } from '../../inputs/discovery/service-name.ts';
import { InstallationEvidence } from '../../modes/webhook/await-evidence.ts';
import { probeAdmin } from './client/transport.ts';

const DEFAULT_TIMEOUT = '2m';
const POLL_MS = 200;
/** A running gateway answers within seconds. A wait that lasts this long is explained in the log, and polls less. */
const LONG_WAIT_MS = 20_000;
const LONG_POLL_MS = 1_000;
/** The pause before each DNS lookup. Most waits end before the first one. */
const LOOKUP_PAUSE_MS = 2_000;

export interface AwaitFlags {
  readonly admin: string;
  readonly timeout?: string | undefined;
  /** The Service whose existence shows that Ringfence is installed, as NAME.NAMESPACE.svc. */
  readonly service?: string | undefined;
}

export interface AwaitEnv {
  lookUpService(name: string, signal: AbortSignal): Promise<ServicePresence>;
  print(line: string): void;
}

export function runAwait(flags: AwaitFlags): Promise<number> {
  // The init container may wait for days, with a memory limit of 100 MB.
  setTimeout(keepHeapSmall, LONG_WAIT_MS).unref();
  return awaitFences(flags, { lookUpService, print: (line) => process.stdout.write(`${line}\n`) });
}

export async function awaitFences(flags: AwaitFlags, env: AwaitEnv): Promise<number> {
  const { admin, service } = flags;
  const timeout = flags.timeout ?? (service ? undefined : DEFAULT_TIMEOUT);
  const timeoutMs = timeout === undefined ? Number.POSITIVE_INFINITY : parseDuration(timeout);
  if (timeoutMs === undefined) throw usageError('--timeout must be a duration such as 30s or 2m');
  if (service && !isServiceName(service)) throw usageError('--service must have the form NAME.NAMESPACE.svc');

  const startMs = performance.now();
  const done = new AbortController();
  let whyGiveUp: string | undefined;
  // The lookups run beside the probes, so that a slow DNS server never delays the app.
  if (service) void untilOffOrUninstalled(service, env, done.signal).then((why) => (whyGiveUp = why));
  try {
    for (;;) {
      const why = await probeAdmin({ admin, path: '/startupz' });
      if (why === undefined) return EXIT.ok;
      const waitedMs = performance.now() - startMs;
      if (whyGiveUp !== undefined) throw commandError(`stopped waiting: ${whyGiveUp}`);
      if (waitedMs >= timeoutMs) throw commandError(`timed out waiting for ${admin} after ${timeout}: ${why}`);
      await sleep(service && waitedMs >= LONG_WAIT_MS ? LONG_POLL_MS : POLL_MS);
    }
  } finally {
    done.abort();
  }
}

/** Resolves with the reason why no fence will come, or with undefined once `signal` aborts. */
async function untilOffOrUninstalled(service: string, env: AwaitEnv, signal: AbortSignal): Promise<string | undefined> {
  const startMs = performance.now();
  const evidence = new InstallationEvidence(service, startMs);
  const { offService } = evidence;
  let printed: ServicePresence | undefined;
  let hasAdvised = false;
  for (;;) {
    await sleep(LOOKUP_PAUSE_MS, undefined, { signal }).catch(() => {});
    const [presence, offPresence] = await Promise.all([
      env.lookUpService(service, signal),
      offService === undefined ? ('unknown' as const) : env.lookUpService(offService, signal),
    ]);
    if (signal.aborted) return undefined;
    const why = evidence.recordSwitch(offPresence) ?? evidence.record(presence, performance.now());
    if (why !== undefined) return why;
    if (presence !== printed) env.print(evidence.describe(presence));
    printed = presence;
    if (hasAdvised || presence === 'absent' || performance.now() - startMs < LONG_WAIT_MS) continue;
    for (const line of adviceFor(service)) env.print(line);
    hasAdvised = true;
  }
}

function adviceFor(service: string): readonly string[] {
  const [, namespace] = service.split('.');
  return [
    `No gateway has fenced this pod yet. Find the gateway of this pod's node: kubectl get pods -n ${namespace} -o wide`,
    "- If it is Pending, free up capacity on the node, or lower the chart's resources.requests.",
    "- If there is none, make the chart's nodeSelector, affinity and tolerations cover the node.",
    '- Otherwise, check its events and its log.',
    'To start the app on another node, cordon this node and delete the pod.',
    'In an emergency, turn off filtering in all rings and start all waiting apps: kubectl ringfence off',
  ];
}
