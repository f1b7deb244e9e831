/** The sockets of a demo member without a fence. For a fenced member, see fences.ts. */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import type { Endpoint } from '../../proxy/contract.ts';
import { STREAMS_MAX } from './settings.ts';

export interface DemoTransport {
  /** Sends one packet. As usual with UDP, it is silently dropped if it cannot be sent. */
  sendPacket(to: Endpoint, packet: Uint8Array): void;
  /**
   * Replies to the UDP source address of a ping. Use this if the ping names no reply address in its SourceAddr and
   * SourcePort fields.
   */
  answerPacket(to: Endpoint, packet: Uint8Array): void;
  /** Opens a TCP connection with `allowHalfOpen` set. The socket reports a failure through its 'error' event. */
  dial(to: Endpoint): Socket;
  /** Closes all sockets. Further calls do nothing. */
  stop(): Promise<void>;
}

export interface InboundHandler {
  /** Handles a UDP packet. The implementation may keep the buffer after the call returns. */
  packet(packet: Uint8Array, from: Endpoint): void;
  /** Handles a TCP connection, which has `allowHalfOpen` set. The implementation must close the connection. */
  stream(socket: Socket): void;
}

/**
 * Listens for UDP and TCP on `bind`. Rejects with the system's error, such as EADDRINUSE or EADDRNOTAVAIL, if binding
 * fails.
 */
export async function createBareTransport(bind: Endpoint, arrivals: InboundHandler): Promise<DemoTransport> {
  const open = new Set<Socket>();
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on('error', () => socket.destroy());
    track(open, socket);
    arrivals.stream(socket);
  });
  server.maxConnections = STREAMS_MAX;
  const udp = createSocket('udp4');
  try {
    server.listen(bind.port, bind.address);
    await once(server, 'listening');
    udp.bind(bind.port, bind.address);
    await once(udp, 'listening');
  } catch (error) {
    server.close();
    udp.close();
    throw error;
  }
  // Ignore ICMP errors for earlier datagrams. The corresponding probes time out anyway.
  udp.on('error', () => undefined);
  udp.on('message', (packet, { address, port }) => arrivals.packet(packet, { address, port }));
  let stopped = false;
  const send = (to: Endpoint, packet: Uint8Array) => {
    if (!stopped) udp.send(packet, to.port, to.address, () => undefined);
  };
  return {
    sendPacket: send,
    answerPacket: send,
    dial(to) {
      if (stopped) return new Socket().destroy(new Error('the member has stopped'));
      const socket = connect({ port: to.port, host: to.address, localAddress: bind.address, allowHalfOpen: true });
      track(open, socket);
      return socket;
    },
    async stop() {
      if (stopped) return;
      stopped = true;
      for (const socket of open) socket.destroy();
      const closed = once(server, 'close');
      server.close();
      udp.close();
      await closed;
    },
  };
}

function track(open: Set<Socket>, socket: Socket): void {
  open.add(socket);
  socket.on('close', () => open.delete(socket));
}
