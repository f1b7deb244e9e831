/** The sockets of a demo member. Behind a fence it has other ones (fences.ts). */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import type { Endpoint } from '../../proxy/contract.ts';
import { STREAMS_MAX } from './settings.ts';

export interface Transport {
  /** Sends one packet; it is lost when it cannot be sent, as with UDP. */
  sendPacket(to: Endpoint, packet: Uint8Array): void;
  /** Sends a packet back to where one came from that named no source. */
  answerPacket(to: Endpoint, packet: Uint8Array): void;
  /** Opens a connection, half-open allowed. The socket reports a failure as 'error'. */
  dial(to: Endpoint): Socket;
  /** Closes every socket; once is enough. */
  stop(): Promise<void>;
}

/** Takes what arrives at a member. */
export interface Arrivals {
  /** The packet is the receiver's to keep. */
  packet(packet: Uint8Array, from: Endpoint): void;
  /** A connection, half-open allowed; the receiver closes it. */
  stream(socket: Socket): void;
}

/** UDP and TCP on `bind`. Rejects with the system's error (EADDRINUSE, EADDRNOTAVAIL …) when it cannot be bound. */
export async function createBareTransport(bind: Endpoint, arrivals: Arrivals): Promise<Transport> {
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
  // ICMP errors about earlier datagrams; the probes that they belong to time out by themselves.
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
