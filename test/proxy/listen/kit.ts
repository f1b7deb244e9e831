/** What the tests of listen paths share: an app, a peer, and a started path. */
import { createSocket, type RemoteInfo, type Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import type { FloodOptions, PathLimits } from '../../../src/proxy/contract.ts';
import { ListenPath } from '../../../src/proxy/listen/listen.ts';
import type { TestContext } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { answerAtEnd, startRecorder } from '../sockets.ts';

export const OUTSIDERS = [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' } as const];

export interface Datagrams {
  readonly socket: UdpSocket;
  readonly port: number;
  readonly got: { bytes: Buffer; from: RemoteInfo }[];
}

export async function startUdp(host = '127.0.0.1', port = 0): Promise<Datagrams> {
  const socket = createSocket({ type: host.includes(':') ? 'udp6' : 'udp4', recvBufferSize: 4 * 1024 * 1024 });
  const got: Datagrams['got'] = [];
  socket.on('message', (bytes, from) => got.push({ bytes, from }));
  socket.on('error', () => undefined);
  socket.bind(port, host);
  await once(socket, 'listening');
  return { socket, port: socket.address().port, got };
}

/** An app on one port for both protocols, as memberlist is. */
export async function startApp(host = '127.0.0.1') {
  for (;;) {
    const tcp = await startRecorder(answerAtEnd(['answer']), host);
    try {
      const udp = await startUdp(host, tcp.port);
      return {
        port: tcp.port,
        tcp,
        udp,
        async close() {
          udp.socket.close();
          await tcp.close();
        },
      };
    } catch {
      await tcp.close();
    }
  }
}

export interface PathOptions {
  readonly host?: string;
  /** Default: one that the system chooses. */
  readonly port?: number;
  readonly app: { readonly address: string; readonly port: number };
  readonly limits?: Partial<PathLimits>;
  readonly flood?: FloodOptions;
}

export interface StartedPath {
  readonly path: ListenPath;
  readonly port: number;
}

/** Starts a listen path; rejects as its start does. */
export async function startPath(made: TestContext, options: PathOptions): Promise<StartedPath> {
  const { host = '127.0.0.1', port = 0, app, limits, flood } = options;
  const streams = { transport: 'auto', rejectStreams: 'explain', limits: { ...LIMITS, ...limits } } as const;
  const listen = { address: host, port };
  const path = new ListenPath(made.context, { listen, app, streams, ...(flood === undefined ? {} : { flood }) });
  await path.start();
  return { path, port: path.listening().port };
}
