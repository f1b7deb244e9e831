/**
 * The system calls that Node.js does not offer. They are made through koffi, an FFI whose npm package includes its
 * binary. Sockets are plain file descriptors here, and the code that opens one must close it.
 */
import { openSync } from 'node:fs';
import { constants, endianness } from 'node:os';
import { StartError } from '../contract.ts';
import type { Md5 } from '../tcp/packet-scan.ts';
import { POD_LAYOUT } from './kernel/layout.ts';

/** An IP version. */
export type Family = 4 | 6;

export const AF_INET = 2;
export const AF_INET6 = 10;
export const SOCK_STREAM = 1;
export const SOCK_DGRAM = 2;
export const SOCK_RAW = 3;
const SOCK_NONBLOCK_CLOEXEC = 0x80800;
export const IPPROTO_RAW = 255;

const AF_NETLINK = 16;
export const AF_PACKET = 17;

export const SOL_SOCKET = 1;
export const SO_REUSEADDR = 2;
export const SO_TYPE = 3;
export const SO_ERROR = 4;
export const SO_SNDBUF = 7;
export const SO_RCVBUF = 8;
const SO_LINGER = 13;
export const SO_REUSEPORT = 15;
export const SO_BINDTODEVICE = 25;
export const SO_ATTACH_FILTER = 26;
export const SO_DETACH_FILTER = 27;
export const SO_MARK = 36;
export const SO_MEMINFO = 55;

export const SOL_IP = 0;
export const IP_MTU = 14;
export const IP_TRANSPARENT = 19;
export const IP_RECVORIGDSTADDR = 20;
export const IP_NODEFRAG = 22;
export const IP_BIND_ADDRESS_NO_PORT = 24;

export const SOL_IPV6 = 41;
export const IPV6_MTU = 24;
export const IPV6_V6ONLY = 26;
export const IPV6_RECVORIGDSTADDR = 74;
export const IPV6_TRANSPARENT = 75;

export const SOL_TCP = 6;
export const TCP_NODELAY = 1;
const TCP_DEFER_ACCEPT = 9;
export const TCP_INFO = 11;
/** The shortest timeout that TCP_DEFER_ACCEPT supports. */
const DEFER_SECONDS = 1;

const MSG_PEEK = 0x2;
const MSG_DONTWAIT = 0x40;
const MSG_DONTWAIT_NOSIGNAL = 0x4040;
const MSG_MORE = 0x8000;
const SHUT_WR = 1;
const SPLICE_F_NONBLOCK = 2;

export const EPOLLIN = 0x1;
export const EPOLLOUT = 0x4;
export const EPOLLERR = 0x8;
export const EPOLLHUP = 0x10;
export const EPOLLRDHUP = 0x2000;
/** Edge-triggered mode: epoll reports each change once, instead of reporting the current state at every wait. */
export const EPOLLET = 0x8000_0000;
const EPOLL_CLOEXEC = 0x80000;
const EPOLL_CTL_ADD = 1;
const EPOLL_CTL_MOD = 3;

/** struct epoll_event {events u32, data u64} is packed only on x64. */
export const EPOLL_DATA_AT = process.arch === 'x64' ? 4 : 8;
export const EPOLL_EVENT_BYTES = EPOLL_DATA_AT + 8;

const SYS_SECCOMP = process.arch === 'x64' ? 317 : 277;
const SECCOMP_SET_MODE_FILTER = 1;
const SECCOMP_FILTER_FLAG_TSYNC = 1;
/** Without it, Linux before 5.16 turns on a costly speculation mitigation for a process that has a filter. */
const SECCOMP_FILTER_FLAG_SPEC_ALLOW = 4;

const CLONE_NEWNET = 0x4000_0000;

const LINUX_CAPABILITY_VERSION_3 = 0x2008_0522;

/** The architectures for which these constants and layouts are valid (64-bit, little-endian). */
const ARCHITECTURES: ReadonlySet<string> = new Set(['x64', 'arm64']);

/** If an errno has two names, the first is used: EAGAIN, not EWOULDBLOCK. */
const ERRNO_NAMES = new Map(
  Object.entries(constants.errno)
    .map(([name, value]) => [value, name] as const)
    .reverse(),
);

export interface Pipe {
  readonly readFd: number;
  readonly writeFd: number;
}

export type Syscalls = ReturnType<typeof bindCalls>;

let loading: Promise<Syscalls> | undefined;

/** Loads koffi once per thread, and binds the calls. Rejects with a StartError that describes what is missing. */
export function loadSyscalls(): Promise<Syscalls> {
  loading ??= load();
  return loading;
}

async function load(): Promise<Syscalls> {
  if (process.platform !== 'linux') throw new StartError('not_linux', 'this is not Linux');
  if (!ARCHITECTURES.has(process.arch) || endianness() !== 'LE') {
    throw new StartError('architecture', `the processor is ${process.arch}, but x64 or arm64 is required`);
  }
  let koffi: typeof import('koffi');
  try {
    // koffi is a CommonJS package. Its functions are on the default export, which its types omit.
    const loaded: unknown = await import('koffi');
    koffi = (loaded as { readonly default: typeof import('koffi') }).default;
  } catch (cause) {
    throw new StartError(
      'koffi_missing',
      'koffi or its binary for this platform is missing (optional packages: install without --omit=optional)',
      { cause },
    );
  }
  tuneMalloc(koffi);
  return bindCalls(koffi);
}

/** Constants from glibc's malloc.h. */
const M_MMAP_THRESHOLD = -3;
const M_ARENA_MAX = -8;
const MMAP_FROM_BYTES = 128 * 1024;
const ARENAS_MAX = 2;
/** How often freed memory is returned to the kernel. */
const TRIM_EVERY_MS = 20_000;

/**
 * Tunes glibc's malloc to use less memory. A fence's tables and queues are large and mostly empty. The empty parts cost
 * nothing as long as each allocation has its own mmap. By default, glibc gradually raises its mmap threshold, and then
 * places such allocations in its heap and zeroes them. So this function sets a constant threshold. It also limits the
 * number of heaps, which is one per thread by default. It uses `mallopt` because glibc ignores the equivalent
 * environment variables for a binary with file capabilities.
 */
function tuneMalloc(koffi: typeof import('koffi')): void {
  try {
    const mallopt: Call = koffi.load(null).func('int mallopt(int, int)');
    mallopt(M_MMAP_THRESHOLD, MMAP_FROM_BYTES);
    mallopt(M_ARENA_MAX, ARENAS_MAX);
    // Periodically return freed memory to the kernel. V8's compilers free megabytes in the middle of a heap, and by
    // itself glibc releases only the top of a heap. This timer fires only in the main thread.
    const trim: Call = koffi.load(null).func('int malloc_trim(size_t)');
    setInterval(() => trim(0), TRIM_EVERY_MS).unref();
  } catch {
    // C libraries other than glibc may lack these functions.
  }
}

/** A C function as koffi binds it. */
type Call = (...values: (number | Uint8Array)[]) => number;

/**
 * Binds the system calls. Unless documented otherwise, a call that returns a number returns -1 on failure, and `errno`
 * gives the reason. A call that returns nothing throws a SystemError.
 *
 * koffi passes a buffer's own memory, not a copy. Calls that are made for each read, wait or batch take the buffer's
 * address as a number instead (`address`), because koffi is faster with numbers.
 */
function bindCalls(koffi: typeof import('koffi')) {
  const libc = koffi.load(null);
  const bind = (prototype: string): Call => libc.func(prototype);
  const raw = {
    socket: bind('int socket(int, int, int)'),
    setsockopt: bind('int setsockopt(int, int, int, void *, uint)'),
    getsockopt: bind('int getsockopt(int, int, int, void *, void *)'),
    bind: bind('int bind(int, void *, uint)'),
    connect: bind('int connect(int, void *, uint)'),
    listen: bind('int listen(int, int)'),
    accept: bind('int accept4(int, void *, void *, int)'),
    getsockname: bind('int getsockname(int, void *, void *)'),
    shutdown: bind('int shutdown(int, int)'),
    close: bind('int close(int)'),
    send: bind('long send(int, void *, size_t, int)'),
    sendto: bind('long sendto(int, void *, size_t, int, void *, uint)'),
    recv: bind('long recv(int, size_t, size_t, int)'),
    peek: bind('long recv(int, void *, size_t, int)'),
    recvmmsg: bind('int recvmmsg(int, size_t, uint, int, size_t)'),
    sendmmsg: bind('int sendmmsg(int, size_t, uint, int)'),
    pipe: bind('int pipe2(void *, int)'),
    splice: bind('long splice(int, size_t, int, size_t, size_t, uint)'),
    eventfd: bind('int eventfd(uint, int)'),
    read: bind('long read(int, void *, size_t)'),
    epollCreate: bind('int epoll_create1(int)'),
    epollCtl: bind('int epoll_ctl(int, int, int, void *)'),
    epollWait: bind('int epoll_wait(int, size_t, int, int)'),
    capget: bind('int capget(void *, void *)'),
    capset: bind('int capset(void *, void *)'),
    setns: bind('int setns(int, int)'),
    // The C library has no function for seccomp(2).
    syscall: bind('long syscall(long, long, long, void *)'),
  };
  const errno = (): string => ERRNO_NAMES.get(koffi.errno()) ?? `errno ${koffi.errno()}`;
  const must = (call: string, result: number): number => {
    if (result < 0) throw new SystemError(call, errno());
    return result;
  };
  const int = Buffer.alloc(4);
  const length = Buffer.alloc(4);
  const long = Buffer.alloc(8);
  const event = Buffer.alloc(EPOLL_EVENT_BYTES);
  const epollCtl = (operation: number, epoll: number, fd: number, events: number, low: number, high: number): void => {
    event.writeUInt32LE(events >>> 0, 0);
    event.writeUInt32LE(low >>> 0, EPOLL_DATA_AT);
    event.writeUInt32LE(high >>> 0, EPOLL_DATA_AT + 4);
    must('epoll_ctl', raw.epollCtl(epoll, operation, fd, event));
  };
  return {
    /** Returns the errno name of this thread's last failed call. */
    errno,
    /**
     * Returns the address of a buffer's memory. The address does not keep the buffer alive, so hold a reference to the
     * buffer while the address is in use.
     */
    address: (buffer: Uint8Array): number => Number(koffi.address(buffer)),
    /** Undefined if this Node.js binary does not export OpenSSL's MD5. */
    md5: bindMd5((prototype) => libc.func(prototype)),

    /** Opens a non-blocking, close-on-exec socket. Throws a SystemError. */
    socket: (family: Family, type: number, protocol = 0): number =>
      must('socket', raw.socket(family === 4 ? AF_INET : AF_INET6, type | SOCK_NONBLOCK_CLOEXEC, protocol)),
    /** Opens a netlink socket. Throws a SystemError. */
    netlink: (protocol: number): number =>
      must('socket', raw.socket(AF_NETLINK, SOCK_DGRAM | SOCK_NONBLOCK_CLOEXEC, protocol)),
    /**
     * Opens an AF_PACKET socket, which sends IP packets directly to a network interface. It receives nothing. Throws a
     * SystemError.
     */
    packetSocket: (): number => must('socket', raw.socket(AF_PACKET, SOCK_DGRAM | SOCK_NONBLOCK_CLOEXEC, 0)),
    /**
     * Whether a later process of the same user may bind the same ports while this process still has them open. That
     * lets the later process take over.
     */
    sharesPorts: false,
    /** The packet marks for these sockets. The nftables rules in the sockets' network namespace use these values. */
    marks: POD_LAYOUT.marks,
    /** Runs `work`, which must be synchronous, in the network namespace where `socket` opens sockets. */
    inside: <T>(work: () => T): T => work(),
    /** Moves this thread, and no other, to the network namespace `fd`. Throws a SystemError. */
    enterNamespace: (fd: number): void => void must('setns', raw.setns(fd, CLONE_NEWNET)),
    setInt(fd: number, level: number, option: number, value: number): void {
      int.writeInt32LE(value);
      must('setsockopt', raw.setsockopt(fd, level, option, int, int.length));
    },
    setBytes(fd: number, level: number, option: number, value: Uint8Array): void {
      must('setsockopt', raw.setsockopt(fd, level, option, value, value.length));
    },
    /** Reads an integer socket option. Returns undefined on failure. */
    getInt(fd: number, level: number, option: number): number | undefined {
      length.writeUInt32LE(int.length);
      return raw.getsockopt(fd, level, option, int, length) < 0 ? undefined : int.readInt32LE();
    },
    /**
     * Copies as much of the option's value as fits into `into`. Returns the number of bytes copied, or undefined on
     * failure.
     */
    getBytes(fd: number, level: number, option: number, into: Uint8Array): number | undefined {
      length.writeUInt32LE(into.length);
      return raw.getsockopt(fd, level, option, into, length) < 0 ? undefined : length.readUInt32LE();
    },
    /** `address` is a sockaddr (sockaddr.ts), as it is in all of these calls. */
    bind(fd: number, address: Uint8Array): void {
      must('bind', raw.bind(fd, address, address.length));
    },
    connect: (fd: number, address: Uint8Array): number => raw.connect(fd, address, address.length),
    listen: (fd: number, backlog: number): number => raw.listen(fd, backlog),
    /**
     * Accepts a connection, and returns its non-blocking, close-on-exec descriptor. Writes the peer's address to
     * `address`, which must have room for SOCKADDR_MAX_BYTES.
     */
    accept(fd: number, address: Uint8Array): number {
      length.writeUInt32LE(address.length);
      return raw.accept(fd, address, length, SOCK_NONBLOCK_CLOEXEC);
    },
    /** Writes the socket's own address to `address`, which must have room for SOCKADDR_MAX_BYTES. */
    getsockname(fd: number, address: Uint8Array): number {
      length.writeUInt32LE(address.length);
      return raw.getsockname(fd, address, length);
    },
    /** Sends the FIN. */
    shutdown: (fd: number): number => raw.shutdown(fd, SHUT_WR),
    close: (fd: number): void => void raw.close(fd),
    /** Makes the next close send a RST. */
    lingerZero: (fd: number): void => void raw.setsockopt(fd, SOL_SOCKET, SO_LINGER, LINGER_ZERO, LINGER_ZERO.length),
    /**
     * Sets TCP_DEFER_ACCEPT, which saves one packet and avoids a wake-up with nothing to read. Failure is ignored.
     *
     * On a listener, accept then returns a connection only once its first bytes or its FIN have arrived. If the client
     * sends nothing, accept returns the connection a second later, when the client replies to the retransmitted SYN-ACK
     * (Linux net/ipv4/tcp_minisocks.c `tcp_check_req`). Only then does the fence count the connection and start its
     * timeouts.
     *
     * On a socket that is about to `connect`, the option delays the final ACK of the handshake. The ACK goes out with
     * the first bytes, or alone 200 ms later (tcp_input.c `tcp_rcv_synsent_state_process`).
     */
    handshakeWithData(fd: number): void {
      int.writeInt32LE(DEFER_SECONDS);
      raw.setsockopt(fd, SOL_TCP, TCP_DEFER_ACCEPT, int, int.length);
    },

    /**
     * Returns how many bytes the kernel accepted, which may be fewer than `bytes.length`. If `closesNext` is true, the
     * kernel delays the last segment until the socket is closed, and sends it with the FIN.
     */
    send: (fd: number, bytes: Uint8Array, closesNext = false): number =>
      raw.send(fd, bytes, bytes.length, MSG_DONTWAIT_NOSIGNAL | (closesNext ? MSG_MORE : 0)),
    /** Sends the first `size` bytes. */
    sendto: (fd: number, bytes: Uint8Array, size: number, address: Uint8Array): number =>
      raw.sendto(fd, bytes, size, MSG_DONTWAIT_NOSIGNAL, address, address.length),
    /** Reads up to `size` bytes to the memory address `at`. Returns 0 at the end of the stream. */
    recv: (fd: number, at: number, size: number): number => raw.recv(fd, at, size, 0),
    /** Returns 1 if a byte is available, without consuming it, or 0 at the end of the stream. */
    peek: (fd: number): number => raw.peek(fd, int, 1, MSG_PEEK),
    /** `headers` is the memory address of `count` mmsghdr structures (batch.ts). The same goes for `sendmmsg`. */
    recvmmsg: (fd: number, headers: number, count: number): number => raw.recvmmsg(fd, headers, count, MSG_DONTWAIT, 0),
    sendmmsg: (fd: number, headers: number, count: number): number =>
      raw.sendmmsg(fd, headers, count, MSG_DONTWAIT_NOSIGNAL),

    /** Opens a pipe, non-blocking and close-on-exec. Undefined on failure. */
    pipe: (): Pipe | undefined =>
      raw.pipe(long, SOCK_NONBLOCK_CLOEXEC) < 0
        ? undefined
        : { readFd: long.readInt32LE(0), writeFd: long.readInt32LE(4) },
    /** Moves up to `size` bytes between a socket and a pipe, without copying them. */
    splice: (from: number, to: number, size: number): number => raw.splice(from, 0, to, 0, size, SPLICE_F_NONBLOCK),
    read: (fd: number, into: Uint8Array): number => raw.read(fd, into, into.length),

    /** Throws a SystemError. */
    eventfd: (): number => must('eventfd', raw.eventfd(0, SOCK_NONBLOCK_CLOEXEC)),
    /** Sets an eventfd back to zero. */
    clearEventfd: (fd: number): void => void raw.read(fd, long, long.length),
    /** Throws a SystemError. */
    epollCreate: (): number => must('epoll_create1', raw.epollCreate(EPOLL_CLOEXEC)),
    /** `low` and `high` are the two halves of the data that is returned with each event. */
    epollAdd: (epoll: number, fd: number, events: number, low: number, high: number): void =>
      epollCtl(EPOLL_CTL_ADD, epoll, fd, events, low, high),
    epollChange: (epoll: number, fd: number, events: number, low: number, high: number): void =>
      epollCtl(EPOLL_CTL_MOD, epoll, fd, events, low, high),
    /** Blocks the thread. Returns how many events it wrote to the address `events`, or 0 on a timeout or a signal. */
    epollWait: (epoll: number, events: number, max: number, timeoutMs: number): number =>
      Math.max(0, raw.epollWait(epoll, events, max, timeoutMs)),

    /**
     * Makes a permitted capability effective in this thread and in threads that it starts. Returns false when it is not
     * permitted.
     */
    raiseCapability(bit: number): boolean {
      // `header` is a cap_user_header {version u32, pid i32}. `data` holds two cap_user_data structs {effective,
      // permitted, inheritable: u32}, each of which covers 32 capabilities.
      const header = Buffer.alloc(8);
      header.writeUInt32LE(LINUX_CAPABILITY_VERSION_3);
      const data = Buffer.alloc(24);
      if (raw.capget(header, data) < 0) return false;
      const at = (bit >> 5) * 12;
      data.writeUInt32LE((data.readUInt32LE(at) | (1 << (bit & 31))) >>> 0, at);
      return raw.capset(header, data) === 0;
    },
    /** `program` is a struct sock_fprog. */
    installSeccompFilter(program: Buffer, threads: 'all' | 'calling'): void {
      const flags = SECCOMP_FILTER_FLAG_SPEC_ALLOW | (threads === 'all' ? SECCOMP_FILTER_FLAG_TSYNC : 0);
      // A positive result is the ID of a thread that cannot take the filter. No thread has it then.
      if (must('seccomp', raw.syscall(SYS_SECCOMP, SECCOMP_SET_MODE_FILTER, flags, program)) > 0)
        throw new SystemError('seccomp', 'ESRCH');
    },
  };
}

const CAP_NET_ADMIN = 12;

/**
 * Sets the mark that the kernel rules see on a socket's packets. Since Linux 5.17, NET_RAW is enough for that. Earlier
 * kernels require NET_ADMIN, so on those this function makes NET_ADMIN effective in the calling thread. Throws a
 * StartError if NET_ADMIN is needed but not permitted, and a SystemError for other failures.
 */
export function markSocket(calls: Syscalls, fd: number, mark: number): void {
  try {
    calls.setInt(fd, SOL_SOCKET, SO_MARK, mark);
  } catch (cause) {
    if ((cause as SystemError).code !== 'EPERM') throw cause;
    if (!calls.raiseCapability(CAP_NET_ADMIN)) throw new StartError('mark_refused', MARK_REFUSED, { cause });
    calls.setInt(fd, SOL_SOCKET, SO_MARK, mark);
  }
}

const MARK_REFUSED =
  'the kernel refuses SO_MARK, which needs CAP_NET_ADMIN before Linux 5.17. ' +
  'For a sidecar, use `ringfence inject --net-admin`, or set the chart value webhook.netAdmin=true and recreate the pod. ' +
  'For a container that is not a sidecar, add NET_ADMIN to its capabilities (cap_add in Compose). ' +
  'On a host, start with `setpriv --inh-caps +net_raw,+net_admin --ambient-caps +net_raw,+net_admin`';

/** The descriptor of this thread's own network namespace, opened when another namespace is first used. */
let home: number | undefined;

/**
 * Returns system calls that operate in another network namespace, given by the descriptor `fd`. If `fd` is undefined,
 * they operate in the thread's own namespace.
 *
 * A new socket belongs to the thread's current namespace, so the thread switches namespaces to open one. Switching
 * takes microseconds, and affects only this thread. The thread needs SYS_ADMIN to be effective, and also NET_RAW to
 * mark the socket.
 */
export function inNamespace(calls: Syscalls, fd: number | undefined): Syscalls {
  if (fd === undefined) return calls;
  home ??= openSync('/proc/thread-self/ns/net', 'r');
  const back = home;
  const inside = <T>(work: () => T): T => {
    calls.enterNamespace(fd);
    try {
      return work();
    } finally {
      calls.enterNamespace(back);
    }
  };
  return {
    ...calls,
    sharesPorts: true,
    inside,
    socket(...options) {
      const socket = inside(() => calls.socket(...options));
      try {
        // Mark the socket, because the kernel rules cannot see this process's uid in a pod that has its own user
        // namespace.
        markSocket(calls, socket, calls.marks.fence);
        return socket;
      } catch (error) {
        calls.close(socket);
        throw error;
      }
    },
    netlink: (protocol) => inside(() => calls.netlink(protocol)),
    packetSocket: () => inside(calls.packetSocket),
  };
}

/** Sockets that are closed together. Declare the group with `using`, or call `close`. */
export class SocketGroup implements Disposable {
  readonly #calls: Syscalls;
  readonly #fds: number[] = [];

  constructor(calls: Syscalls) {
    this.#calls = calls;
  }

  /** Throws a SystemError. */
  open(family: Family, type: number, protocol = 0): number {
    const fd = this.#calls.socket(family, type, protocol);
    this.#fds.push(fd);
    return fd;
  }

  close(): void {
    for (const fd of this.#fds.splice(0)) this.#calls.close(fd);
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** struct linger {onoff i32, linger i32}: enabled, with a timeout of 0. */
const LINGER_ZERO = Buffer.from(new Int32Array([1, 0]).buffer);

export class SystemError extends Error {
  override readonly name = 'SystemError';
  /** The name of its errno. */
  readonly code: string;
  constructor(call: string, code: string) {
    super(`${call}: ${code}`);
    this.code = code;
  }
}

const DIGEST_BYTES = 16;
/** The MD5 digest of "abc" (RFC 1321, A.5). */
const OF_ABC = '900150983cd24fb0d6963f7d28e17f72';

/**
 * Binds the one-shot MD5 function of the OpenSSL inside Node.js (openssl/md5.h `MD5`). For a packet of a few hundred
 * bytes, node:crypto takes nearly twice as long. Returns undefined if Node.js was built without the function (`bind`
 * throws), or if the symbol `MD5` turns out to be a different function.
 */
export function bindMd5(bind: (prototype: string) => Call): Md5 | undefined {
  let call: Call;
  try {
    call = bind('size_t MD5(void *, size_t, void *)');
  } catch {
    return undefined;
  }
  const into = Buffer.from(new ArrayBuffer(DIGEST_BYTES));
  const md5: Md5 = (bytes) => {
    call(bytes, bytes.length, into);
    return new Uint8Array(into);
  };
  return Buffer.from(md5(Buffer.from('abc'))).toString('hex') === OF_ABC ? md5 : undefined;
}
