/** A real Kubernetes API server on loopback (main.go). */
import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { type RequestOptions, request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { Test } from 'tap';
import type { ApiSettings } from '../../../src/inputs/kubernetes/api.ts';
import { buildProgram } from './go-program.ts';

/** The last words of a server that ends too early. */
const LOG_LINES = 50;

export interface ApiServer {
  /** How its administrator asks it. */
  readonly settings: ApiSettings;
  /** The same as a file for Helm and kubectl. */
  readonly kubeconfig: string;
  /** What it stores; a server that starts without it has forgotten everything but its certificates. */
  readonly etcdFolder: string;
  /** Changes something, as its administrator. Resolves with the answer, and rejects when it is refused. */
  call(method: string, path: string, body?: unknown, contentType?: string): Promise<unknown>;
  /** Ends it as a crash does. */
  kill(): Promise<void>;
  /** Starts it again, with what it stored and at the same address. */
  start(): Promise<void>;
  /** Connections stay open, and nothing answers until `resume`. */
  pause(): void;
  resume(): void;
}

/** The server names its version as a released one does, because Helm checks it against the chart's `kubeVersion`. */
function buildApiServer(): string {
  const [, version] =
    /k8s\.io\/kubernetes (v\S+)/.exec(readFileSync(join(import.meta.dirname, 'go.mod'), 'utf8')) ?? [];
  return buildProgram('rig', import.meta.dirname, '.', `-X k8s.io/component-base/version.gitVersion=${version}`);
}

/** Runs a server until the test ends. */
export async function startApiServer(t: Pick<Test, 'teardown'>): Promise<ApiServer> {
  const program = buildApiServer();
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-kubernetes-'));
  const at = (name: string): string => join(folder, name);
  let kill = async (): Promise<void> => {};
  let signal = (_name: NodeJS.Signals): void => {};

  /** Resolves with its address, once it answers. */
  const start = async (): Promise<string> => {
    const child = spawn(program, [folder], { stdio: ['ignore', 'pipe', 'pipe'] });
    const ended = new Promise<void>((resolve) => child.once('close', () => resolve()));
    signal = (name) => child.kill(name);
    kill = () => {
      signal('SIGKILL');
      return ended;
    };
    const log: string[] = [];
    createInterface({ input: child.stderr }).on('line', (line) => {
      log.push(line);
      if (log.length > LOG_LINES) log.shift();
    });
    return new Promise((resolve, reject) => {
      createInterface({ input: child.stdout }).on('line', (line) => resolve(line.replace(/^ready /, '')));
      void ended.then(() => reject(new Error(`the API server ended:\n${log.join('\n')}`)));
    });
  };

  t.teardown(async () => {
    await kill();
    rmSync(folder, { recursive: true, force: true });
  });
  const server = await start();
  const files = { caFile: at('ca.crt'), certFile: at('admin.crt'), keyFile: at('admin.key') };
  const [ca, cert, key] = Object.values(files).map((file) => readFileSync(file));
  return {
    settings: { server, ...files },
    kubeconfig: at('kubeconfig'),
    etcdFolder: at('etcd'),
    call: (method, path, body, type) => call(`${server}${path}`, { method, ca, cert, key }, body, type),
    kill: () => kill(),
    async start() {
      await start();
    },
    pause: () => signal('SIGSTOP'),
    resume: () => signal('SIGCONT'),
  };
}

async function call(url: string, options: RequestOptions, body: unknown, type?: string): Promise<unknown> {
  const content = JSON.stringify(body) ?? '';
  const headers = {
    // What PATCH sends is merged into the object.
    'content-type': type ?? (options.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json'),
    'content-length': Buffer.byteLength(content),
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    // No connection is kept: the server may have ended since.
    request(url, { ...options, headers, agent: false }, resolve)
      .on('error', reject)
      .end(content);
  });
  const answer = await text(response);
  if ((response.statusCode ?? 0) >= 300) throw new Error(`${options.method} ${url}: ${answer}`);
  return JSON.parse(answer);
}
