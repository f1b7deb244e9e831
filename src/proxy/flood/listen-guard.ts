/**
 * Protects the Node.js UDP sockets of listen mode from packet floods (guard.ts). Attaching a socket filter requires the
 * FFI module koffi. Without koffi, the fence must read and reject each packet of a flood itself, but it still counts
 * receive buffer overflows.
 */
import type { Socket as UdpSocket } from 'node:dgram';
import { readdirSync } from 'node:fs';
import { parseAddress } from '../../core/protocol/address.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import { type FenceContext, type FloodOptions, type Rejection, StartError } from '../contract.ts';
import { NODE_TIMERS } from '../timers.ts';
import { readSockaddr, SOCKADDR_MAX_BYTES } from '../transparent/sockaddr.ts';
import { loadSyscalls, SO_TYPE, SOCK_DGRAM, SOL_SOCKET, type Syscalls } from '../transparent/syscalls.ts';
import { FloodGuard } from './guard.ts';
import { watchKernelDrops } from './kernel-drops.ts';

export interface ListenGuard {
  watch(socket: UdpSocket): void;
  /** Call this each time the fence rejects traffic. */
  rejected(rejection: Rejection): void;
  /** Call this when the rules change. Afterwards, the filter drops no packet that the new rules allow. */
  takeRules(): void;
  /** Whether the kernel is currently dropping foreign packets. Undefined if filtering is unavailable. */
  active(): boolean | undefined;
  /** Counts the kernel's drops one last time, so call it before closing the sockets. */
  stop(): void;
}

/**
 * Creates the protection against packet floods. In the following cases it does not filter packets, but it still counts
 * the packets that the kernel drops:
 * - `flood` is omitted, or its limit is 0.
 * - The FFI module koffi is missing. This is also reported as a fault.
 */
export async function createListenGuard(context: FenceContext, flood?: FloodOptions): Promise<ListenGuard> {
  if (flood === undefined || flood.packetsPerSecond === 0) return countingGuard(context);
  try {
    return filteringGuard(context, flood, await loadSyscalls());
  } catch (error) {
    if (!(error instanceof StartError)) throw error;
    const message = `the flood guard is unavailable, so a packet flood uses more CPU: ${error.message}`;
    context.onFault({ code: 'flood_guard_missing', message });
    return countingGuard(context);
  }
}

function filteringGuard(context: FenceContext, flood: FloodOptions, calls: Syscalls): ListenGuard {
  let active = false;
  const guard = new FloodGuard({
    calls,
    timers: NODE_TIMERS,
    now: context.now,
    label: context.label,
    rules: flood.rules(),
    packetsPerSecond: flood.packetsPerSecond,
    loopbackPasses: false,
    counterBuffer: flood.counterBuffer,
    counters: context.counters,
    onActive: (on) => {
      active = on;
    },
    onFault: context.onFault,
  });
  return {
    watch(socket) {
      const found = descriptorsOf(calls, socket);
      guard.watch(found);
      if (found.length > 0) return;
      const message = 'the flood guard is unavailable: /proc/self/fd does not show the socket';
      context.onFault({ code: 'flood_guard_missing', message });
    },
    rejected: (rejection) => guard.rejected(rejection),
    takeRules: () => guard.takeRules(flood.rules()),
    active: () => active,
    stop: () => guard.stop(),
  };
}

function countingGuard({ counters }: FenceContext): ListenGuard {
  const stops: (() => void)[] = [];
  return {
    watch: (socket) => void stops.push(watchKernelDrops(socket.address(), counters)),
    rejected: () => undefined,
    takeRules: () => undefined,
    active: () => undefined,
    stop() {
      for (const stop of stops) stop();
    },
  };
}

/**
 * Returns a list with the file descriptor of a bound socket, or an empty list if the descriptor is not found. Node.js
 * does not expose the descriptor, so this function searches the process's descriptors for one with the socket's
 * address.
 */
function descriptorsOf(calls: Syscalls, socket: UdpSocket): number[] {
  const { address, port } = socket.address();
  const wanted = parseAddress(address);
  const name = Buffer.alloc(SOCKADDR_MAX_BYTES);
  const isWanted = (fd: number): boolean => {
    if (calls.getInt(fd, SOL_SOCKET, SO_TYPE) !== SOCK_DGRAM) return false;
    const bound = calls.getsockname(fd, name) < 0 ? undefined : readSockaddr(name);
    return bound?.port === port && wanted !== undefined && sameBytes(bound.address, wanted);
  };
  try {
    return readdirSync('/proc/self/fd').map(Number).filter(isWanted);
  } catch {
    return [];
  }
}
