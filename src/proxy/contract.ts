/** The interfaces between a fence and its data paths: what every path implements (DataPath), and what it gets: context, rules, options, inspection. */

import type { FrameSource } from '../core/gossip/gossip.ts';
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
import type { Transport, TransportSetting } from '../core/protocol/stream-header.ts';
import type { Resettable, StreamSocket } from './tcp/socket.ts';
import type { TlsTerms } from './tls/tls-socket.ts';

/** A remote member's address, or the app's. */
export interface Endpoint {
  /** Text without a zone; IPv4-mapped IPv6 is written as IPv4. */
  readonly address: string;
  readonly port: number;
}

/** A rejected frame, or in `observe` one that the next stage would reject, for logs and the API. In a flood a path may leave some out; the counters have all. */
export interface Rejection {
  readonly atMs: number;
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  readonly peer: Endpoint;
  readonly labelState: LabelState;
  readonly reason: RejectReason;
  /** The frame passed in `observe`, and this stage would have rejected it. Undefined when it was really rejected. */
  readonly wouldRejectAt?: Stage;
  /** The reason is peer_not_admitted, and only an entry in DNS is missing. Set in the main thread. */
  readonly unlisted?: boolean;
  /** A copy of the label that the frame carried. An attacker may have chosen its bytes: escape them before they are shown. */
  readonly label: Uint8Array;
  /** Bytes of the frame, as far as it was read. */
  readonly bytes: number;
}

/** An unlabelled datagram of the app that fits the MTU of its route, and would not with the label. */
export interface LabelOverMtu {
  readonly atMs: number;
  readonly peer: Pick<Endpoint, 'address'>;
  readonly sizes: DatagramSizes;
}

/** A connection that the app opened to a peer, and that the fence could not establish. */
export interface FailedDial {
  readonly peer: Endpoint;
  readonly startedMs: number;
  /** The error message, in one line. */
  readonly cause: string;
}

/** The rules that decide about frames, as plain data for other threads. They are replaced as a whole, so that no frame is decided by half of a change. */
export interface FenceRules {
  readonly policy: PolicySettings;
  readonly admission: AdmissionRules;
  /** The stage is not known yet (starter.ts): every frame may wait for it. */
  readonly starting: boolean;
  /** For the hold: the addresses that gossip and other evidence show to be members or foreigners, beyond those that the admission rules list. */
  readonly addresses?: KnownAddresses | undefined;
  /** Whether connections between members bypass the fence (fence/kernel-path.ts). */
  readonly isKernelPathOpen?: boolean;
}

export interface KnownAddresses {
  readonly members: readonly string[];
  readonly foreigners: readonly string[];
}

/** A period in which the fence was dead, frozen or short of CPU, and the hold filtered its ring's gossip in the kernel. */
export interface Absence {
  readonly endMs: number;
  readonly ms: number;
  /** Datagrams and connections. */
  readonly passed: number;
  readonly dropped: number;
}

/** The absences that ended within the last hour, added up. `endMs` is that of the last. */
export interface Absences extends Absence {
  readonly count: number;
}

/** A peer to look up, because it is unclear who it is, or whether it still has its address. */
export interface UnclearPeer {
  /** As formatAddress writes it. */
  readonly address: string;
  /**
   * Whether the address is known to be real: it completed a TCP handshake, or our own app sends to it, or lately did. Any other address may
   * be the forged source of a single datagram.
   */
  readonly reached: boolean;
  /** It is known which member had the address, but not whether it still has it. */
  readonly mayHaveLeft?: boolean;
  /** An earlier answer does not count. */
  readonly needsNewAnswer?: boolean;
  /** The frame contains a probe or the answer to one, so it may wait only briefly. */
  readonly isUrgent?: boolean;
  /** The question is not about the peer: the app's frame to it has this unexpected label. */
  readonly appFrame?: { readonly label: Uint8Array; readonly transport: 'native' | 'dskit' | 'alertmanager' };
}

/** Frames that wait for an answer about their peer (pending-frames.ts). */
export interface PendingFrames {
  /**
   * Asks about `peer`, and lets its frame of `bytes` wait for the answer. Returns true if it waits: then `again` is called once, with the
   * answer or when time is up, and never before this returns. Returns false if asking cannot help, or too many frames wait already. The
   * caller then decides by what is known.
   */
  wait(peer: UnclearPeer, bytes: number, again: () => void): boolean;
  /** Asks about a peer whose frame does not wait, because nothing waits in `observe`. */
  ask(peer: UnclearPeer): void;
  /** Signals an answer about `address`, or about all peers if it is omitted. The frames that waited for it are decided by the current rules. */
  answered(address?: string, upTo?: number): void;
  /**
   * Whether the last check that the member still has `address` is unanswered. Until it is answered, no broadcasts or ring state may be sent
   * there.
   */
  isUnanswered(address: string): boolean;
  /** How many frames wait. */
  waiting(): number;
}

/** What a path needs of its fence. Call `snapshot`, `admission` and `starting` for every frame, because the answers can change at any time. */
export interface FenceContext {
  readonly name: string;
  /** The cluster label, 1..255 bytes. */
  readonly label: Uint8Array;
  snapshot(): Snapshot;
  admission(): Admission;
  /** Whether the stage is not known yet. */
  starting(): boolean;
  readonly pendingFrames: PendingFrames;
  readonly peers: PeerTable;
  readonly counters: Counters;
  /** Access to the payload, which is what follows the label. */
  readonly payload: PayloadAccess;
  /** Milliseconds since the Unix epoch that never run backwards, comparable across threads. */
  now(): number;
  onRejection(rejection: Rejection): void;
  /** Only the transparent path calls this, because only it knows MTUs. It omits most repeats. */
  onLabelOverMtu?(datagram: LabelOverMtu): void;
  /** The engine's thread omits some when many fail at once. The counters have all. */
  onFailedDial?(dial: FailedDial): void;
  /** Called when the fence is back after an absence, or is running but keeps lagging. Only the transparent path can be away. */
  onAbsence?(absence: Absence): void;
  /** Reports that something on our side went wrong (app unreachable, socket error) or has recovered. `message` is one line, escaped. */
  onFault(fault: Fault): void;
}

export interface Fault {
  readonly code: string;
  readonly message: string;
  /** The part of the configuration that the fault concerns. It distinguishes faults with the same code. */
  readonly about?: string;
}

/** How a rejected native stream ends (reject.ts). */
type RejectStreams = 'explain' | 'reset' | 'silent';

/** Bounds of streams and sessions; every one can be set under `limits` in the configuration. */
export interface PathLimits {
  readonly headerTimeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly idleTimeoutMs: number;
  /** Open streams in total, and of one peer address; for each direction. */
  readonly streams: number;
  readonly streamsPerPeer: number;
  readonly sessions: number;
  readonly sessionIdleMs: number;
  /** How long a rejected stream is drained after its explanation, and how much of it is read. */
  readonly rejectDrainMs: number;
  readonly rejectDrainBytes: number;
  /** How long a stream may take to send the bytes that a rule needs to see before the stream is passed on. */
  readonly holdTimeoutMs: number;
  /** The most bytes that are buffered meanwhile: of one stream, and of all streams in one direction together. */
  readonly holdBytes: number;
  readonly holdBytesTotal: number;
  /** Members that one push/pull towards the app may announce. */
  readonly pushPullNodes: number;
  /** Bytes of the user state or user message of one stream towards the app, and of all that it decompresses to. */
  readonly userStateBytes: number;
  readonly decompressedBytes: number;
  /** The memory that all open streams may make the app reserve by the sizes that they announce, in bytes for each direction. */
  readonly announcedBytes: number;
}

export interface StreamSettings {
  readonly transport: TransportSetting;
  /** Terminates TLS on both sides of every connection, with `transport` inside. Without this, TLS passes through unread. */
  readonly tls?: TlsTerms;
  readonly rejectStreams: RejectStreams;
  /** A peer that announces it in the handshake is a member, and need not be pinged by name (protocol/ring-tag.ts). */
  readonly ringTag?: number;
  /** It counts like `ringTag`. Only a fence with the kernel path has it. */
  readonly kernelPathTag?: number;
  readonly limits: PathLimits;
}

/** What the path that accepted a connection knows of it. */
export interface AcceptedStream<S extends Resettable = StreamSocket> {
  /** Who dialled: inbound, a peer; outbound, the app. */
  readonly direction: Direction;
  /** The remote member, whichever side dialled. */
  readonly peer: Endpoint;
  /**
   * Opens the connection to the other side: to the app for inbound, to the peer for outbound. The socket that it returns is connecting and
   * lets a half-close leave the other half open. Called at most once, and never for a stream that is rejected. `to` replaces `peer` as the
   * destination of a stream that has `from`.
   */
  dial(to?: Endpoint): S;
  /** The address that the app dialled from. Given for outbound streams that can be redirected. */
  readonly from?: string;
  /** Called once, when every socket of the stream has closed, or it was refused. */
  readonly onClosed?: (() => void) | undefined;
}

export interface OpenCounts {
  readonly sessions: number;
  readonly streamsInbound: number;
  readonly streamsOutbound: number;
  /** UDP sessions dropped for newer ones since the start. */
  readonly sessionEvictions: number;
  /** Frames that wait for an answer about their peer, in all threads. */
  readonly waitingFrames: number;
}

/** Packets that the kernel dropped because no fence took them. */
export interface BypassDropped {
  readonly inbound: number;
  readonly outbound: number;
}

/** How many streams and sessions were still open when the path stopped. */
export interface Cut {
  readonly streams: number;
  readonly sessions: number;
}

/** Why a data path is not ready, a sentence each. Both are empty when it is. */
export interface NotReady {
  /** What keeps the path itself from forwarding: its sockets, or the kernel rules. */
  readonly path: readonly string[];
  readonly app: readonly string[];
}

export interface DataPath {
  /** `portable` (node:dgram and node:net) or `linux` (koffi). */
  readonly engine: 'portable' | 'linux';
  /** Opens the sockets. Rejects with a StartError that names the port, file or capability at fault. */
  start(): Promise<void>;
  counts(): OpenCounts;
  /** Whether the app was reachable when it was last tried; undefined before the first try. */
  appUp(): boolean | undefined;
  /** Whether the last check confirmed that no program listens on the app's port. An app that is only unreachable does not count. */
  isPortClosed(): boolean;
  /** The same by a new check. Undefined where that cannot be done at once. */
  isPortClosedNow?(): boolean | undefined;
  /** The kernel's fail-closed drops; undefined where this path has none or the process may not read them. */
  bypassDropped?(): BypassDropped | undefined;
  /** Whether the installed kernel rules include the hold. Rules from an earlier release do not. */
  hasHold?(): boolean;
  /** Whether another program of the host keeps gossip from passing this path, so that the kernel holds the ring. */
  isBlocked?(): boolean;
  /** Says that another program takes the connections of the gossip port, and how to end that. A gateway closes such a fence instead. */
  whyTaken?(): string | undefined;
  /** Undefined when the hold is not in use. */
  absences?(): Absences | undefined;
  /** The addresses that the hold knows, but from which no packet with its DSCP marks has come; undefined until that is known. */
  unmarked?(): readonly string[] | undefined;
  /** Whether the kernel drops foreign packets now, because of a flood; undefined where it cannot. */
  floodGuard(): boolean | undefined;
  notReady(): Promise<NotReady>;
  /**
   * Tests a gateway's kernel rules in these address families, and resolves to a description of the traffic that does not get through, if
   * any. Rejects if the test cannot be made now. May never settle after `stop`.
   */
  proveRules?(gossipFamilies: readonly (4 | 6)[]): Promise<string | undefined>;
  /** Whether another gateway has the same ports open, as during an update. */
  hasSecondGateway?(): Promise<boolean>;
  /**
   * Sends the current rules to the worker threads, and resolves once all of them apply the rules. After a second without an answer it
   * reports a fault, and resolves too.
   */
  rulesChanged(): Promise<void>;
  /**
   * Signals an answer about the peer at `address`, or about all peers if it is omitted. The frames that waited for it, in this thread and
   * in workers, are decided by the current rules. Call rulesChanged first.
   */
  answered(address?: string): void;
  /** Tells workers that keys or quarantine rules changed. */
  payloadRulesChanged(): void;
  /** The buffers that this path's own worker threads count in (counters.ts); the context's buffer is not among them. */
  counterBuffers(): readonly ArrayBufferLike[];
  /** Keeps forwarding, new frames too, until the app has gone and its last frames are out, or `graceMs` have passed. */
  drain(graceMs: number): Promise<void>;
  /** Closes everything now, and returns how many streams and sessions were still open. */
  stop(): Promise<Cut>;
}

/** Why a path could not start. It becomes one line for the operator, and the exit code. */
export class StartError extends Error {
  override readonly name = 'StartError';
  readonly code: string;
  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}

/** The settings of the flood guard, which makes the kernel drop foreign packets at the fence's sockets (flood/guard.ts). */
export interface FloodOptions {
  /** Rejected packets a second that make a flood; 0: the kernel never drops them. */
  readonly packetsPerSecond: number;
  rules(): FenceRules;
  /** The buffer of the fence's counters. */
  readonly counterBuffer: ArrayBufferLike;
}

/** The listen path: the fence binds `listen`, the app binds `app` and advertises `listen`. */
export interface ListenOptions {
  readonly listen: Endpoint;
  readonly app: Endpoint;
  readonly streams: StreamSettings;
  /** Undefined: there is no flood guard. */
  readonly flood?: FloodOptions;
}

/** The queues into which one thread copies frames for inspection (inspection/queue.ts): packets and streams, passed and rejected. */
export interface InspectionQueues {
  readonly own: SharedArrayBuffer;
  readonly rejected: SharedArrayBuffer;
  readonly ownStreams: SharedArrayBuffer;
  readonly rejectedStreams: SharedArrayBuffer;
}

/** What the engine's thread builds its own view of a fence from. */
export interface WorkerOptions {
  readonly label: Uint8Array;
  readonly peersBuffer: SharedArrayBuffer;
  readonly peers: PeerTableOptions;
  rules(): FenceRules;
  /** Asks about a peer whose frames wait in the thread. Always call the path's answered(address) afterwards, and never before this returns. */
  ask(peer: UnclearPeer): void;
  /** How long frames may wait for the answer, in ms, and how many bytes may wait at once. */
  readonly waits: { readonly waitMs: number; readonly bytesMax: number };
  /** Rejected packets a second from which the kernel drops such packets; 0: it never does. */
  readonly floodPacketsPerSecond: number;
  payload(): PayloadRules;
  /** The pods that the rules of quarantine refer to. All fences of a process have the same. */
  readonly pods?: PodDirectory | undefined;
  /** The queues into which the thread copies frames for inspection; undefined while inspection is off. */
  readonly queues: InspectionQueues | undefined;
  /** Signals that the queues have frames that should be inspected soon. */
  inspect(): void;
}

/** Which source address the app sees on TCP: the peer's own, or the pod's. */
export type TcpSource = 'peer' | 'pod';

/** What the kernel passes while a fence is away. */
export interface HoldSettings {
  /** Undefined: pass as much as is possible without letting a foreigner in. */
  readonly whenDown: WhenDown | undefined;
  readonly dscpMarks: boolean;
  /** Whether all traffic passes while the stage is `observe`. */
  readonly opensAtObserve: boolean;
}

/** Inspects one direction of a stream. Never throws; stops by itself when its budget is used up. */
export interface StreamTap {
  /** Takes bytes after the label, in order, encrypted or not, and does not keep them. Returns false when it wants no more. */
  push(chunk: Uint8Array): boolean;
  /** The side that wrote the bytes has ended; `complete` is false when the stream was cut. */
  end(complete: boolean): void;
}

/** What a data path needs to read and change the payload of frames: keys, quarantine, and where to offer frames for inspection. */
export interface PayloadAccess {
  /** The gossip keys; undefined without. Key files are re-read, so this is asked for every frame. */
  keyring(): Keyring | undefined;
  /** Whether outbound frames are encrypted again, as a natively labelled member would encrypt them. */
  reseal(): boolean;
  /** The members whose alive entries are stripped; undefined while quarantine is off. */
  quarantine(): QuarantineSet | undefined;
  /**
   * Whether inspection has room for a packet with `bytes` after its label. If not, the packet is counted as skipped. Call this before
   * `packet`: under load most packets are skipped, and no FrameSource has to be built for them.
   */
  room(rejected: boolean, bytes: number): boolean;
  /**
   * Offers a packet after its verdict was carried out. The bytes of `memory` from `at` to `end` follow the label and may be encrypted; they
   * are copied if they are kept. Under load some packets are skipped, which is counted.
   */
  packet(source: FrameSource, memory: Uint8Array, at: number, end: number): void;
  /** Starts the inspection of one direction of a stream. Returns undefined, and counts that, when the budget has no room. */
  stream(source: FrameSource): StreamTap | undefined;
}

/** Plain data from which another thread makes its PayloadAccess. It holds keys: never log or show it. */
export interface PayloadRules {
  /** Gossip keys in the order of preference; empty if there are none. */
  readonly keys: readonly Uint8Array[];
  readonly reseal: boolean;
  /** Undefined while quarantine is off. */
  readonly quarantine: QuarantineRules | undefined;
}

/** Reads nothing and changes nothing. */
export const NO_PAYLOAD_ACCESS: PayloadAccess = {
  keyring: () => undefined,
  reseal: () => false,
  quarantine: () => undefined,
  room: () => false,
  packet: () => undefined,
  stream: () => undefined,
};
