/**
 * The schema of one fence: the name, default, limits and documentation of every setting. Checks that involve several
 * settings are in rules.ts.
 */

import * as z from 'zod';
import { PEER_PORTS_MAX } from '../../core/gossip/other-ports.ts';
import { NAME_PATTERN_MAX_CHARS, parseCidr } from '../../core/policy/admission.ts';
import { LABEL_MODES, STAGES, TAKES, WHEN_DOWN } from '../../core/policy/stage.ts';
import { DECOMPRESSED_MAX_BYTES, LABEL_MAX_BYTES, USER_STATE_MAX_BYTES } from '../../core/protocol/limits.ts';
import { STRANGER_WAIT_MS } from './lookup-times.ts';
import { admitPods } from './pods-schema.ts';
import {
  DNS_NAME_PATTERN,
  DURATION_PATTERN,
  dnsNameFault,
  formatDuration,
  parseDuration,
  parseEndpoint,
} from './units.ts';

const DURATION_WORDS = 'a duration is a number with ms, s, m or h, such as 500ms, 1.5s or 1m30s';

/** The schema of a duration such as `10s`, which is parsed into milliseconds. */
function duration(fallback: string, minMs: number, maxMs: number, what: string) {
  const range = `${formatDuration(minMs)} to ${formatDuration(maxMs)}`;
  return z
    .string({ error: DURATION_WORDS })
    .regex(DURATION_PATTERN, { error: DURATION_WORDS })
    .transform((text, context) => {
      const ms = parseDuration(text) ?? -1;
      if (ms >= minMs && ms <= maxMs) return ms;
      context.addIssue({ code: 'custom', message: `must be ${range}` });
      return z.NEVER;
    })
    .prefault(fallback)
    .describe(`${what} (${range}).`);
}

const port = (what: string) => z.int().min(1).max(65_535).describe(what);
const count = (fallback: number, max: number, what: string) => z.int().min(1).max(max).default(fallback).describe(what);

/** The schema of an IP address and a port. The value stays a string here, and resolve.ts parses it. */
export const endpoint = (minPort: number) =>
  z.string().refine((text) => (parseEndpoint(text)?.port ?? -1) >= minPort, {
    error: `must be an IP address and a port from ${minPort} to 65535, such as 10.0.0.1:7946 or [fd00::1]:7946`,
  });

const cidr = z.string().refine((text) => parseCidr(text) !== undefined, {
  error: 'must be an IP address, or a CIDR such as 10.0.0.0/8 or fd00::/8',
});

/**
 * A DNS name. It is either plain, or has a prefix and a port as in dskit's `dns+NAME:PORT`. The generated JSON Schema
 * contains only the regular expression, and omits the check in `refine`.
 */
const dnsName = z
  .string()
  .max(253)
  .regex(DNS_NAME_PATTERN, { error: ({ input }) => dnsNameFault(String(input)), abort: true })
  .refine((text) => dnsNameFault(text) === undefined, { error: ({ input }) => dnsNameFault(String(input)) });

const namePattern = z.string().min(1).max(NAME_PATTERN_MAX_CHARS);

/** memberlist limits the label's length in bytes, not characters (label.go LabelMaxSize). */
const cluster = z
  .string()
  .refine((text) => Buffer.byteLength(text) >= 1 && Buffer.byteLength(text) <= LABEL_MAX_BYTES, {
    error: (issue) =>
      `a cluster label must have 1 to ${LABEL_MAX_BYTES} bytes of UTF-8, but this one has ${Buffer.byteLength(String(issue.input))}`,
    params: { hidesValue: true },
  })
  .refine((text) => !/\p{Surrogate}/u.test(text), {
    error: 'a cluster label must be valid UTF-8, but this one has an unpaired surrogate',
    params: { hidesValue: true },
  })
  .describe("The ring's cluster label: 1 to 255 bytes of UTF-8, by convention <release>.<namespace>.");

const tls = z
  .strictObject({
    certFile: z
      .string()
      .default('')
      .describe(
        'PEM certificate chain, presented to peers and the app. It must include the names that members verify.',
      ),
    keyFile: z.string().default('').describe('PEM private key, without a passphrase.'),
    caFile: z.string().default('').describe('PEM CA certificates for verifying members.'),
    clientAuth: z
      .boolean()
      .default(true)
      .describe(
        "Require a CA-signed certificate from every client, including the app. Otherwise, any local process could connect through the fence, and so use the fence's certificate.",
      ),
    verifyServer: z
      .enum(['name', 'chain', 'none'])
      .default('name')
      .describe(
        'How the fence verifies the certificate of a member that it connects to. `name` checks the chain and the name, `chain` checks only the chain, and `none` checks nothing.',
      ),
    serverName: z
      .string()
      .max(253)
      .regex(/^([A-Za-z0-9_*-]+(\.[A-Za-z0-9_-]+)*)?$/, { error: 'must be a DNS name' })
      .default('')
      .describe(
        "The name in every member's certificate (tls_server_name). If empty, a peer's certificate must match the server name that the app sent, or the peer's IP if the app sent none, and the name in the local app's certificate is not checked.",
      ),
    unterminated: z
      .enum(['reject', 'pass'])
      .optional()
      .describe(
        'How to handle TLS connections that the fence does not terminate, at accept or higher. Their cluster label is unreadable. With pass, the default, the allowlist still applies.',
      ),
  })
  .prefault({})
  .describe('TLS termination. The files are reloaded when they change.');

const HOUR_MS = 3_600_000;

/**
 * The default for how many bytes of gossip a fence inspects per second. It is several times the gossip rate of a busy
 * member in a large ring.
 */
const INSPECT_BYTES_PER_SECOND = 8 * 1024 * 1024;

const limits = z
  .strictObject({
    header: duration('5s', 100, HOUR_MS, "Timeout for a connection's header"),
    connect: duration('5s', 100, HOUR_MS, 'Timeout for connecting'),
    idle: duration('60s', 100, 24 * HOUR_MS, 'Idle timeout for connections'),
    streams: count(1024, 65_535, 'Maximum open connections per direction.'),
    streamsPerPeer: count(64, 65_535, 'Maximum open connections per peer address and direction.'),
    sessions: count(
      4096,
      16_384,
      'Maximum UDP sessions: one per peer address and port (in listen mode, one socket each). The oldest is evicted.',
    ),
    sessionIdle: duration('60s', 1_000, 24 * HOUR_MS, 'Idle timeout for UDP sessions'),
    rejectDrain: duration('5s', 0, HOUR_MS, 'How long a rejected connection is drained'),
    rejectDrainBytes: z
      .int()
      .min(0)
      .max(2 ** 30)
      .default(32 * 1024 * 1024)
      .describe('Bytes drained from a rejected connection.'),
    hold: duration(
      '10s',
      100,
      HOUR_MS,
      "How long a connection may be buffered while it is checked. The default is memberlist's TCPTimeout",
    ),
    holdBytes: count(
      32 * 1024 * 1024,
      2 ** 30,
      'Maximum bytes buffered per connection. The default is enough for a push/pull with 20 MiB of app state, plus the member list and compression overhead.',
    ),
    holdBytesTotal: count(
      128 * 1024 * 1024,
      2 ** 32,
      "Total bytes buffered per direction before reading pauses. If one peer uses more than a quarter of this limit, the fence reads that peer's connections one at a time.",
    ),
    pushPullNodes: count(
      65_536,
      1_048_576,
      'Maximum members in one push/pull to the app. memberlist allocates about 112 bytes for each.',
    ),
    userStateBytes: count(
      USER_STATE_MAX_BYTES,
      2 ** 30,
      "Maximum size of the app's state in one inbound push/pull, or of one TCP user message. The default is memberlist v0.6.0's limit. Tempo, Loki, Mimir and apps with an older memberlist, such as Alertmanager 0.35, have no limit of their own.",
    ),
    decompressedBytes: count(
      DECOMPRESSED_MAX_BYTES,
      2 ** 30,
      'Maximum size of one push/pull or message to the app after decompression. The member list counts towards this size.',
    ),
    announcedBytes: count(
      512 * 1024 * 1024,
      2 ** 34,
      'Each connection declares the size of its data, and the app allocates that much memory. This setting limits the total for all open connections, per direction. Above the limit, connections wait and are then rejected. One peer can use a quarter of this limit.',
    ),
    drainGrace: duration('25s', 0, HOUR_MS, 'How long a stopping fence waits for the app to stop'),
    foreignEvidence: duration(
      '10s',
      100,
      HOUR_MS,
      "After a peer sends another cluster's label over TCP, the fence distrusts that peer's unlabelled gossip for this long",
    ),
    dnsRefresh: duration('30s', 1_000, HOUR_MS, 'How often admit.dns is resolved'),
    strangerWait: duration(
      `${STRANGER_WAIT_MS / 1_000}s`,
      0,
      HOUR_MS / 60,
      'How long traffic may wait while the fence looks up an unknown peer. At startup, the same limit applies while the fence asks its peers for their stage',
    ),
    strangerWaitBytes: count(
      4 * 1024 * 1024,
      2 ** 30,
      'Maximum total size, in bytes, of the packets that wait while the fence looks up an unknown peer or determines its stage (see `strangerWait`).',
    ),
    probeInterval: duration(
      '10s',
      100,
      HOUR_MS,
      'How often the fence sends labelled pings to members and polls their fences. Each round covers the next two members in turn. It also covers every member that has changed or that blocks the next stage',
    ),
    settle: duration(
      '30s',
      0,
      HOUR_MS,
      'With `stage: auto`, how long the next stage must stay safe before the fence advances. Jitter adds up to 50%. The wait is divided by three if the allowlist contains only the pods of the ring, and every pod has a fence',
    ),
    mergeWarmUp: duration(
      '60s',
      1_000,
      HOUR_MS,
      'For this long after startup, the fence assumes that every member belongs to this ring, to avoid false merge alarms',
    ),
    inspectBytesPerSecond: z
      .int()
      .min(0)
      .max(2 ** 30)
      .default(INSPECT_BYTES_PER_SECOND)
      .describe(
        'Rate limit for inspecting forwarded gossip. Gossip above the limit is only counted. With 0, the fence cannot list members or detect merges.',
      ),
    floodPacketsPerSecond: z
      .int()
      .min(0)
      .max(10_000_000)
      .default(5_000)
      .describe(
        'If the fence rejects more packets per second than this limit, the kernel starts to drop those packets. It stops when the rate falls below half the limit. This filter needs Linux and the npm package koffi. 0 turns it off.',
      ),
  })
  .prefault({})
  .describe('Timeouts and resource limits.');

const CIDRS_MAX = 4_096;

const USER_NAME = /^(\d{1,9}|[A-Za-z_][\w.@-]{0,63})$/;
const USER_WORDS = 'must be the name or ID of the user that the app runs as, such as consul';

const transparent = z
  .strictObject({
    port: port('The gossip port of the app and its peers.').default(7946),
    peerPorts: z
      .array(port('A gossip port.'))
      .max(PEER_PORTS_MAX)
      .default([])
      .describe('Gossip ports that peers use besides `port`. Outbound traffic to these ports is fenced too.'),
    proxyPort: port(
      'A free port that gossip is redirected to. If the file lists several fences, each one defaults to the next unused port.',
    ).default(17946),
    uid: z
      .int()
      .min(1)
      .max(2 ** 32 - 2)
      .default(7946)
      .describe(
        'The user ID that the fence runs as. Traffic from this user is not intercepted. It must not be 0, or 1337, which Istio uses.',
      ),
    host: z
      .strictObject({
        user: z
          .union(
            [
              z
                .int()
                .min(0)
                .max(2 ** 32 - 2),
              z.string().regex(USER_NAME, { error: USER_WORDS }),
            ],
            { error: USER_WORDS },
          )
          .describe("The app's user name or ID. Only this user's outbound connections are fenced."),
      })
      .optional()
      .describe("Required for an app that uses the host's network namespace."),
    tcpSource: z
      .enum(['peer', 'pod'])
      .default('peer')
      .describe('The source address that the app sees on TCP connections.'),
    whenDown: z
      .enum(WHEN_DOWN)
      .optional()
      .describe(
        'Which gossip the kernel allows while the fence is down or unresponsive. By default, it allows as much as it can while still blocking foreign members. `hold` allows all known members, `open` allows everything, and `closed` allows nothing.',
      ),
    dscpMarks: z
      .boolean()
      .default(true)
      .describe(
        'Set DSCP marks on gossip at `accept` or higher. While the fence is down, the kernel uses the marks to tell a member from another pod or host that reuses its address.',
      ),
    kernelPath: z
      .boolean()
      .default(false)
      .describe(
        'Let most connections between fenced Loki, Tempo or Mimir members bypass the fence while the ring is stable. This saves CPU, but `shield` checks only a sample of connections.',
      ),
  })
  .describe('Intercept gossip in both directions with nftables (Linux). Set this or `listen`.');

const app = z
  .strictObject({
    address: z
      .union([z.literal(''), endpoint(1)], {
        error: 'must be an IP address and a port, such as 127.0.0.1:7947 or [::1]:7947',
      })
      .default('')
      .describe("The app's address:port, in listen mode."),
    sends: z
      .enum(LABEL_MODES)
      .optional()
      .describe(
        '`own` if the app sends the cluster label itself, or `none` if it does not. If you omit `sends`, a fence in transparent mode detects the value. It then also detects `takes` and `wire`, unless you set them. In all other cases, these three settings default to `none`.',
      ),
    takes: z
      .enum(TAKES)
      .optional()
      .describe(
        'What the app accepts: unlabelled gossip (`none`), labelled gossip (`own`), or both. The fence adds or strips the label to match.',
      ),
    transport: z
      .enum(['auto', 'native', 'dskit', 'dskit-tls', 'alertmanager-tls'])
      .default('auto')
      .describe(
        '`auto` detects `native` and `dskit` (Loki, Tempo, Mimir). If the app uses TLS, choose a TLS transport and configure `tls`.',
      ),
  })
  .prefault({})
  .describe('The app behind the fence.');

const admit = z
  .strictObject({
    cidrs: z.array(cidr).max(CIDRS_MAX).default([]).describe('Allowed networks and addresses.'),
    dns: z
      .array(dnsName)
      .max(64)
      .default([])
      .describe(
        'DNS names whose addresses are allowed. The fence looks up A and AAAA records, or SRV records for _service._tcp names. It accepts the prefixes dns+, dnssrv+ and dnssrvnoa+, and ignores ports. Traffic from an unknown peer triggers a new lookup.',
      ),
    pods: admitPods,
    names: z
      .array(namePattern)
      .max(64)
      .default([])
      .describe(
        'Member name patterns (* and ?). The fence rejects unlabelled gossip from an address if none of the known members at that address matches a pattern. Members that match no pattern raise a merge warning and can be quarantined.',
      ),
    grace: duration(
      '60s',
      0,
      24 * HOUR_MS,
      'How long an address stays on the allowlist after it is removed from DNS. The fence also waits this long before it warns about a member that is not on the allowlist, or about a hash ring instance that matches no member',
    ),
  })
  .prefault({})
  .describe('The allowlist for peers that send no cluster label. If empty, every address is allowed.');

export const fenceSchema = z
  .strictObject({
    name: z
      .string()
      .regex(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, {
        error:
          'a fence name must have 1 to 63 lower-case letters, digits and dashes, and must not start or end with a dash',
      })
      .describe("The fence's name in metrics, logs and commands."),
    cluster,
    stage: z
      .enum([...STAGES, 'auto'])
      .optional()
      .describe(
        "`auto` advances whenever the next stage is safe. If unset, the fence takes its stage from the state file, or else from the peers' fences. If it finds no stage, it starts at observe. A fence that must add or strip the cluster label starts at accept instead of observe.",
      ),
    wire: z.enum(LABEL_MODES).optional().describe('Whether members without a fence send the cluster label.'),
    transparent: transparent.optional(),
    listen: endpoint(1)
      .optional()
      .describe(
        'Turns on listen mode: the fence listens on this address:port, and the app advertises it. Listen mode needs no privileges, but filters only inbound gossip. Set either `listen` or `transparent`.',
      ),
    engine: z
      .enum(['auto', 'linux', 'portable'])
      .default('auto')
      .describe(
        'Leave this at auto. Transparent mode always makes Linux system calls directly (portable is rejected), and listen mode always uses Node.js sockets (linux is ignored).',
      ),
    local: z
      .strictObject({ cidrs: z.array(z.string()).max(CIDRS_MAX).default([]), file: z.string().default('') })
      .prefault({})
      .describe('Has no effect. Configure a gateway under `gateway`.'),
    app,
    admit,
    rejectStreams: z
      .enum(['explain', 'reset', 'silent'])
      .default('explain')
      .describe(
        'How the fence rejects TCP connections of the standard memberlist transport (`native`): with a memberlist error, a reset, or a silent close.',
      ),
    shield: z
      .boolean()
      .default(true)
      .describe('At accept or higher, reject messages that crash or overload memberlist.'),
    quarantine: z
      .boolean()
      .optional()
      .describe(
        'If `true`, a fence at accept or higher removes foreign members from gossip, to undo a merge. This needs `limits.inspectBytesPerSecond` above 0. If unset, a gateway still removes pods that it knows belong to other rings. If `false`, nothing is removed.',
      ),
    encryption: z
      .strictObject({
        keyFiles: z
          .array(z.string().min(1))
          .max(16)
          .default([])
          .describe(
            'Files with the gossip keys, reloaded when they change. A file can list base64 or hex keys, one per line. It can also be a Serf, Consul or Nomad keyring, or one raw key. A key has 16, 24 or 32 bytes. The first key is the primary key.',
          ),
        reseal: z
          .enum(['off', 'on'])
          .default('off')
          .describe(
            'Re-encrypt outbound gossip with the cluster label as associated data, so apps with and without label support can share a ring. Give every fence the gossip keys before you turn this on.',
          ),
      })
      .prefault({})
      .describe(
        'Settings for encrypted gossip. Without the keys, the fence can read only the cluster label of each message.',
      ),
    tls,
    memory: z
      .strictObject({
        window: duration('10m', 1_000, 24 * HOUR_MS, 'How long a peer is trusted after sending the cluster label'),
        peers: count(10_000, 100_000, 'Maximum number of tracked peers.'),
      })
      .prefault({})
      .describe('Peer tracking.'),
    limits,
  })
  .describe('A fence protects one app.');

export type FenceShape = typeof fenceSchema.shape;
