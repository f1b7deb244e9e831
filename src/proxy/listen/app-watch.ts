/**
 * Checks whether the app is up by probing its TCP port. A probe connects and closes without sending anything. The fence
 * sends probes only while real connections do not reveal the app's state: before the first connection, while the app is
 * down, and while the fence drains.
 *
 * An app joins as soon as it listens, often through its own advertised address, and probes notice it only later. So the
 * fence must keep its TCP port open while the app is down. Serf exits if all of its joins fail.
 */
import { connect } from 'node:net';
import type { AppHealth } from '../app.ts';
import type { Endpoint } from '../contract.ts';

/** The interval between probes while the app is down or has never been reached. It is also the timeout of a probe. */
const PROBE_INTERVAL_MS = 1_000;

/**
 * The interval between probes while the fence drains. It is short because memberlist takes only a few seconds to leave,
 * and the shutdown waits for the fence.
 */
const DRAIN_PROBE_INTERVAL_MS = 250;

/**
 * Errors that prove that the destination is gone. A timeout may only mean that the app is slow, and running out of file
 * descriptors is the fence's own problem.
 */
export const UNREACHABLE: ReadonlySet<string> = new Set(['ECONNREFUSED', 'EHOSTUNREACH', 'ENETUNREACH']);

/** Resolves to the error of a TCP connection to the app, or to undefined if it connects. Never rejects. */
function probeApp(app: Endpoint): Promise<NodeJS.ErrnoException | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: app.address, port: app.port });
    // If this process was stalled, the connection may already be established when the timer fires. Node.js runs timers
    // before it reports connections, so use setImmediate to let that report arrive first.
    const timer = setTimeout(
      () => setImmediate(finish, new Error(`no connection within ${PROBE_INTERVAL_MS} ms`)),
      PROBE_INTERVAL_MS,
    );
    const finish = (why: NodeJS.ErrnoException | undefined): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(why);
    };
    socket.on('connect', () => finish(undefined));
    socket.on('error', (error) => finish(error));
  });
}

export interface AppWatch {
  /** Whether the last probe was refused, which means that nothing listens on the port. */
  isRefused(): boolean;
  stop(): void;
}

/** Updates `health` while the app is down or has never been reached. At other times real connections do. */
export function watchApp(app: Endpoint, health: AppHealth): AppWatch {
  let isRefused = false;
  let stopped = false;
  let probing = false;
  const probe = async (): Promise<void> => {
    if (probing || health.up() === true) return;
    probing = true;
    const why = await probeApp(app);
    probing = false;
    if (stopped) return;
    isRefused = why?.code === 'ECONNREFUSED';
    if (why === undefined) health.connected();
    else if (health.up() !== true) health.failed(why.message);
  };
  const timer = setInterval(() => void probe(), PROBE_INTERVAL_MS).unref();
  void probe();
  return {
    isRefused: () => isRefused,
    stop() {
      stopped = true;
      clearInterval(timer);
    },
  };
}

/** Waits until nothing listens on the app's port, `graceMs` have passed, or `cancelled` returns true. */
export async function waitForAppToLeave(app: Endpoint, graceMs: number, cancelled: () => boolean): Promise<void> {
  const end = performance.now() + graceMs;
  while (performance.now() < end && !cancelled()) {
    if (UNREACHABLE.has((await probeApp(app))?.code ?? '')) return;
    const left = Math.min(DRAIN_PROBE_INTERVAL_MS, end - performance.now());
    if (left > 0) await new Promise((resolve) => setTimeout(resolve, left));
  }
}
