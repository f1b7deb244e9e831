/** Chooses a fence's data path: Node.js sockets in listen mode, or else the Linux engine that all fences share. */
import { readOrEmpty } from '../../base/process/files.ts';
import type { FenceConfig, ListenMode, TransparentMode } from '../../inputs/config/resolve.ts';
import type { DataPath, FenceContext, StreamSettings, WorkerOptions } from '../../proxy/contract.ts';
import { type Network, OWN_NETWORK } from '../../proxy/network.ts';
import type { LinuxEngine } from '../../proxy/transparent/thread/engine.ts';

export interface PathParts {
  readonly context: FenceContext;
  readonly streams: StreamSettings;
  readonly worker: WorkerOptions;
  readonly counterBuffer: ArrayBufferLike;
}

export interface EngineChoice {
  /** One line for the log and the status. */
  readonly why: string;
  createPath(parts: PathParts): DataPath;
}

export interface Engines {
  /**
   * Starts the engine thread early, so that the thread loads while the process reads and validates the configuration in
   * `file`. Resolves before the thread is ready. Does nothing if `file` cannot be read or configures no transparent
   * fence. In that case, `choose` starts the thread when it is needed.
   */
  prepare(file: string): Promise<void>;
  /**
   * Chooses the data path implementation for the fence's mode. `network` is the app's network namespace. A transparent
   * fence must use SYSTEM_CLOCK. It shares timestamps with the Linux engine's thread, and that thread always reads
   * `monotonicNow`.
   */
  choose(fence: FenceConfig, network: Network): Promise<EngineChoice>;
  /**
   * Resolves once no thread is still starting. If the process exits while a thread is loading native code, it crashes
   * and its exit code is lost.
   */
  settled(): Promise<void>;
}

const TRANSPARENT = /\btransparent\b["']?\s*:/;

export function createEngines(): Engines {
  let made: Promise<LinuxEngine> | undefined;
  let loading: Promise<unknown> | undefined;
  const engine = () => {
    made ??= import('../../proxy/transparent/thread/engine.ts').then(({ createLinuxEngine }) => createLinuxEngine());
    return made;
  };
  const load = (linux: LinuxEngine) => {
    const problem = linux.load();
    loading = problem;
    return problem;
  };
  return {
    async prepare(file) {
      // Synchronous, because an asynchronous read would first wait for the Node.js thread pool to start.
      const text = readOrEmpty(file);
      // Guessing whether the configuration has a transparent fence is enough. An unneeded thread only costs memory, and
      // `choose` starts the thread if it is missing.
      if (!TRANSPARENT.test(text)) return;
      // If the engine fails to load, the error is reported when the fence starts.
      void load(await engine());
    },
    async choose(fence, network) {
      const { mode } = fence;
      if (mode.kind === 'listen') return chooseListen(fence, mode);
      const linux = await engine();
      // If the engine fails to load, the error is reported when the fence starts.
      await load(linux);
      return chooseTransparent(fence, mode, network, linux);
    },
    async settled() {
      await loading;
    },
  };
}

async function chooseListen(fence: FenceConfig, { listen, app }: ListenMode): Promise<EngineChoice> {
  const { ListenPath } = await import('../../proxy/listen/listen.ts');
  const why = 'listen mode runs on Node.js sockets';
  return {
    why: fence.engine === 'linux' ? `${why}; engine: linux has no effect in this mode` : why,
    createPath({ context, streams, worker, counterBuffer }) {
      const flood = { packetsPerSecond: fence.floodPacketsPerSecond, rules: worker.rules, counterBuffer };
      return new ListenPath(context, { listen, app, streams, flood });
    },
  };
}

async function chooseTransparent(
  fence: FenceConfig,
  mode: TransparentMode,
  network: Network,
  linux: LinuxEngine,
): Promise<EngineChoice> {
  const { createTransparentPath, hostOptions } = await import('../../proxy/transparent/transparent.ts');
  const { kind: _kind, kernelPath: _kernelPath, whenDown, dscpMarks, host, ...settings } = mode;
  const ports = { ...settings, ...(host && (await hostOptions(host.user))) };
  // At `observe`, the kernel fallback lets all gossip through while the fence is down, unless `whenDown` is `closed`.
  // If a gateway runs the fence, gossip passes even with `closed`, because the pod never opted in to being fenced. Only
  // a gateway's fences use a network other than OWN_NETWORK.
  const hold = { whenDown, dscpMarks, opensAtObserve: whenDown !== 'closed' || network !== OWN_NETWORK };
  const why = 'transparent mode always makes Linux system calls directly, instead of using Node.js sockets';
  return {
    why: fence.tls === undefined ? why : `${why}. However, Node.js handles the fence's TLS connections`,
    createPath: ({ context, streams, worker }) =>
      createTransparentPath(context, { ...ports, hold, network, streams, worker }, linux),
  };
}
