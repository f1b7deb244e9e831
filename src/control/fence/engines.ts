/** Chooses the engine that carries a fence: node's sockets in listen mode, and in transparent mode the Linux engine, which all fences of the process share. */
import { readFileSync } from 'node:fs';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { LinuxEngine } from '../../proxy/transparent/thread/engine.ts';

export interface EngineChoice {
  /** Undefined: node's own sockets carry the fence. */
  readonly linux: LinuxEngine | undefined;
  /** One line for the log and the status. */
  readonly why: string;
}

export interface Engines {
  /**
   * Starts the engine's thread early, so that it loads while the configuration in `file` is read and checked. Resolves before the thread is ready.
   * Starts nothing if the file cannot be read or has no transparent fence. `choose` starts what is missing.
   */
  prepare(file: string): Promise<void>;
  /** Chooses by the fence's mode. */
  choose(fence: Pick<FenceConfig, 'engine' | 'mode' | 'tls'>): Promise<EngineChoice>;
  /** Resolves once no thread is still starting. A process that exits while one loads native code crashes, and its exit code is lost. */
  settled(): Promise<void>;
}

const TRANSPARENT = /\btransparent\b["']?\s*:/;

/** Synchronous, because an asynchronous read would first wait for node's thread pool to start. */
function textOf(file: string): string | undefined {
  try {
    return readFileSync(file, 'utf8');
  } catch {
    // The configuration is read again after this, and that reports the error.
    return undefined;
  }
}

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
      const text = textOf(file);
      // A guess is enough: a needless thread costs memory, and a missing one is started by `choose`.
      if (text === undefined || !TRANSPARENT.test(text)) return;
      // If this fails, the start of the fence reports it.
      void load(await engine());
    },
    async choose({ engine: setting, mode, tls }) {
      if (mode.kind === 'listen') {
        const why = 'listen mode runs on Node.js sockets';
        return { linux: undefined, why: setting === 'linux' ? `${why}; engine: linux has no effect there` : why };
      }
      const linux = await engine();
      // If this fails, the start of the fence reports it.
      await load(linux);
      const why = [
        'transparent mode always uses the Linux engine',
        ...(tls === undefined ? [] : ['Node.js handles its TLS connections']),
      ];
      return { linux, why: why.join('; ') };
    },
    async settled() {
      await loading;
    },
  };
}
