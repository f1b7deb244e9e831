/** The sockets through which one fence sends commands ("orders") to the kernel fallback (messages.ts). */
import { parseAddress } from '../../../core/protocol/address.ts';
import { LOOPBACK } from '../kernel/self-test.ts';
import { sockaddr } from '../sockaddr.ts';
import {
  type Family,
  markSocket,
  SO_BINDTODEVICE,
  SOCK_DGRAM,
  SOL_SOCKET,
  SocketGroup,
  type Syscalls,
} from '../syscalls.ts';
import { encodeOrder, type KernelNote, MESSAGE_BYTES, NUMBER_BITS, ORDER, testOrder } from './messages.ts';

/** Commands are sent to the discard port on lo. */
const DISCARD_PORT = 9;
const TO_RULES = sockaddr(parseAddress(LOOPBACK[4]) as Uint8Array, DISCARD_PORT);

export interface HoldChannel {
  /** Sends a command to the nftables rules, and returns whether they acknowledged it. */
  give(order: number, number?: number): boolean;
  /**
   * Sends the nftables rules a command that concerns one member. The command is a datagram addressed to that member.
   * Call this method only after the method `give` has returned true, which proves that the installed rules include the
   * kernel fallback. Other rules would mistake the datagram for gossip, and redirect it to the fence.
   */
  giveAbout(order: number, address: string): boolean;
  /** Returns 0 if the note was never written. */
  read(note: KernelNote): number;
  close(): void;
}

/** Opens the sockets. On failure it closes them all and throws a SystemError. */
export function openHoldChannel(calls: Syscalls, port: number, families: readonly Family[]): HoldChannel {
  const sockets = new SocketGroup(calls);
  const open = (family: Family, mark: number): number => {
    const fd = sockets.open(family, SOCK_DGRAM);
    calls.setBytes(fd, SOL_SOCKET, SO_BINDTODEVICE, Buffer.from('lo\0'));
    markSocket(calls, fd, mark);
    return fd;
  };
  try {
    const toRules = open(4, calls.marks.toRules);
    // A command about one member goes to that member's address, so it needs the mark `toFence` to be routed to lo.
    const aboutMembers = new Map(families.map((family) => [family, open(family, calls.marks.toFence)]));
    const renewal = encodeOrder(port, ORDER.renew);
    const isTaken = (fd: number, message: Buffer, to: Uint8Array): boolean =>
      calls.sendto(fd, message, MESSAGE_BYTES, to) < 0 && calls.errno() === 'EPERM';
    const give = (order: number, number?: number): boolean => {
      const message = order === ORDER.renew ? renewal : encodeOrder(port, order, number);
      return isTaken(toRules, message, TO_RULES);
    };
    return {
      give,
      giveAbout(order, address) {
        const fd = aboutMembers.get(address.includes(':') ? 6 : 4);
        const bytes = parseAddress(address);
        if (fd === undefined || bytes === undefined) return false;
        return isTaken(fd, encodeOrder(port, order), sockaddr(bytes, DISCARD_PORT));
      },
      read(note) {
        let number = 0;
        for (let bit = 0; bit < NUMBER_BITS; bit++) if (give(testOrder(note), 2 ** bit)) number += 2 ** bit;
        return number;
      },
      close: () => sockets.close(),
    };
  } catch (error) {
    sockets.close();
    throw error;
  }
}
