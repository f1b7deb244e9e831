/**
 * Whether the app is there, by probes of its TCP port. A probe connects, sends nothing and closes, so the app is probed only while no real
 * connection shows its state: before its first connection, while it is down, and while the fence drains.
 */
import { connect } from 'node:net';
import type { AppHealth } from '../app.ts';
import type { Endpoint } from '../contract.ts';

/** The interval between probes while the app is down or was never reached, and the timeout of a probe, in ms. */
const PROBE_INTERVAL_MS = 1_000;

/** The interval between probes while the fence drains, in ms: memberlist takes a few seconds to leave, and the shutdown waits for the fence. */
const DRAIN_PROBE_INTERVAL_MS = 250;

/**
 * Errors that show that the app is gone. After a time-out it may only be slow, and a lack of descriptors is the fence's
 * own fault.
 */
const GONE: ReadonlySet<string> = new Set(['ECONNREFUSED', 'EHOSTUNREACH', 'ENETUNREACH']);

/** Resolves to the error of a TCP connection to the app, or to undefined if it connects. Never rejects. */
function probeApp(app: Endpoint): Promise<NodeJS.ErrnoException | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: app.address, port: app.port });
    // If this process was stalled, the connection may be established already. Node.js then reports it after the timer, so wait for that.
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
  /** Whether the last probe was refused, so that nothing listens on the port. */
  isRefused(): boolean;
  stop(): void;
}

/** Keeps `health` up to date while the app is down or was never reached; otherwise real connections do that. */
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

/** Waits until nobody listens on the app's port any more, at most `graceMs`, or until `cancelled`. */
export async function waitForAppToLeave(app: Endpoint, graceMs: number, cancelled: () => boolean): Promise<void> {
  const end = performance.now() + graceMs;
  while (performance.now() < end && !cancelled()) {
    if (GONE.has((await probeApp(app))?.code ?? '')) return;
    const left = Math.min(DRAIN_PROBE_INTERVAL_MS, end - performance.now());
    if (left > 0) await new Promise((resolve) => setTimeout(resolve, left));
  }
}
