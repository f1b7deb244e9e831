/**
 * The constants, structure layouts and prototypes that the product has written by hand, compared with the headers of Linux and glibc by a C compiler for each
 * processor. Nothing is linked or run.
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { compileFunction } from 'node:vm';
import { buildSync } from 'esbuild';
import t from 'tap';
import { SECCOMP_RULES } from '../../src/modes/gateway/node/seccomp-filter.ts';
import { requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const COMPILERS = { x64: 'x86_64-linux-gnu-gcc', arm64: 'aarch64-linux-gnu-gcc' } as const;
type Processor = keyof typeof COMPILERS;

const HEADERS = [
  ...['stddef', 'fcntl', 'malloc', 'sched', 'unistd', 'netinet/in', 'sys/epoll', 'sys/eventfd', 'sys/socket'],
  ...['errno', 'signal', 'sys/mman', 'sys/syscall', 'asm/ioctls', 'asm/termbits', 'linux/audit', 'linux/seccomp'],
  ...['bpf', 'capability', 'filter', 'inet_diag', 'rtnetlink', 'sock_diag', 'tcp'].map((name) => `linux/${name}`),
];
const SYSCALLS = 'src/proxy/transparent/syscalls.ts';

const size = (struct: string) => `sizeof(struct ${struct})`;
const at = (struct: string, field: string) => `offsetof(struct ${struct}, ${field})`;
const inMessage = (field: string) => `NLMSG_HDRLEN + ${at('inet_diag_msg', field)}`;
const inRequest = (field: string) => `NLMSG_HDRLEN + ${at('inet_diag_req_v2', field)}`;
const sameNames = (...names: readonly string[]) => Object.fromEntries(names.map((name) => [name, name]));
const constantsOf = (file: string) =>
  [...readFileSync(file, 'utf8').matchAll(/^(?:export )?const ([A-Z][A-Z0-9_]*) = /gm)].map(([, name = '']) => name);

/** The constants of syscalls.ts that are our own choice, or no numbers. A new one must be named here, or is compared with the headers. */
const OURS = [
  ...['DEFER_SECONDS', 'ERRNO_NAMES', 'MMAP_FROM_BYTES', 'ARENAS_MAX', 'TRIM_EVERY_MS', 'MARK_REFUSED'],
  ...['LINGER_ZERO', 'DIGEST_BYTES', 'OF_ABC'],
];

/** For each file, expressions of its constants and the expressions in C that they must equal. */
const CONSTANTS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  [SYSCALLS]: {
    ...sameNames(...constantsOf(SYSCALLS).filter((name) => !OURS.includes(name))),
    SOCK_NONBLOCK_CLOEXEC: 'SOCK_NONBLOCK | SOCK_CLOEXEC',
    '+SOCK_NONBLOCK_CLOEXEC /* for pipe2 */': 'O_NONBLOCK | O_CLOEXEC',
    '+SOCK_NONBLOCK_CLOEXEC /* for eventfd */': 'EFD_NONBLOCK | EFD_CLOEXEC',
    MSG_DONTWAIT_NOSIGNAL: 'MSG_DONTWAIT | MSG_NOSIGNAL',
    SOL_TCP: 'IPPROTO_TCP',
    SYS_SECCOMP: 'SYS_seccomp',
    EPOLL_DATA_AT: at('epoll_event', 'data'),
    EPOLL_EVENT_BYTES: size('epoll_event'),
    LINUX_CAPABILITY_VERSION_3: '_LINUX_CAPABILITY_VERSION_3',
    'LINGER_ZERO.length': size('linger'),
  },
  'src/proxy/transparent/sockaddr.ts': {
    SOCKADDR_IN_BYTES: size('sockaddr_in'),
    SOCKADDR_IN6_BYTES: size('sockaddr_in6'),
  },
  'src/proxy/transparent/udp/backlog.ts': {
    IPV4_ADDRESS_AT: at('sockaddr_in', 'sin_addr'),
    IPV6_ADDRESS_AT: at('sockaddr_in6', 'sin6_addr'),
  },
  'src/proxy/transparent/udp/batch.ts': {
    MMSGHDR_BYTES: size('mmsghdr'),
    IOVEC_BYTES: size('iovec'),
    'NAMELEN_WORD * 4': at('mmsghdr', 'msg_hdr.msg_namelen'),
    'CONTROLLEN_WORD * 4': at('mmsghdr', 'msg_hdr.msg_controllen'),
    'LENGTH_WORD * 4': at('mmsghdr', 'msg_len'),
  },
  'src/proxy/transparent/udp/packets.ts': { CMSG_HEADER_BYTES: 'CMSG_LEN(0)' },
  'src/proxy/transparent/tcp/raw-socket.ts': { SEND_WINDOW_AT: at('tcp_info', 'tcpi_snd_wnd') },
  'src/proxy/transparent/listeners.ts': {
    ...sameNames('NETLINK_SOCK_DIAG', 'SOCK_DIAG_BY_FAMILY', 'NLMSG_ERROR', 'NLMSG_DONE', 'IPPROTO_TCP'),
    ...sameNames('NLM_F_REQUEST', 'NLM_F_MULTI', 'NLM_F_DUMP'),
    WANTED_PORT_AT: inRequest('id.idiag_sport'),
    WANTED_ADDRESS_AT: inRequest('id.idiag_src'),
    WANTED_COOKIE_AT: inRequest('id.idiag_cookie'),
    HEADER_BYTES: 'NLMSG_HDRLEN',
    REQUEST_BYTES: `NLMSG_LENGTH(${size('inet_diag_req_v2')})`,
    // TCP_LISTEN is in a header of glibc that cannot stand beside linux/tcp.h.
    'STATES[IPPROTO_TCP]': '1 << BPF_TCP_LISTEN',
    'STATES[IPPROTO_UDP]': '1 << BPF_TCP_CLOSE',
    IPPROTO_UDP: 'IPPROTO_UDP',
    QUEUED_AT: inMessage('idiag_rqueue'),
    BACKLOG_AT: inMessage('idiag_wqueue'),
    UID_AT: inMessage('idiag_uid'),
    INODE_AT: inMessage('idiag_inode'),
  },
  'src/proxy/transparent/kernel/rule-changes.ts': {
    ...sameNames('NETLINK_ROUTE', 'AF_NETLINK'),
    'GROUPS[0]': 'RTNLGRP_IPV4_RULE',
    'GROUPS[1]': 'RTNLGRP_IPV6_RULE',
  },
  'src/proxy/transparent/kernel/host-checks.ts': sameNames('CAP_NET_RAW'),
  'src/commands/cli/gateway/run.ts': sameNames('CAP_SYS_ADMIN'),
  'src/modes/gateway/node/seccomp-filter.ts': {
    ...sameNames('EPERM', 'ENOTTY', 'ENOSYS', 'CLONE_NEWNET', 'O_ACCMODE', 'O_RDONLY', 'SIGUSR1', 'F_SETSIG'),
    ...sameNames('O_TRUNC', 'MADV_HWPOISON', 'SECCOMP_RET_ALLOW', 'SECCOMP_RET_ERRNO'),
    ...sameNames('EAFNOSUPPORT', 'AF_UNIX', 'AF_INET', 'AF_INET6', 'AF_NETLINK', 'AF_PACKET'),
    ...sameNames('SOCK_STREAM', 'SOCK_DGRAM', 'SOCK_RAW'),
    ...Object.fromEntries(['IP', 'TCP', 'UDP', 'RAW'].map((name, i) => [`IP_PROTOCOLS[${i}]`, `IPPROTO_${name}`])),
    ...Object.fromEntries(
      ['ROUTE', 'SOCK_DIAG', 'NETFILTER'].map((name, i) => [`NETLINK_PROTOCOLS[${i}]`, `NETLINK_${name}`]),
    ),
    // glibc's header lacks this one.
    'MADV_SOFT_OFFLINE - 1': 'MADV_HWPOISON',
    NEW_NAMESPACES: ['NS', 'CGROUP', 'UTS', 'IPC', 'USER', 'PID', 'NET'].map((kind) => `CLONE_NEW${kind}`).join(' | '),
    O_CREAT_EXCL: 'O_CREAT | O_EXCL',
    ...Object.fromEntries(
      ['TCGETS', 'TCGETS2', 'TIOCGWINSZ', 'FIONREAD', 'FIONBIO', 'FIOCLEX'].map((name, i) => [
        `HARMLESS_IOCTLS[${i}]`,
        name,
      ]),
    ),
    'AUDIT_ARCH.x64': 'AUDIT_ARCH_X86_64',
    'AUDIT_ARCH.arm64': 'AUDIT_ARCH_AARCH64',
    NUMBER_AT: at('seccomp_data', 'nr'),
    ARCH_AT: at('seccomp_data', 'arch'),
    ARGUMENTS_AT: at('seccomp_data', 'args'),
  },
  'src/proxy/flood/bpf.ts': {
    INSTRUCTIONS_MAX: 'BPF_MAXINSNS',
    INSTRUCTION_BYTES: size('sock_filter'),
    PROGRAM_BYTES: size('sock_fprog'),
    'NETWORK_AT | 0': 'SKF_NET_OFF',
    'INTERFACE_INDEX | 0': 'SKF_AD_OFF + SKF_AD_IFINDEX',
    'RANDOM | 0': 'SKF_AD_OFF + SKF_AD_RANDOM',
    MEMINFO_BYTES: '4 * (SK_MEMINFO_DROPS + 1)',
    DROPS_AT: '4 * SK_MEMINFO_DROPS',
    'BPF.loadWord': 'BPF_LD | BPF_W | BPF_ABS',
    'BPF.loadHalf': 'BPF_LD | BPF_H | BPF_ABS',
    'BPF.loadByte': 'BPF_LD | BPF_B | BPF_ABS',
    'BPF.loadLength': 'BPF_LD | BPF_W | BPF_LEN',
    'BPF.and': 'BPF_ALU | BPF_AND | BPF_K',
    'BPF.shiftRight': 'BPF_ALU | BPF_RSH | BPF_K',
    'BPF.jump': 'BPF_JMP | BPF_JA',
    'BPF.jumpEqual': 'BPF_JMP | BPF_JEQ | BPF_K',
    'BPF.jumpGreater': 'BPF_JMP | BPF_JGT | BPF_K',
    'BPF.jumpGreaterOrEqual': 'BPF_JMP | BPF_JGE | BPF_K',
    'BPF.ret': 'BPF_RET | BPF_K',
  },
};

/** Offsets that the code has as plain numbers. Other tests show that the code suits this machine's kernel; this shows that both processors agree. */
const OFFSETS: Readonly<Record<string, Readonly<Record<string, number>>>> = {
  sockaddr_in: { sin_family: 0, sin_port: 2, sin_addr: 4 },
  sockaddr_in6: { sin6_family: 0, sin6_port: 2, sin6_addr: 8, sin6_scope_id: 24 },
  sockaddr_nl: { nl_family: 0, nl_groups: 8 },
  msghdr: { msg_name: 0, msg_iov: 16, msg_iovlen: 24, msg_control: 32 },
  iovec: { iov_base: 0, iov_len: 8 },
  cmsghdr: { cmsg_len: 0, cmsg_level: 8, cmsg_type: 12 },
  epoll_event: { events: 0 },
  linger: { l_onoff: 0, l_linger: 4 },
  nlmsghdr: { nlmsg_len: 0, nlmsg_type: 4, nlmsg_flags: 6 },
  inet_diag_req_v2: { sdiag_family: 0, sdiag_protocol: 1, idiag_states: 4, 'id.idiag_sport': 8 },
  sock_filter: { code: 0, jt: 2, jf: 3, k: 4 },
  sock_fprog: { len: 0, filter: 8 },
  __user_cap_header_struct: { version: 0, pid: 4 },
  __user_cap_data_struct: { effective: 0 },
};
const OTHER_FACTS = [
  `${size('__user_cap_data_struct')} == 12 && _LINUX_CAPABILITY_U32S_3 == 2`,
  `${size('sockaddr_nl')} == 12`,
  'CMSG_ALIGN(1) == 8 && NLMSG_ALIGN(1) == 4',
  'IP_ORIGDSTADDR == IP_RECVORIGDSTADDR && IPV6_ORIGDSTADDR == IPV6_RECVORIGDSTADDR',
  '__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__',
];

/** glibc has no header for the first two, and the third is OpenSSL's. */
const UNDECLARED = ['capget', 'capset', 'MD5'];

/** The value that each of `expressions` has inside of the module `file`, where node runs on `processor`. */
function evaluate(file: string, expressions: readonly string[], processor: Processor): readonly number[] {
  const contents = `${readFileSync(file, 'utf8')}\nexport const evaluated = [${expressions}];`;
  const { outputFiles } = buildSync({
    stdin: { contents, loader: 'ts', resolveDir: join(file, '..') },
    bundle: true,
    write: false,
    platform: 'node',
    packages: 'external',
    define: { 'process.arch': `"${processor}"`, 'import.meta.url': JSON.stringify(import.meta.url) },
  });
  const module = { exports: { evaluated: [] } };
  compileFunction(outputFiles[0]?.text ?? '', ['module', 'require'])(module, createRequire(import.meta.url));
  return module.exports.evaluated;
}

/** Compiles `facts` as static assertions. Gives the compiler's errors. */
function refute(processor: Processor, facts: readonly string[], ...flags: readonly string[]): string {
  const includes = HEADERS.map((name) => `#include <${name}.h>`);
  const input = [...includes, ...facts.map((fact) => `_Static_assert(${fact}, ${JSON.stringify(fact)});`)].join('\n');
  const args = ['-D_GNU_SOURCE', '-fsyntax-only', '-w', ...flags, '-xc', '-'];
  const { status, stderr } = spawnSync(COMPILERS[processor], args, { input, encoding: 'utf8' });
  return status === 0 ? '' : stderr || 'the compiler failed';
}

/** The functions that `text` declares: the type of the result, and then those of the parameters. */
function prototypesIn(text: string, declaration: RegExp): readonly (readonly [string, readonly string[]])[] {
  return [...text.matchAll(declaration)].map(([, result = '', name = '', rest = '']) => [
    name,
    [result, ...rest.split(', ')],
  ]);
}

for (const processor of ['x64', 'arm64'] as const) {
  t.test(processor, { skip: requireTools([COMPILERS[processor]]) }, async (t) => {
    t.equal(
      refute(processor, [processor === 'x64' ? '__x86_64__' : '__aarch64__']),
      '',
      'the compiler is the right one',
    );
    matches(t, refute(processor, ['SO_MARK == 1']), /SO_MARK == 1/, 'and refuses what is false');

    for (const [file, pairs] of Object.entries(CONSTANTS)) {
      const values = evaluate(file, Object.keys(pairs), processor);
      const facts = Object.values(pairs).map((inC, i) => `(${inC}) == ${values[i]}`);
      t.equal(refute(processor, facts), '', `${facts.length} constants of ${file}`);
    }

    const numbers = SECCOMP_RULES.flatMap(({ call, [processor]: number }) =>
      number === undefined ? [] : `SYS_${call} == ${number}`,
    );
    t.equal(refute(processor, numbers), '', `${numbers.length} numbers of system calls`);
    for (const { call } of SECCOMP_RULES.filter((rule) => rule[processor] === undefined))
      matches(t, refute(processor, [`SYS_${call} >= 0`]), /undeclared/, `${processor} has no ${call}`);

    const offsets = Object.entries(OFFSETS).flatMap(([struct, fields]) =>
      Object.entries(fields).map(([field, offset]) => `${at(struct, field)} == ${offset}`),
    );
    t.equal(refute(processor, [...offsets, ...OTHER_FACTS]), '', `${offsets.length} offsets`);

    const listing = join(mkdtempSync(join(tmpdir(), 'ringfence-abi-')), 'prototypes');
    t.teardown(() => rmSync(join(listing, '..'), { recursive: true }));
    refute(processor, [], '-aux-info', listing);
    const declared = new Map(prototypesIn(readFileSync(listing, 'utf8'), /extern (.+?) ?\b(\w+) \((.*)\);$/gm));
    const bound = prototypesIn(readFileSync(SYSCALLS, 'utf8'), /(?:bind|func)\('(\w+) (\w+)\((.*?)\)'\)/g);
    t.strictSame(
      bound.map(([name]) => name).filter((name) => !declared.has(name)),
      UNDECLARED,
    );
    // A variadic function has `...` among its parameters, which has no size. Only `syscall` may be one: on both
    // processors, it takes its integers and pointers from the same registers as any other function.
    const widths = bound.flatMap(([name, ours]) => {
      if (name === 'syscall') return [];
      const theirs = declared.get(name) ?? ours;
      const sizes = ours.map((type, i) => `sizeof(${type}) == sizeof(${theirs[i]}) /* ${name} */`);
      return [`${ours.length} == ${theirs.length} /* the parameters of ${name} */`, ...sizes];
    });
    t.equal(
      refute(processor, widths),
      '',
      `the results and parameters of ${bound.length} prototypes have their widths`,
    );
  });
}
