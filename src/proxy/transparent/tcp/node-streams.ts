/**
 * Handles intercepted connections in the main thread, for the two cases that need Node.js sockets: TLS that the fence
 * terminates, and Alertmanager's connections.
 */
import net from 'node:net';
import { networkInterfaces } from 'node:os';
import { createLocalAddresses, endpointOf } from '../../addresses.ts';
import type { AppHealth } from '../../app.ts';
import { type FenceContext, StartError } from '../../contract.ts';
import type { Network } from '../../network.ts';
import { createNodeStreams } from '../../tcp/node-sockets.ts';
import type { TransparentOptions } from '../options.ts';
import { createPeerBinder, openStreamSocket, type PeerBinder, takeNetRaw } from '../sockets.ts';
import { type Family, inNamespace, loadSyscalls } from '../syscalls.ts';
import { BACKLOG } from './accept-loop.ts';
import type { Diallers } from './dial.ts';
import { type ConnectionHandler, createConnectionHandler, type OpenStreams, withListeners } from './streams.ts';

/** Listens on the proxy port. On failure it closes everything and rejects with a StartError. */
export async function openNodeStreams(
  context: FenceContext,
  options: TransparentOptions,
  families: readonly Family[],
  health: AppHealth,
): Promise<OpenStreams> {
  const own = await loadSyscalls();
  const { network, marks = own.marks } = options;
  takeNetRaw(own);
  const calls = inNamespace({ ...own, marks }, network.namespace);
  const streams = createNodeStreams(context, options.streams, health);
  const diallers = nodeDiallers(network, createPeerBinder(calls));
  const local = createLocalAddresses(context.now, () => network.inside(networkInterfaces));
  const onStream = createConnectionHandler(context, { ...options, local, diallers, streams });
  const servers: net.Server[] = [];
  const open = withListeners(streams, servers);
  try {
    for (const family of families) {
      const fd = openStreamSocket(calls, family, options.proxyPort);
      servers.push(await listen(fd, options.proxyPort, onStream));
    }
  } catch (error) {
    open.stop();
    throw error;
  }
  return open;
}

/** Listens on the bound TCP socket `fd`. The server takes ownership of it. */
function listen(fd: number, proxyPort: number, onStream: ConnectionHandler<net.Socket>): Promise<net.Server> {
  const server = net.createServer({ allowHalfOpen: true, pauseOnConnect: true }, (socket) => {
    const { localAddress, localPort, remoteAddress, remotePort } = socket;
    // Undefined when the connection was reset before it was accepted.
    if (!localAddress || !localPort || !remoteAddress || !remotePort) return void socket.destroy();
    // Without an `error` listener a reset would crash the process.
    socket.on('error', () => undefined);
    const source = endpointOf(remoteAddress, remotePort);
    // tproxy leaves the original destination as the local address.
    onStream(socket, source, endpointOf(localAddress, localPort));
  });
  return new Promise((resolve, reject) => {
    server.once('error', (cause: NodeJS.ErrnoException) => {
      server.close();
      const inUse = cause.code === 'EADDRINUSE';
      const why = inUse
        ? 'is in use: another fence is bound to the proxy port'
        : `could not be opened: ${cause.message}`;
      reject(new StartError(inUse ? 'port_in_use' : 'socket_failed', `TCP port ${proxyPort} ${why}`, { cause }));
    });
    server.listen({ fd, backlog: BACKLOG }, () => {
      server.removeAllListeners('error');
      // An accept error, such as running out of descriptors, loses that connection but must not stop the listener.
      server.on('error', () => undefined);
      resolve(server);
    });
  });
}

function nodeDiallers(network: Network, bind: PeerBinder): Diallers<net.Socket> {
  return {
    plain: network.connect,
    asPeer(peer, app, busy) {
      try {
        const fd = bind(peer, busy);
        const options = { fd, allowHalfOpen: true, readable: true, writable: true, manualStart: true };
        return new net.Socket(options).connect(app.port, app.address);
      } catch (error) {
        const failed = new net.Socket({ allowHalfOpen: true });
        failed.destroy(error as Error);
        return failed;
      }
    },
  };
}
