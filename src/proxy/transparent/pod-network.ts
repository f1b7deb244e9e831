/**
 * Opens sockets in a pod's network namespace from a process outside the pod. The thread enters the namespace for each
 * socket, which needs SYS_ADMIN.
 */
import { createSocket } from 'node:dgram';
import { closeSync, openSync } from 'node:fs';
import { Socket } from 'node:net';
import { parseAddress } from '../../core/protocol/address.ts';
import { hasIpv6, numericLookup } from '../addresses.ts';
import type { Network } from '../network.ts';
import { sockaddr } from './sockaddr.ts';
import { WILDCARD } from './sockets.ts';
import {
  type Family,
  inNamespace,
  SO_REUSEADDR,
  SO_REUSEPORT,
  SOCK_DGRAM,
  SOCK_STREAM,
  SOL_SOCKET,
  type Syscalls,
} from './syscalls.ts';

export interface PodNetwork extends Network {
  readonly namespace: number;
  /**
   * Opens a TCP socket on `port`, for a server of node:net to take over. The default `address` stands for every address
   * of both families. Throws a SystemError.
   */
  bindStream(port: number, address?: string): number;
  /**
   * Releases the namespace, which would otherwise outlive its pod. The caller must first close all sockets that it
   * opened there.
   */
  close(): void;
}

/** `file` is a namespace file, such as those in /run/netns. Throws if it cannot be opened or entered. */
export function openPodNetwork(calls: Syscalls, file: string): PodNetwork {
  const namespace = openSync(file, 'r');
  const there = inNamespace(calls, namespace);
  let isClosed = false;
  /** Opens a socket and passes it to `open`. If `open` returns without throwing, it takes ownership of the socket. */
  const withSocket = <T>(family: Family, type: number, from: string | undefined, open: (fd: number) => T): T => {
    // After `close`, the number of the namespace's file descriptor may have been reused for another pod's namespace,
    // and the socket would open in that pod.
    if (isClosed) throw new Error("the pod's network namespace is closed");
    const fd = there.socket(family, type);
    try {
      const local = parseAddress(from ?? WILDCARD[family]);
      if (local !== undefined && (from !== undefined || type === SOCK_DGRAM)) there.bind(fd, sockaddr(local, 0));
      return open(fd);
    } catch (error) {
      there.close(fd);
      throw error;
    }
  };
  try {
    // A file in /run/netns exists briefly before a namespace is mounted on it, so check that it can be entered.
    there.inside(() => undefined);
  } catch (error) {
    closeSync(namespace);
    throw error;
  }
  return {
    namespace,
    inside: there.inside,
    connect({ address, port }, from) {
      try {
        return withSocket(address.includes(':') ? 6 : 4, SOCK_STREAM, from, (fd) =>
          new Socket({ fd, allowHalfOpen: true, readable: true, writable: true, manualStart: true } as object).connect(
            port,
            address,
          ),
        );
      } catch (error) {
        return new Socket({ allowHalfOpen: true }).destroy(error as Error);
      }
    },
    datagrams(family, from) {
      return withSocket(family, SOCK_DGRAM, from, (fd) => {
        const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4', lookup: numericLookup });
        return socket.bind({ fd });
      });
    },
    bindStream(port, address = WILDCARD[6]) {
      const local = address === WILDCARD[6] && !there.inside(hasIpv6) ? WILDCARD[4] : address;
      const fd = there.socket(local.includes(':') ? 6 : 4, SOCK_STREAM);
      try {
        there.setInt(fd, SOL_SOCKET, SO_REUSEADDR, 1);
        there.setInt(fd, SOL_SOCKET, SO_REUSEPORT, 1);
        there.bind(fd, sockaddr(parseAddress(local) as Uint8Array, port));
        return fd;
      } catch (error) {
        there.close(fd);
        throw error;
      }
    },
    close() {
      isClosed = true;
      closeSync(namespace);
    },
  };
}
