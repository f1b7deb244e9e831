/** The interfaces between a fence and its data path, in listen mode or transparent mode. */

import type { FrameSource } from '../core/gossip/gossip.ts';
import type { ExchangeResult } from '../core/gossip/history/kinds.ts';
import type { PodDirectory } from '../core/gossip/merge/pod-directory.ts';
import type { QuarantineRules, QuarantineSet } from '../core/gossip/merge/quarantine.ts';
import type { PeerTable, PeerTableOptions } from '../core/gossip/peers.ts';
import type { Admission, AdmissionRules } from '../core/policy/admission.ts';
import type { Counters } from '../core/policy/counters.ts';
import type { Direction, Kind, LabelState, PolicySettings, Snapshot } from '../core/policy/decide.ts';
import type { RejectReason } from '../core/policy/reason.ts';
import type { Stage, WhenDown } from '../core/policy/stage.ts';
import type { Keyring } from '../core/protocol/encryption.ts';
import type { DatagramSizes } from '../core/protocol/label.ts';
import type { ProofReceiver } from '../core/protocol/member-proof.ts';
import type { Transport, TransportSetting } from '../core/protocol/stream-header.ts';
import type { Resettable, StreamSocket } from './tcp/socket.ts';
import type { TlsTermination } from './tls/route.ts';

/** The address and port of a remote member or of the app. */
export interface Endpoint {
  /** The IP address without a zone. IPv4-mapped IPv6 addresses are converted to IPv4. */
  readonly address: string;
  readonly port: number;
}

/**
 * A rejected frame, as reported to the log and the API. At `observe`, the fence also reports frames that it passed, but
 * would reject at `accept`. During a flood, a data path may report only a sample, but the counters include every frame.
 */
export interface Rejection {
  readonly atMs: number;
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  readonly peer: Endpoint;
  readonly labelState: LabelState;
  readonly reason: RejectReason;
  /** Set if the frame passed because the fence is at `observe`: the later stage that would have rejected it. */
  readonly wouldRejectAt?: Stage;
  /** Whether `peer_not_admitted` is only because DNS does not list the peer. The main thread sets this. */
  readonly unlisted?: boolean;
  /** A copy of the frame's label. An attacker may have chosen its bytes, so escape them before displaying them. */
  readonly label: Uint8Array;
  /** How many bytes of the frame were read. */
  readonly bytes: number;
}

/** An unlabelled datagram from the app that the cluster label would push over the MTU of its route. */
export interface LabelOverMtu {
  readonly atMs: number;
  readonly peer: Pick<Endpoint, 'address'>;
  readonly sizes: DatagramSizes;
}

/** A connection that the app opened to a peer, and that the fence could not establish. */
export interface FailedDial {
  readonly peer: Endpoint;
  /** The error message, in one line. */
  readonly cause: string;
}

/** A connection that the app opened to a peer, other than one that only carries a gossip packet. */
export interface FinishedExchange {
  readonly peer: Endpoint;
  readonly result: ExchangeResult;
  /** The bytes that the fence has read, in both directions. */
  readonly bytes: number;
}

/**
 * The rules that frames are evaluated against, as plain data that can be sent to other threads. They are replaced as a
 * whole, so that no frame sees a partial update.
 */
export interface FenceRules {
  readonly policy: PolicySettings;
  readonly admission: AdmissionRules;
  /**
   * Whether the fence is still determining its initial stage (starter.ts). Any frame may have to wait until that stage
   * is known.
   */
  readonly starting: boolean;
  /**
   * Addresses that gossip or other evidence identifies as members or as foreign members. The kernel fallback uses these
   * addresses in addition to the allowlist.
   */
  readonly addresses?: KnownAddresses | undefined;
  /** Whether connections between members bypass the fence (control/fence/kernel-path.ts). */
  readonly isKernelPathOpen?: boolean;
}

export interface KnownAddresses {
  readonly members: readonly string[];
  readonly foreign: readonly string[];
  /** Set if the app speaks TLS that the fence does not terminate, so that only addresses identify members. */
  readonly isTlsUnread?: boolean;
}

/** Another pod of the ring, at one of its addresses and its gossip port. */
export interface PeerPod extends Endpoint, ProofReceiver {}

/** A period in which the fence was dead, frozen or short of CPU, so that the kernel fallback filtered its gossip. */
export interface Absence {
  readonly endMs: number;
  readonly ms: number;
  /**
   * The numbers of datagrams and connections that the kernel passed and dropped. While a fence is frozen, the kernel
   * queues the traffic from unknown peers, and the fence evaluates that traffic when it resumes. Such traffic does not
   * count as dropped.
   */
  readonly passed: number;
  readonly dropped: number;
}

/** The totals of the absences that ended within the last hour. `endMs` is that of the most recent one. */
export interface Absences extends Absence {
  readonly count: number;
}

/** A peer to look up, because its identity is unknown or its address may have been reassigned. */
export interface UnclearPeer {
  /** In the format of `formatAddress`. */
  readonly address: string;
  /**
   * Whether the address is known to be real. That is the case if the peer completed a TCP handshake, or if the app is
   * sending to the address or did so recently. Any other address may be the spoofed source of a single datagram.
   */
  readonly reached: boolean;
  /** Whether this lookup is a presence check, which asks whether a known member is still at this address. */
  readonly mayHaveLeft?: boolean;
  /** Whether the peer must be looked up again, even if an earlier result is cached. */
  readonly needsNewAnswer?: boolean;
  /** Whether the waiting frame contains a probe or a probe response. Such a frame may wait only briefly. */
  readonly isUrgent?: boolean;
  /**
   * Set if the lookup is about the app instead of a peer. The app, or a peer, sent a frame with an unexpected cluster
   * label, `label`, so the lookup asks the app which label it uses.
   */
  readonly appFrame?: {
    readonly label: Uint8Array;
    readonly transport: 'native' | 'dskit' | 'alertmanager';
    readonly isFromPeer?: boolean;
  };
}

/**
 * The queue of frames that wait while the fence looks up who their peer is. A lookup queries DNS, the peer or another
 * fence (pending-frames.ts).
 */
export interface PendingFrames {
  /**
   * Starts a lookup of `peer`, and queues a frame of size `bytes` until the result arrives.
   *
   * Returns true if the frame was queued. In that case the queue calls `again` once, when the result arrives or the
   * wait times out, and never synchronously. Returns false if a lookup cannot help or the queue is full. In that case
   * the caller must decide without a lookup.
   */
  wait(peer: UnclearPeer, bytes: number, again: () => void): boolean;
  /** Starts a lookup of `peer` without queueing a frame. Used at `observe`, where frames never wait. */
  ask(peer: UnclearPeer): void;
  /**
   * Signals that the lookup of `address` has finished. If `address` is omitted, all lookups have finished. Lookups are
   * numbered in order, and any lookup with a number above `upTo` remains pending. The frames that were waiting for the
   * result are now evaluated against the current rules.
   */
  answered(address?: string, upTo?: number): void;
  /**
   * A presence check asks whether a member is still at its address. Returns whether the last presence check of
   * `address` is unanswered. Until the member answers, the fence must not send broadcasts or ring state to that
   * address.
   */
  isUnanswered(address: string): boolean;
  waiting(): number;
}

/**
 * The fence as a data path sees it. Call `snapshot`, `admission` and `starting` for every frame, because their results
 * can change at any time.
 */
export interface FenceContext {
  readonly name: string;
  /** The cluster label, 1..255 bytes. */
  readonly label: Uint8Array;
  snapshot(): Snapshot;
  admission(): Admission;
  /** Whether the initial stage is still being determined. */
  starting(): boolean;
  readonly pendingFrames: PendingFrames;
  readonly peers: PeerTable;
  readonly counters: Counters;
  /** Access to the payload, which is the part of a frame after the label. */
  readonly payload: PayloadAccess;
  /** Returns monotonic milliseconds since the Unix epoch, comparable across threads. */
  now(): number;
  onRejection(rejection: Rejection): void;
  /** Only the transparent data path knows the MTUs, so only it calls this. It suppresses most repeated reports. */
  onLabelOverMtu?(datagram: LabelOverMtu): void;
  /** When many dials fail at once, the transparent data path reports a sample. The counters include all. */
  onFailedDial?(dial: FailedDial): void;
  /** Reports how a connection ended, unless its dial failed. The transparent data path limits the rate of reports. */
  onExchange?(exchange: FinishedExchange): void;
  /** The transparent data path calls this when the fence recovers, and periodically while it keeps lagging. */
  onAbsence?(absence: Absence): void;
  /** Reports a local fault (app unreachable, socket error), or the recovery from one. `message` is one escaped line. */
  onFault(fault: Fault): void;
}

export interface Fault {
  readonly code: string;
  readonly message: string;
  /** The configured item that has the fault, such as a DNS name. It distinguishes faults with the same code. */
  readonly about?: string;
}

/** How the fence closes a rejected stream that uses memberlist's own transport (reject.ts). */
type RejectStreams = 'explain' | 'reset' | 'silent';

/** Limits on streams and sessions. Each can be set under `limits` in the configuration. */
export interface PathLimits {
  readonly headerTimeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly idleTimeoutMs: number;
  /** The maximum number of open streams in each direction: in total, and per peer address. */
  readonly streams: number;
  readonly streamsPerPeer: number;
  readonly sessions: number;
  readonly sessionIdleMs: number;
  /** For how long, and how many bytes, the fence discards from a rejected stream after its error message. */
  readonly rejectDrainMs: number;
  readonly rejectDrainBytes: number;
  /** How long a sender may take over the start of a stream that the fence must check before forwarding it. */
  readonly holdTimeoutMs: number;
  /**
   * The maximum number of bytes buffered while the fence checks streams before forwarding them: per stream, and for all
   * streams in one direction.
   */
  readonly holdBytes: number;
  readonly holdBytesTotal: number;
  /** The maximum number of members that a push/pull to the app may announce. */
  readonly pushPullNodes: number;
  /**
   * Size limits for one stream to the app. `userStateBytes` limits the stream's user state or user message.
   * `decompressedBytes` limits the stream's total size after decompression.
   */
  readonly userStateBytes: number;
  readonly decompressedBytes: number;
  /**
   * A message announces the size of its data, and memberlist allocates that much memory before the data arrives. This
   * setting limits the sum of the announced sizes over all open streams in one direction. It therefore limits the
   * memory that those streams can make the app allocate.
   */
  readonly announcedBytes: number;
}

export interface StreamSettings {
  readonly transport: TransportSetting;
  /**
   * If set, the fence terminates TLS wherever it can (tls/route.ts), and `transport` is the protocol inside TLS.
   * Otherwise the fence forwards TLS without reading it.
   */
  readonly tls?: TlsTermination;
  readonly rejectStreams: RejectStreams;
  /** The TCP window that identifies a member in the handshake (protocol/ring-tag.ts), which saves a ping. */
  readonly ringTag?: number;
  /** What members announce instead of `ringTag` while they use the kernel path. Set only if that is enabled. */
  readonly kernelPathTag?: number;
  readonly limits: PathLimits;
}

/** An accepted connection, as described by the data path that accepted it. */
export interface AcceptedStream<S extends Resettable = StreamSocket> {
  /** Inbound if a peer dialled, outbound if the app did. */
  readonly direction: Direction;
  /** The remote member, whichever side dialled. */
  readonly peer: Endpoint;
  /**
   * Opens the connection to the other side: to the app for an inbound stream, or to the peer for an outbound stream.
   * The returned socket is still connecting, and supports half-close. Never called for a rejected
   * stream. If `from` is set, the caller may pass `to` to dial a destination other than `peer`.
   */
  dial(to?: Endpoint): S;
  /**
   * The address that the app dialled from. Set only for outbound streams that the fence can redirect from a ClusterIP
   * to a pod.
   */
  readonly from?: string;
  /**
   * The cluster label that preceded a TLS connection (tls/opening.ts). Empty if the connection needed one and had none.
   */
  readonly outerLabel?: Uint8Array | undefined;
  /** Called once, when all sockets of the stream have closed or the stream was refused. */
  readonly onClosed?: (() => void) | undefined;
}

export interface OpenCounts {
  readonly sessions: number;
  readonly streamsInbound: number;
  readonly streamsOutbound: number;
  /** The number of UDP sessions evicted for newer ones since startup. */
  readonly sessionEvictions: number;
  /** The number of frames that wait for a lookup of their peer, in all threads. */
  readonly waitingFrames: number;
}

/** The number of packets that the kernel dropped because no fence received them. */
export interface BypassDropped {
  readonly inbound: number;
  readonly outbound: number;
}

/** How many streams and sessions were still open when the path stopped. */
export interface Cut {
  readonly streams: number;
  readonly sessions: number;
}

/** The reasons why a data path is not ready, one sentence each. Both lists are empty if it is ready. */
export interface NotReady {
  /** Problems with the fence's own sockets or nftables rules. */
  readonly path: readonly string[];
  readonly app: readonly string[];
}

export interface DataPath {
  /** `portable` (node:dgram and node:net) or `linux` (koffi). */
  readonly engine: 'portable' | 'linux';
  /** Opens the sockets. Rejects with a StartError that identifies the port, file or capability at fault. */
  start(): Promise<void>;
  counts(): OpenCounts;
  /** Whether the app was reachable at the last attempt. Undefined before the first attempt. */
  appUp(): boolean | undefined;
  /**
   * Whether the last check confirmed that no program listens on the app's port. An app that is only unreachable does
   * not count.
   */
  isPortClosed(): boolean;
  /** Like `isPortClosed`, but checks again now. Undefined if that cannot be done synchronously. */
  isPortClosedNow?(): boolean | undefined;
  /** Repeats the periodic check of the app's port now. */
  checkApp?(): Promise<void>;
  /** Identifies the app's listening socket at the last check, so it changes when the app restarts. */
  appListenerId?(): string | undefined;
  /**
   * If the app runs as a user whose outbound gossip the nftables rules do not intercept, returns a message with that
   * user and the fix.
   */
  whyBypassed?(): string | undefined;
  /**
   * Returns how many packets the kernel dropped because no fence received them. Undefined if this path has no such
   * counters, or the process may not read them.
   */
  bypassDropped?(): BypassDropped | undefined;
  /** Whether the installed kernel rules include the kernel fallback. */
  hasHold?(): boolean;
  /** Whether another program on the host blocks this data path, so that the kernel fallback handles the gossip. */
  isBlocked?(): boolean;
  /**
   * If another program intercepts connections to the gossip port, returns a message with the problem and its fix. A
   * gateway does not call this method, because it stops a fence whose port is intercepted.
   */
  whyTaken?(): string | undefined;
  /** Undefined if the kernel fallback is not in use. */
  absences?(): Absences | undefined;
  /** The kernel fallback's members that have sent no DSCP mark. Undefined until the first check is complete. */
  unmarked?(): readonly string[] | undefined;
  /** Whether the kernel is dropping foreign packets. Undefined if this data path has no flood guard. */
  floodGuard(): boolean | undefined;
  notReady(): Promise<NotReady>;
  /**
   * Sends test traffic through a gateway's nftables rules, for each IP version in `gossipFamilies`. If some traffic
   * does not get through, resolves to a description of that traffic. Rejects if the test cannot run now. After `stop`,
   * the promise might never settle.
   */
  proveRules?(gossipFamilies: readonly (4 | 6)[]): Promise<string | undefined>;
  /**
   * Sets the pods to which the fence keeps proving that its app is a member, so that their kernel fallback passes its
   * gossip. The proofs that are due are sent at once.
   */
  setPeerPods?(pods: readonly PeerPod[]): void;
  /**
   * Tells the nftables rules of all the ring's members that Ringfence is being turned off or removed. Rules whose fence
   * is down then pass all gossip until a fence returns. Rules beside a running fence ignore it. The message can be
   * lost, so call this repeatedly.
   */
  releasePeers?(): void;
  /** Whether another gateway has the same ports open, as during an update. */
  hasSecondGateway?(): Promise<boolean>;
  /**
   * Sends the current rules to the worker threads, and resolves once all of them have applied the rules. If that takes
   * more than a second, it reports a fault and resolves anyway.
   */
  rulesChanged(): Promise<void>;
  /**
   * Signals that the lookup of `address` has finished. If `address` is omitted, all lookups have finished. The frames
   * that were waiting for the result, in this thread and in workers, are now evaluated against the current rules. Call
   * `rulesChanged` first.
   */
  answered(address?: string): void;
  /** Notifies the workers that the keys or quarantine rules have changed. */
  payloadRulesChanged(): void;
  /** Returns the counter buffers of this path's worker threads (counters.ts), excluding the context's buffer. */
  counterBuffers(): readonly ArrayBufferLike[];
  /**
   * Keeps forwarding, and keeps accepting new frames, until the app has exited and its last frames are sent. Waits at
   * most `graceMs`.
   */
  drain(graceMs: number): Promise<void>;
  /** Closes everything now, and returns how many streams and sessions were still open. */
  stop(): Promise<Cut>;
}

/** The reason why a path could not start. It determines the one-line error message and the exit code. */
export class StartError extends Error {
  override readonly name = 'StartError';
  readonly code: string;
  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}

/** The settings of the flood guard (flood/guard.ts). */
export interface FloodOptions {
  /** The rate of rejected packets that counts as a flood. 0 disables flood protection. */
  readonly packetsPerSecond: number;
  rules(): FenceRules;
  /** The memory that holds the fence's counters. The number of rejected packets is read from there. */
  readonly counterBuffer: ArrayBufferLike;
}

/** Options for listen mode: the fence binds `listen`, and the app binds `app` and advertises `listen`. */
export interface ListenOptions {
  readonly listen: Endpoint;
  readonly app: Endpoint;
  readonly streams: StreamSettings;
  /** If undefined, there is no flood guard. */
  readonly flood?: FloodOptions;
}

/** The queues into which one thread copies passed and rejected frames for inspection (inspection/queue.ts). */
export interface InspectionQueues {
  readonly own: SharedArrayBuffer;
  readonly rejected: SharedArrayBuffer;
  readonly ownStreams: SharedArrayBuffer;
  readonly rejectedStreams: SharedArrayBuffer;
}

/** The engine thread cannot share the main thread's FenceContext, so it builds its own from these options. */
export interface WorkerOptions {
  readonly label: Uint8Array;
  readonly peersBuffer: SharedArrayBuffer;
  readonly peers: PeerTableOptions;
  rules(): FenceRules;
  /**
   * Looks up who a peer is, while the worker thread queues the peer's frames. Afterwards, the implementation must
   * always call the data path's `answered(address)`. It must not make that call synchronously.
   */
  ask(peer: UnclearPeer): void;
  /** How long a frame may wait for a lookup of its peer, and how many bytes may wait at once. */
  readonly waits: { readonly waitMs: number; readonly bytesMax: number };
  /** The rate of rejected packets that counts as a flood. 0 disables flood protection. */
  readonly floodPacketsPerSecond: number;
  payload(): PayloadRules;
  /** The table of pods that the quarantine rules refer to. All fences of a process share one PodDirectory. */
  readonly pods?: PodDirectory | undefined;
  /** At a gateway: the requests that are about to show whether pods were deleted. All fences share them. */
  readonly podRequests?: PodRequests | undefined;
  /** The queues into which the thread copies frames for inspection; undefined while inspection is off. */
  readonly queues: InspectionQueues | undefined;
  /** Signals that the queues have frames that should be inspected soon. */
  inspect(): void;
}

export interface PodRequests {
  /** Returns the requests to the API server that are in progress. They never reject. */
  requests(): readonly Promise<unknown>[];
}

/** Which source address the app sees on TCP: the peer's own, or the pod's. */
export type TcpSource = 'peer' | 'pod';

/** Settings for the kernel fallback. */
export interface HoldSettings {
  /**
   * What the kernel fallback does with gossip while the fence is down. If undefined, it passes as much traffic as it
   * can without letting a foreign member through.
   */
  readonly whenDown: WhenDown | undefined;
  readonly dscpMarks: boolean;
  /** Whether the kernel fallback passes all traffic if the fence goes down while its stage is `observe`. */
  readonly opensAtObserve: boolean;
}

/**
 * Inspects one direction of a stream. Never throws. It stops automatically when it reaches the limit on inspection
 * work.
 */
export interface StreamTap {
  /**
   * Receives the next bytes after the label, encrypted or not, and does not retain them. Returns false when it needs no
   * more.
   */
  push(chunk: Uint8Array): boolean;
  /** Signals that the sender has finished. `complete` is false if the stream was aborted. */
  end(complete: boolean): void;
}

/** Everything that a data path needs to read and modify payloads: keys, quarantine, and access to inspection. */
export interface PayloadAccess {
  /** Returns the gossip keys, if any. Key files are reloaded, so call this for every frame. */
  keyring(): Keyring | undefined;
  /**
   * Whether the fence re-encrypts outbound frames, so that they look as if the app itself had been configured with the
   * cluster label.
   */
  reseal(): boolean;
  /** The members whose alive entries the fence strips from gossip. Undefined while quarantine is off. */
  quarantine(): QuarantineSet | undefined;
  /**
   * Whether the fence has capacity to inspect one more packet. `bytes` is the packet's size without its label. If there
   * is no capacity, the packet is counted as skipped. Call this before `packet`. Under load most packets are skipped,
   * and this check avoids building a FrameSource for them.
   */
  room(rejected: boolean, bytes: number): boolean;
  /**
   * Submits a packet for inspection after it was forwarded or rejected. The payload is the part after the label, and
   * may be encrypted. It is in `memory` from `at` to `end`. This method copies the payload if it needs to keep it.
   * Under load, some packets are not inspected, and are counted as skipped.
   */
  packet(source: FrameSource, memory: Uint8Array, at: number, end: number): void;
  /**
   * Starts inspecting one direction of a stream. If the fence has no capacity to inspect the stream, counts it as
   * skipped and returns undefined.
   */
  stream(source: FrameSource): StreamTap | undefined;
}

/** Plain data from which another thread builds its PayloadAccess. It contains keys, so never log or display it. */
export interface PayloadRules {
  /** Gossip keys in the order of preference; empty if there are none. */
  readonly keys: readonly Uint8Array[];
  readonly reseal: boolean;
  /** Undefined while quarantine is off. */
  readonly quarantine: QuarantineRules | undefined;
}

export const NO_PAYLOAD_ACCESS: PayloadAccess = {
  keyring: () => undefined,
  reseal: () => false,
  quarantine: () => undefined,
  room: () => false,
  packet: () => undefined,
  stream: () => undefined,
};
