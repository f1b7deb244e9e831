/**
 * The network namespace of a fence's app. Every socket that the fence opens in the main thread must be in it. It is this process's own
 * namespace, or one that the process enters for the purpose (transparent/pod-network.ts).
 */
import { createSocket, type Socket as DatagramSocket } from 'node:dgram';
import { connect, type Socket } from 'node:net';
import { numericLookup } from './addresses.ts';
import type { Endpoint } from './contract.ts';

export interface Network {
  /** The descriptor that stands for the namespace, for the engine's thread; undefined: this process's own. */
  readonly namespace: number | undefined;
  /**
   * Runs `work`, which must be synchronous, in the namespace. Sockets and files under /proc/thread-self/net that are opened in it, and
   * children that are started in it, stay in that namespace.
   */
  inside<T>(work: () => T): T;
  /** Dials a numeric address; the socket reports a failure, at once or later, as an error. `from`: the local address. */
  connect(to: Endpoint, from?: string): Socket;
  /** Opens a UDP socket on `port`, or on one of the system's choice. Throws when it cannot be bound; some failures come later, as errors. */
  datagrams(family: 4 | 6, from?: string, port?: number): DatagramSocket;
}

export const OWN_NETWORK: Network = {
  namespace: undefined,
  inside: (work) => work(),
  connect({ address, port }, from) {
    const options = { host: address, port, allowHalfOpen: true, lookup: numericLookup };
    return connect(from === undefined ? options : { ...options, localAddress: from });
  },
  datagrams(family, from, port = 0) {
    const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4', lookup: numericLookup });
    let failure: Error | undefined;
    const fail = (error: Error) => {
      failure = error;
    };
    socket.once('error', fail);
    socket.bind({ port, exclusive: true, ...(from === undefined ? {} : { address: from }) });
    socket.off('error', fail);
    if (failure !== undefined) {
      socket.close();
      throw failure;
    }
    return socket;
  },
};
