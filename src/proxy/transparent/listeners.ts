/**
 * Queries the kernel for the listeners on a TCP port, as `ss` does (Linux include/uapi/linux/inet_diag.h). The tables
 * under /proc/net have the same data, but to fill them the kernel walks all connections of the machine, which takes
 * milliseconds for each pod.
 *
 *   nlmsghdr            length u32 · type u16 · flags u16 · sequence u32 · port u32
 *   inet_diag_req_v2    family u8 · protocol u8 · extensions u8 · pad u8 · states u32 · inet_diag_sockid
 *   inet_diag_msg       family u8 · state u8 · timer u8 · retransmits u8 · inet_diag_sockid ·
 *                       expires, rqueue, wqueue, uid, inode u32
 *   inet_diag_sockid    source port u16, destination port u16 (network order) · source address, 16 bytes · 28 bytes
 */
import { formatAddress, isV4Mapped, parseAddress } from '../../core/protocol/address.ts';
import { AF_INET, AF_INET6, type Syscalls } from './syscalls.ts';

const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const NLM_F_REQUEST = 0x1;
/** Set on each part of a response that ends with NLMSG_DONE. */
const NLM_F_MULTI = 0x2;
const NLM_F_DUMP = 0x300;
const NLMSG_ERROR = 2;
const NLMSG_DONE = 3;
const HEADER_BYTES = 16;
const REQUEST_BYTES = HEADER_BYTES + 56;
const IPPROTO_TCP = 6;
const IPPROTO_UDP = 17;
/** The socket states to ask for. A UDP socket that receives from anyone has the state TCP_CLOSE. */
const STATES = { [IPPROTO_TCP]: 1 << 10, [IPPROTO_UDP]: 1 << 7 } as const;
/** Offsets from the start of a request. */
const WANTED_PORT_AT = HEADER_BYTES + 8;
const WANTED_ADDRESS_AT = HEADER_BYTES + 12;
const WANTED_COOKIE_AT = HEADER_BYTES + 48;
/** Offsets from the start of a response. */
const PORT_AT = HEADER_BYTES + 4;
const ADDRESS_AT = HEADER_BYTES + 8;
const QUEUED_AT = HEADER_BYTES + 56;
const BACKLOG_AT = HEADER_BYTES + 60;
const UID_AT = HEADER_BYTES + 64;
const INODE_AT = HEADER_BYTES + 68;
/** A port has one or two listeners, and this buffer fits dozens. */
const answer = Buffer.alloc(16 * 1024);

export interface Listener {
  readonly address: string;
  readonly port: number;
  readonly uid: number;
  /** Identifies the socket. A program that restarts gets another one. */
  readonly inode: number;
  /** Whether the accept queue is full, so that the kernel ignores new connections. */
  readonly isFull: boolean;
}

/** Returns the sockets that listen on `port` in the network namespace of `calls`, or undefined if the query fails. */
export function listenersOn(calls: Syscalls, port: number): readonly Listener[] | undefined {
  return socketsOn(calls, IPPROTO_TCP, port)?.map(readListener);
}

/**
 * Returns a function that tests whether `port` has no listener. To list listeners, the kernel walks a table of the
 * whole machine. So the function first looks up the address of the last listener that it found.
 */
export function createClosedPortTest(calls: Syscalls, port: number): () => boolean {
  let lookup: Buffer | undefined;
  return () => {
    if (lookup !== undefined && ask(calls, lookup)?.length === 1) return false;
    const listeners = listenersOn(calls, port);
    lookup = listeners?.[0] && lookupOf(listeners[0]);
    return listeners?.length === 0;
  };
}

function lookupOf({ address, port }: Listener): Buffer {
  const bytes = parseAddress(address) as Uint8Array;
  const isV4 = isV4Mapped(bytes);
  const request = requestFor(NLM_F_REQUEST, isV4 ? AF_INET : AF_INET6, IPPROTO_TCP, port);
  request.set(isV4 ? bytes.subarray(-4) : bytes, WANTED_ADDRESS_AT);
  // INET_DIAG_NOCOOKIE matches any socket.
  request.fill(0xff, WANTED_COOKIE_AT);
  return request;
}

export interface BoundSocket {
  readonly inode: number;
  /** Whether a connection or a datagram is waiting for the socket's program. */
  readonly hasBacklog: boolean;
}

/** Returns the TCP listeners and UDP sockets on `port`. The latter need the kernel module udp_diag. */
export function boundSocketsOn(calls: Syscalls, port: number): readonly BoundSocket[] {
  return ([IPPROTO_TCP, IPPROTO_UDP] as const)
    .flatMap((protocol) => socketsOn(calls, protocol, port) ?? [])
    .map((message) => ({ inode: message.readUInt32LE(INODE_AT), hasBacklog: message.readUInt32LE(QUEUED_AT) > 0 }));
}

type Protocol = keyof typeof STATES;

/** Returns one inet_diag_msg for each socket. */
function socketsOn(calls: Syscalls, protocol: Protocol, port: number): readonly Buffer[] | undefined {
  const sockets: Buffer[] = [];
  for (const family of [AF_INET, AF_INET6]) {
    const found = ask(calls, requestFor(NLM_F_REQUEST | NLM_F_DUMP, family, protocol, port));
    if (found === undefined) return undefined;
    sockets.push(...found);
  }
  return sockets;
}

function requestFor(flags: number, family: number, protocol: Protocol, port: number): Buffer {
  const request = Buffer.alloc(REQUEST_BYTES);
  request.writeUInt32LE(REQUEST_BYTES, 0);
  request.writeUInt16LE(SOCK_DIAG_BY_FAMILY, 4);
  request.writeUInt16LE(flags, 6);
  request.writeUInt8(family, HEADER_BYTES);
  request.writeUInt8(protocol, HEADER_BYTES + 1);
  request.writeUInt32LE(STATES[protocol], HEADER_BYTES + 4);
  request.writeUInt16BE(port, WANTED_PORT_AT);
  return request;
}

function ask(calls: Syscalls, request: Buffer): readonly Buffer[] | undefined {
  let fd = -1;
  try {
    fd = calls.netlink(NETLINK_SOCK_DIAG);
    if (calls.send(fd, request) !== REQUEST_BYTES) return undefined;
    return readAnswer(calls, fd);
  } catch {
    return undefined;
  } finally {
    if (fd >= 0) calls.close(fd);
  }
}

/**
 * Reads the sockets from the kernel's response, or returns undefined on an error. This never has to wait, because the
 * kernel has the next part of the response ready whenever `recv` is called.
 */
function readAnswer(calls: Syscalls, fd: number): readonly Buffer[] | undefined {
  const sockets: Buffer[] = [];
  for (;;) {
    const size = calls.recv(fd, calls.address(answer), answer.length);
    if (size <= 0) return undefined;
    for (let at = 0; at + HEADER_BYTES <= size;) {
      const length = answer.readUInt32LE(at);
      const type = answer.readUInt16LE(at + 4);
      if (type === NLMSG_DONE) return sockets;
      if (type === NLMSG_ERROR || length < HEADER_BYTES) return undefined;
      if (type === SOCK_DIAG_BY_FAMILY) sockets.push(Buffer.from(answer.subarray(at, at + length)));
      if ((answer.readUInt16LE(at + 6) & NLM_F_MULTI) === 0) return sockets;
      at += (length + 3) & ~3;
    }
  }
}

function readListener(message: Buffer): Listener {
  const addressBytes = message.readUInt8(HEADER_BYTES) === AF_INET ? 4 : 16;
  return {
    address: addressOf(message.subarray(ADDRESS_AT, ADDRESS_AT + addressBytes)),
    port: message.readUInt16BE(PORT_AT),
    uid: message.readUInt32LE(UID_AT),
    inode: message.readUInt32LE(INODE_AT),
    isFull: message.readUInt32LE(QUEUED_AT) > message.readUInt32LE(BACKLOG_AT),
  };
}

/** Formats an address of 4 or 16 bytes in network order. */
export function addressOf(bytes: Uint8Array): string {
  return bytes.length === 4 ? bytes.join('.') : formatAddress(bytes);
}
