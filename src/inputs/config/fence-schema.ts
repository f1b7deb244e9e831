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
  error: 'is neither a network such as 10.0.0.0/8 or fd00::/8 nor an IP address',
});

/** A DNS name, either plain or in dskit's notation. The JSON Schema contains only the pattern, not the refinement. */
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
      `a label has 1 to ${LABEL_MAX_BYTES} bytes of UTF-8, this one has ${Buffer.byteLength(String(issue.input))}`,
    params: { hidesValue: true },
  })
  .refine((text) => !/\p{Surrogate}/u.test(text), {
    error: 'a label is UTF-8, and half a surrogate pair has none',
    params: { hidesValue: true },
  })
  .describe(
    'The cluster label: 1 to 255 bytes of UTF-8, not characters; <release>.<namespace> by convention. Every member of the ring has the same one.',
  );

const tls = z
  .strictObject({
    certFile: z
      .string()
      .default('')
      .describe(
        'PEM certificate of the fence, with its intermediates. The fence presents it to peers and to the app, so it must carry the names that members verify. Like keyFile and caFile, it is reloaded when it changes.',
      ),
    keyFile: z.string().default('').describe('PEM private key of the certificate, without a passphrase.'),
    caFile: z
      .string()
      .default('')
      .describe("PEM certificates of the CA that members' certificates are verified against."),
    clientAuth: z
      .boolean()
      .default(true)
      .describe(
        "Require a client certificate signed by the CA. That applies to peers and also to the app, so that nothing else in its network namespace can use the fence's certificate.",
      ),
    verifyServer: z
      .enum(['name', 'chain', 'none'])
      .default('name')
      .describe(
        "How the fence verifies the certificate of a member that it dials: chain and name, the chain alone, or nothing (Go's insecure_skip_verify).",
      ),
    serverName: z
      .string()
      .max(253)
      .regex(/^([A-Za-z0-9_*-]+(\.[A-Za-z0-9_-]+)*)?$/, { error: 'must be a DNS name' })
      .default('')
      .describe(
        "The name that every member's certificate carries (tls_server_name). If empty, a peer is verified against the name that the app asked for, or else its address, and for the app only the chain is verified.",
      ),
    unterminated: z
      .enum(['reject', 'pass'])
      .default('reject')
      .describe(
        'What happens, from accept on, to a TLS connection that the fence does not terminate, so that its label cannot be read. With pass, the admission rules still apply.',
      ),
  })
  .prefault({})
  .describe(
    'TLS termination for a TLS transport: the fence acts as the server to the side that dials, and as the client to the other side.',
  );

const HOUR_MS = 3_600_000;

/** Several times the gossip rate of a busy member in a large ring (test/bench/forward). */
const INSPECT_BYTES_PER_SECOND = 8 * 1024 * 1024;

const limits = z
  .strictObject({
    header: duration('5s', 100, HOUR_MS, 'How long a connection may take to finish its header'),
    connect: duration('5s', 100, HOUR_MS, 'How long connecting to the other side may take'),
    idle: duration('60s', 100, 24 * HOUR_MS, 'How long a stream may be silent in both directions'),
    streams: count(1024, 65_535, 'Open streams in total, for each direction.'),
    streamsPerPeer: count(64, 65_535, 'Open streams of one peer address, for each direction.'),
    sessions: count(
      4096,
      16_384,
      'UDP sessions (one peer address and port each, one socket each in listen mode); the oldest is evicted first.',
    ),
    sessionIdle: duration('60s', 1_000, 24 * HOUR_MS, 'How long a silent UDP session is kept'),
    rejectDrain: duration('5s', 0, HOUR_MS, 'How long a rejected stream is drained after the error was sent'),
    rejectDrainBytes: z
      .int()
      .min(0)
      .max(2 ** 30)
      .default(32 * 1024 * 1024)
      .describe('How many bytes of a rejected stream are drained after the error was sent.'),
    hold: duration(
      '10s',
      100,
      HOUR_MS,
      "How long a stream is buffered until it has sent the part that a rule must read. The default equals memberlist's TCPTimeout",
    ),
    holdBytes: count(
      32 * 1024 * 1024,
      2 ** 30,
      'Bytes of one stream that are buffered for a rule. The default fits the largest user state (20 MiB, plus half in case compression makes it larger) and its member table.',
    ),
    holdBytesTotal: count(
      128 * 1024 * 1024,
      2 ** 32,
      'Bytes that are buffered for all streams together, for each direction; at the limit, reading pauses. The streams of one peer share a quarter of it, and beyond that are read one at a time.',
    ),
    pushPullNodes: count(
      65_536,
      1_048_576,
      'Members that one push/pull towards the app may announce; memberlist reserves about 112 bytes for each at once.',
    ),
    userStateBytes: count(
      USER_STATE_MAX_BYTES,
      2 ** 30,
      "Bytes of the app's own state in one push/pull towards the app, such as Alertmanager's silences, or of one user message on a stream. The default is the limit of memberlist v0.6.0. Tempo, Loki, Mimir and apps with an older memberlist, such as Alertmanager 0.35, have none, so there only the fence rejects a larger state.",
    ),
    decompressedBytes: count(
      DECOMPRESSED_MAX_BYTES,
      2 ** 30,
      'Bytes that one compressed stream towards the app may decompress to: its member table and its user state together.',
    ),
    announcedBytes: count(
      512 * 1024 * 1024,
      2 ** 34,
      'Bytes that open streams may together make the app reserve, for each direction; further ones wait, then are rejected. The streams of one peer share a quarter of it.',
    ),
    drainGrace: duration('25s', 0, HOUR_MS, 'How long a stopping fence keeps forwarding while the app is still there'),
    foreignEvidence: duration(
      '10s',
      100,
      HOUR_MS,
      "How long a peer's unlabelled frames are distrusted after its TCP exchange carried a foreign label",
    ),
    dnsRefresh: duration('30s', 1_000, HOUR_MS, 'How often the names in admit.dns are resolved'),
    strangerWait: duration(
      `${STRANGER_WAIT_MS / 1_000}s`,
      0,
      HOUR_MS / 60,
      'How long frames of an unknown peer may wait while it is looked up in DNS or at the API server. At startup, also how long frames wait while the fences of the first peers are asked for their stage',
    ),
    strangerWaitBytes: count(4 * 1024 * 1024, 2 ** 30, 'Bytes of packets that may wait for such look-ups at one time.'),
    probeInterval: duration(
      '10s',
      100,
      HOUR_MS,
      'How often members get a labelled ping, and their fences are polled: two in turn, and all that have changed or that a step waits for',
    ),
    settle: duration(
      '30s',
      0,
      HOUR_MS,
      'How long a step must stay safe before stage: auto takes it; a third of it in a fully fenced ring. A random delay of up to half this time is added',
    ),
    mergeWarmUp: duration(
      '60s',
      1_000,
      HOUR_MS,
      'How long after startup the members in gossip count as belonging to this ring, whatever a foreign ring says, so that a restart raises no false alarm',
    ),
    inspectBytesPerSecond: z
      .int()
      .min(0)
      .max(2 ** 30)
      .default(INSPECT_BYTES_PER_SECOND)
      .describe(
        'How many bytes of gossip are inspected each second, after they were forwarded. Frames beyond that are not inspected, and are counted. 0 turns inspection off, so members are not known.',
      ),
    floodPacketsPerSecond: z
      .int()
      .min(0)
      .max(10_000_000)
      .default(5_000)
      .describe(
        'The rate of foreign, malformed or unadmitted packets that counts as a flood. The kernel then drops them until the rate falls below half of this (Linux with the optional package koffi). 0: the fence reads and rejects each.',
      ),
  })
  .prefault({})
  .describe('Timeouts and resource limits.');

const CIDRS_MAX = 4_096;

const USER_NAME = /^(\d{1,9}|[A-Za-z_][\w.@-]{0,63})$/;
const USER_WORDS = 'must be the name or the id of the user that the app runs as, such as consul';

const transparent = z
  .strictObject({
    port: port('The gossip port of the app and of its peers.').default(7946),
    peerPorts: z
      .array(port('A gossip port.'))
      .max(PEER_PORTS_MAX)
      .default([])
      .describe('Further gossip ports that peers listen on. Outbound UDP and TCP to them is fenced too.'),
    proxyPort: port(
      'The port that the rules of `ringfence intercept` redirect to; any free one. Each further fence takes the next.',
    ).default(17946),
    uid: z
      .int()
      .min(1)
      .max(2 ** 32 - 2)
      .default(7946)
      .describe(
        'The user id that the fence runs under: the rules let its own traffic through. Not 0, and not 1337, which is Istio.',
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
          .describe(
            'The user that the app runs as: a name or an id. Of the connections from this host to a gossip port, only those of this user are fenced.',
          ),
      })
      .optional()
      .describe(
        'Fence an app on a host, whose network it shares with other programs. Without it, `ringfence intercept` installs rules only in a network namespace of its own.',
      ),
    tcpSource: z
      .enum(['peer', 'pod'])
      .default('peer')
      .describe("Which source address the app sees on TCP: the peer's own, or the pod's."),
    whenDown: z
      .enum(WHEN_DOWN)
      .optional()
      .describe(
        'What happens to gossip while the fence is dead, frozen or short of CPU. Unset: the kernel passes as much as it can without letting a foreigner in. `hold`: it passes all members that the fence knew. `open`: it passes everybody. `closed`: gossip is dropped and counted.',
      ),
    dscpMarks: z
      .boolean()
      .default(true)
      .describe(
        'Whether gossip carries DSCP marks from `accept` on. While a fence is away, the kernel tells members from new owners of their addresses by them.',
      ),
    kernelPath: z
      .boolean()
      .default(false)
      .describe(
        'Whether most connections between fenced dskit members stay in the kernel while the ring is calm. It saves CPU; the fence and its shield then see only a sample of them.',
      ),
  })
  .describe('Guard an untouched app in its own network namespace, or on a host (Linux). Either this or `listen`.');

const app = z
  .strictObject({
    address: z
      .union([z.literal(''), endpoint(1)], {
        error: 'must be an IP address and a port, such as 127.0.0.1:7947 or [::1]:7947',
      })
      .default('')
      .describe('Where the app listens, as address:port; for `listen`.'),
    sends: z
      .enum(LABEL_MODES)
      .optional()
      .describe(
        'Whether the app itself puts the cluster label on its frames (`own`) or not (`none`). Without it, a transparent fence learns that from the app, and `takes` and `wire` too unless they are written. Otherwise each is `none`.',
      ),
    takes: z
      .enum(TAKES)
      .optional()
      .describe(
        'Which frames the app accepts: `none` for unlabelled ones (the fence strips the label), `own` for labelled ones (the fence adds it), or `any`.',
      ),
    transport: z
      .enum(['auto', 'native', 'dskit', 'dskit-tls', 'alertmanager-tls'])
      .default('auto')
      .describe(
        'The gossip transport. auto tells native and dskit apart by the first byte and does not terminate TLS; dskit-tls and alertmanager-tls terminate it with the certificates under tls.',
      ),
  })
  .prefault({})
  .describe('The address, label modes and transport of the app.');

const admit = z
  .strictObject({
    cidrs: z
      .array(cidr)
      .max(CIDRS_MAX)
      .default([])
      .describe('Networks and addresses whose unlabelled frames are admitted.'),
    dns: z
      .array(dnsName)
      .max(64)
      .default([])
      .describe(
        "DNS names whose addresses are admitted: A and AAAA, or SRV for a name such as _memberlist._tcp.gossip-ring.traces.svc.cluster.local. dskit's spelling is taken too: dns+NAME:PORT (A and AAAA), dnssrv+NAME and dnssrvnoa+NAME (SRV, and the addresses of its targets); a port has no effect. They are resolved again on a fixed refresh, and at once for an unknown peer.",
      ),
    pods: admitPods,
    names: z
      .array(namePattern)
      .max(64)
      .default([])
      .describe(
        'Patterns of node names (* and ?) that members have. Once gossip names the members at an address and none of their names matches, its unlabelled frames are not admitted; such members are a merge warning, and quarantined if that is on.',
      ),
    grace: duration(
      '60s',
      0,
      24 * HOUR_MS,
      'How long an address stays admitted after it left DNS (so that a leaving member can still be heard), and how long a member may be outside the rules, or a ring instance without a member, before it is a merge warning',
    ),
  })
  .prefault({})
  .describe('The admission rules: an allowlist for peers that send no label. Without rules everyone is admitted.');

export const fenceSchema = z
  .strictObject({
    name: z
      .string()
      .regex(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, {
        error:
          'a fence name has 1 to 63 lower-case letters, digits and dashes, and neither starts nor ends with a dash',
      })
      .describe('The name of this fence in metrics, logs and commands.'),
    cluster,
    stage: z
      .enum([...STAGES, 'auto'])
      .optional()
      .describe(
        'The stage of the rollout; auto advances by itself, one step at a time, when the next one is safe. Without one: the state file, then what the fences of the first peers report, then observe, or accept where the app and the wire have different label modes.',
      ),
    wire: z.enum(LABEL_MODES).optional().describe("Whether members without a fence send the ring's label."),
    transparent: transparent.optional(),
    listen: endpoint(1)
      .optional()
      .describe(
        'Guard inbound gossip as an unprivileged proxy: the address:port that the app advertises. Either this or `transparent`.',
      ),
    engine: z
      .enum(['auto', 'linux', 'portable'])
      .default('auto')
      .describe(
        "Each mode has one engine, so auto is all that you need: a transparent fence runs on the Linux engine (portable is refused), a listen fence on node's sockets (linux is accepted and has no effect).",
      ),
    local: z
      .strictObject({ cidrs: z.array(z.string()).max(CIDRS_MAX).default([]), file: z.string().default('') })
      .prefault({})
      .describe('Has no effect; a gateway is configured under `gateway`.'),
    app,
    admit,
    rejectStreams: z
      .enum(['explain', 'reset', 'silent'])
      .default('explain')
      .describe("How a native stream is rejected: with memberlist's own error frame, a reset, or a silent close."),
    shield: z
      .boolean()
      .default(true)
      .describe('From accept on, reject frames that are known to crash or exhaust receivers.'),
    quarantine: z
      .boolean()
      .optional()
      .describe(
        'Strip foreign members from the gossip that passes, from accept on, so that a merged ring heals; needs inspection. Where it is not set, a gateway strips the pods of other rings and nobody else; `false` turns that off too.',
      ),
    encryption: z
      .strictObject({
        keyFiles: z
          .array(z.string().min(1))
          .max(16)
          .default([])
          .describe(
            "Files with the ring's gossip keys, read again when they change: base64 or hex of 16, 24 or 32 bytes one a line, a keyring file of serf, Consul or Nomad, or one raw key. The first key of the first file is the primary one.",
          ),
        reseal: z
          .enum(['off', 'on'])
          .default('off')
          .describe(
            'Encrypt outbound frames again as a native member would, with the label in the associated data, so that members that predate labels and native ones share an encrypted ring. Turn it on once every fence has the keys.',
          ),
      })
      .prefault({})
      .describe('The keys for encrypted gossip. Without keys, the fence judges by the label header alone.'),
    tls,
    memory: z
      .strictObject({
        window: duration(
          '10m',
          1_000,
          24 * HOUR_MS,
          'How long a peer counts as proven after it sent a frame with the cluster label',
        ),
        peers: count(10_000, 100_000, 'How many peers are remembered.'),
      })
      .prefault({})
      .describe('What the fence remembers about peers.'),
    limits,
  })
  .describe('One fence guards one app for one cluster label.');

export type FenceShape = typeof fenceSchema.shape;
