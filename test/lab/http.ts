/** HTTP requests from inside a host of the lab. The test's own process opens the socket there, because tests ask thousands of times. */
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { inNamespace, loadSyscalls, SOCK_STREAM, type Syscalls } from '../../src/proxy/transparent/syscalls.ts';
import type { Host } from './lab.ts';
import { PATIENCE_MS } from './process.ts';

export interface RequestOptions {
  /** The default is GET, or POST with `json`. */
  readonly method?: string;
  readonly json?: unknown;
  readonly headers?: Readonly<Record<string, string>>;
  readonly timeoutMs?: number;
}

let syscalls: Promise<Syscalls> | undefined;

/** Gives the body of the answer. Rejects with the body on a status of 400 and above. The URL must name an address and a port. */
export async function fetchIn(host: Host, url: string, options: RequestOptions = {}): Promise<string> {
  // If the test's process blocks for seconds between connecting and sending, the server gives up without having seen the request.
  return fetchOnce(host, url, options).catch((error: Error) =>
    error.message.includes(': status 408') ? fetchOnce(host, url, options) : Promise.reject(error),
  );
}

async function fetchOnce(host: Host, url: string, options: RequestOptions): Promise<string> {
  const { json, method = json === undefined ? 'GET' : 'POST', headers, timeoutMs = PATIENCE_MS } = options;
  syscalls ??= loadSyscalls();
  let socket: Socket | undefined;
  try {
    socket = connect(await syscalls, host, new URL(url));
    const sent = request(url, {
      method,
      headers: { ...(json !== undefined && { 'content-type': 'application/json' }), ...headers },
      signal: AbortSignal.timeout(timeoutMs),
      createConnection: () => socket,
    });
    // An error after the answer's head also ends the reading of its body.
    sent.on('error', () => {}).end(JSON.stringify(json));
    const [answer] = (await once(sent, 'response')) as [IncomingMessage];
    const body = await text(answer);
    if (Number(answer.statusCode) >= 400) throw new Error(`status ${answer.statusCode}\n${body.trim()}`);
    return body;
  } catch (error) {
    throw new Error(`${method} ${url}: ${(error as Error).message}`, { cause: error });
  } finally {
    socket?.destroy();
  }
}

function connect(calls: Syscalls, host: Host, { hostname, port }: URL): Socket {
  const address = hostname.replace(/^\[|\]$/g, '');
  const namespace = openSync(`/run/netns/${host.namespace}`, 'r');
  try {
    // The `socket` of `inNamespace` would give it a fence's packet mark.
    const fd = inNamespace(calls, namespace).inside(() => calls.socket(address.includes(':') ? 6 : 4, SOCK_STREAM));
    return new Socket({ fd, readable: true, writable: true, manualStart: true } as object).connect(
      Number(port),
      address,
    );
  } finally {
    closeSync(namespace);
  }
}
