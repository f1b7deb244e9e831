/**
 * The network namespace of a fence's app. The fence must open all of its main-thread sockets in that namespace. The
 * namespace is either this process's own, or one that the process enters temporarily (transparent/pod-network.ts).
 */
import { createSocket, type Socket as DatagramSocket } from 'node:dgram';
import { connect, type Socket } from 'node:net';
import { numericLookup } from './addresses.ts';
import type { Endpoint } from './contract.ts';

export interface Network {
  /** The namespace's file descriptor, for the engine thread. Undefined for this process's own namespace. */
  readonly namespace: number | undefined;
  /**
   * Runs `work`, which must be synchronous, in the namespace. Any sockets, files under /proc/thread-self/net and child
   * processes that `work` opens or starts stay in that namespace.
   */
  inside<T>(work: () => T): T;
  /**
   * Dials a numeric address, from the local address `from` if given. Failures, immediate or not, are reported as
   * `error` events.
   */
  connect(to: Endpoint, from?: string): Socket;
  /**
   * Opens a UDP socket on an ephemeral port. Throws if it cannot be bound. Some failures are reported later, as `error`
   * events.
   */
  datagrams(family: 4 | 6, from?: string): DatagramSocket;
}

export const OWN_NETWORK: Network = {
  namespace: undefined,
  inside: (work) => work(),
  connect({ address, port }, from) {
    const options = { host: address, port, allowHalfOpen: true, lookup: numericLookup };
    return connect(from === undefined ? options : { ...options, localAddress: from });
  },
  datagrams(family, from) {
    const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4', lookup: numericLookup });
    let failure: Error | undefined;
    const fail = (error: Error) => {
      failure = error;
    };
    socket.once('error', fail);
    socket.bind({ port: 0, exclusive: true, ...(from === undefined ? {} : { address: from }) });
    socket.off('error', fail);
    if (failure !== undefined) {
      socket.close();
      throw failure;
    }
    return socket;
  },
};
