/** Converts a validated configuration file to the values that fences are built from. */

import type { PeerTableOptions } from '../../core/gossip/peers.ts';
import { type Cidr, parseCidr } from '../../core/policy/admission.ts';
import type { LearnedLabel } from '../../core/policy/learned-label.ts';
import type { Source } from '../../core/policy/source.ts';
import { type LabelModes, needsTranslation, type Stage } from '../../core/policy/stage.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';
import { kernelPathTagOf, ringTagOf } from '../../core/protocol/ring-tag.ts';
import type { TransportSetting } from '../../core/protocol/stream-header.ts';
import type { Endpoint, StreamSettings } from '../../proxy/contract.ts';
import { type PodSelection, selectionText } from '../kubernetes/pod-selection.ts';
import type { GatewayFile } from './gateway-schema.ts';
import { LISTEN_CEILING_WHY, labelModesOf } from './rules.ts';
import type { ConfigFile, FenceFile } from './schema.ts';
import { parseEndpoint } from './units.ts';

/** A validated configuration: the resolved fences, and the file that they came from. */
export interface Config {
  /** Empty in a gateway's configuration. */
  readonly fences: readonly FenceConfig[];
  readonly gateway: GatewayFile | undefined;
  /** The admin API's address and token. If `writeToken` is empty, only loopback clients may change a stage. */
  readonly admin: { readonly address: Endpoint; readonly writeToken: string };
  /** The file that persists the stages. If undefined, they are not persisted. */
  readonly stateFile: string | undefined;
  readonly log: ConfigFile['log'];
  /** Non-fatal notes and warnings, each formatted as `FILE:LINE: path: message`. */
  readonly notes: readonly { readonly level: 'info' | 'warn'; readonly text: string }[];
  /** All values of the file, including defaults. A reload compares the old values with the new ones. */
  readonly file: ConfigFile;
}

export interface FenceConfig {
  readonly name: string;
  /** The ring's name. */
  readonly cluster: string;
  /** The cluster label, 1 to 255 bytes: `cluster` in UTF-8, unless a label that the apps already use was adopted. */
  readonly label: Uint8Array;
  /** While the ring changes its cluster label: the next or previous one, which inbound frames may also carry. */
  readonly secondLabel?: Uint8Array | undefined;
  /** Whether another ring may use the same cluster label. If so, only the allowlist proves that a peer belongs. */
  readonly isLabelShared?: boolean | undefined;
  /**
   * Whether a peer must be on the allowlist even if it sends the ring's cluster label. This applies only while the DNS
   * results and pod lists that make up the allowlist are up to date (modes/leader/outside-members.ts).
   */
  readonly needsListing?: boolean | undefined;
  /**
   * Identifies this installation of the gateways. Another Kubernetes cluster may have a ring with the same name, and
   * this ID tells the fences of the two rings apart. This field and `needsListing` are set together.
   */
  readonly installation?: string | undefined;
  /**
   * Whether this sidecar may adopt the cluster label that the ring's apps use. This is allowed if the ring has no
   * explicit name (modes/run/sidecar-labels.ts).
   */
  readonly takesAppLabel?: boolean | undefined;
  /**
   * Whether this sidecar has ever seen all its peers use the same cluster label as it does. If so, the sidecar does not
   * change its label while its stage is above `observe`.
   */
  readonly isLabelConfirmed?: boolean | undefined;
  /** Why the label looks like a mistake, and how to correct it. */
  readonly labelWarning?: string;
  /** The configured stage. Without one, the initial stage comes from the state file, the first peers, or `floor`. */
  readonly stage: Stage | undefined;
  /** Whether the fence advances through the stages automatically. */
  readonly auto: boolean;
  /**
   * Gateways only: the target stage configured for the whole ring. The leader among the gateways moves the fence to
   * this stage. Without a leader, the fence advances by itself whenever the next step is safe.
   */
  readonly goal?: Stage;
  /** Gateways only: the stage configured for this fence alone. Ring-wide changes do not move the fence past it. */
  readonly ownStage?: Stage;
  /** Gateways only: the fence's initial stage if its ring is new. */
  readonly birthStage?: Stage | undefined;
  /** The lowest possible stage: `accept` if the fence must add or strip the label, which `observe` never does. */
  readonly floor: 'observe' | 'accept';
  /** The highest stage that the fence can reach, and the reason for the limit. Undefined if all stages are possible. */
  readonly ceiling: { readonly stage: Stage; readonly why: string } | undefined;
  /** As configured, with `none` as the default. For the values in effect, see `labelModes` on the running fence. */
  readonly labelModes: LabelModes;
  /** The names of the label modes (`sends`, `takes`, `wire`) whose values the fence detects from its app's traffic. */
  readonly learnedModes: readonly (keyof LabelModes)[];
  /** If this fence replaces another one: what that one detected about the app's cluster label. */
  readonly learned?: LearnedLabel | undefined;
  readonly mode: ListenMode | TransparentMode;
  /** The configured `engine` setting. The engine that is actually used depends only on `mode`. */
  readonly engine: FenceFile['engine'];
  readonly cidrs: readonly Cidr[];
  /** The DNS names and pod selections whose addresses are allowed. */
  readonly sources: readonly Source[];
  /** The pods that the fence watches directly (`admit.pods`). */
  readonly pods?: PodSelection | undefined;
  /** Patterns that member names must match. If empty, any name is allowed. */
  readonly names: readonly string[];
  /** How long an address stays allowed after it leaves DNS, and how long a warning about an unlisted member waits. */
  readonly graceMs: number;
  readonly unterminatedTls: 'pass' | 'reject';
  readonly isUnterminatedTlsExplicit: boolean;
  readonly shield: boolean;
  /** Whether the fence removes foreign members from the gossip that it forwards. */
  readonly quarantine: boolean;
  /** Whether the fence strips a member from gossip when the gateway knows that the member is a pod of another ring. */
  readonly stripsOtherRings: boolean;
  /** For this long after startup, every member listed in the ring's own gossip counts as belonging to the ring. */
  readonly warmUpMs: number;
  /** Limits the reading of frames beyond their label header. 0 turns inspection off. */
  readonly inspectBytesPerSecond: number;
  /** Beyond this rate of rejected packets, the kernel drops them before they reach the fence. 0 turns this off. */
  readonly floodPacketsPerSecond: number;
  readonly encryption: {
    readonly keyFiles: readonly string[];
    /** Whether outbound frames are re-encrypted as if the app had set the cluster label itself. */
    readonly reseal: boolean;
  };
  /** Undefined without a TLS transport. */
  readonly tls: Omit<FenceFile['tls'], 'unterminated'> | undefined;
  readonly streams: StreamSettings;
  readonly memory: PeerTableOptions;
  readonly drainGraceMs: number;
  readonly adoption: {
    readonly dnsRefreshMs: number;
    /** How long the fence buffers a frame while it tries to identify an unknown peer. */
    readonly strangerWaitMs: number;
    readonly strangerWaitBytes: number;
    readonly probeIntervalMs: number;
    /** How long the next stage must have been safe before `auto` advances to it. */
    readonly settleMs: number;
  };
}

export interface ListenMode {
  readonly kind: 'listen';
  readonly listen: Endpoint;
  readonly app: Endpoint;
  /** Whether the app runs in this process and also sends through the fence. Only the demo sets it. */
  readonly appInside?: boolean;
}

export type TransparentMode = { readonly kind: 'transparent' } & Readonly<NonNullable<FenceFile['transparent']>>;

/**
 * The environment variable that enables `takesAppLabel` for all fences of `ringfence run`. The sidecar injector may be
 * newer than the sidecar's image. An older image rejects unknown settings in its configuration file, so the injector
 * uses a variable instead.
 */
export const TAKE_APP_LABEL_VARIABLE = 'RINGFENCE_TAKE_APP_LABEL';

/** Maps each value of `app.transport` to the protocol that its connections carry once any TLS has been terminated. */
const TRANSPORT_INSIDE = {
  auto: 'auto',
  native: 'native',
  dskit: 'dskit',
  'dskit-tls': 'dskit',
  'alertmanager-tls': 'alertmanager',
} as const satisfies Record<FenceFile['app']['transport'], TransportSetting>;

/** Returns the ring's escaped name, as shown to users and in the admin API. */
export function ringIdOf({ cluster }: Pick<FenceConfig, 'cluster'>): string {
  return escapeText(cluster, Buffer.byteLength(cluster));
}

/**
 * Returns the key that identifies the ring in a stage request: the ring's name in hex. The cluster label would not work
 * as a key, because two rings may share a label, and a ring may be changing its label.
 */
export function ringKeyOf({ cluster }: Pick<FenceConfig, 'cluster'>): string {
  return hexOf(cluster);
}

/** `fence` must have passed findProblems. */
export function resolveFence(fence: FenceFile): FenceConfig {
  const { app, limits } = fence;
  const { pods } = fence.admit;
  const { unterminated, ...tls } = fence.tls;
  const labelModes = labelModesOf(fence);
  return {
    name: fence.name,
    cluster: fence.cluster,
    label: new TextEncoder().encode(fence.cluster),
    stage: fence.stage === 'auto' ? undefined : fence.stage,
    auto: fence.stage === 'auto',
    floor: needsTranslation(labelModes) ? 'accept' : 'observe',
    ceiling:
      fence.listen !== undefined && labelModes.sends === 'none'
        ? { stage: 'accept', why: LISTEN_CEILING_WHY }
        : undefined,
    labelModes,
    learnedModes: learnedModesOf(fence),
    mode: modeOf(fence),
    engine: fence.engine,
    cidrs: fence.admit.cidrs.map(parseCidr).filter((cidr): cidr is Cidr => cidr !== undefined),
    unterminatedTls: unterminated ?? 'pass',
    isUnterminatedTlsExplicit: unterminated !== undefined,
    shield: fence.shield,
    quarantine: fence.quarantine === true,
    stripsOtherRings: fence.quarantine !== false,
    sources: sourcesOf(fence.admit),
    ...(pods && { pods }),
    names: fence.admit.names,
    graceMs: fence.admit.grace,
    warmUpMs: limits.mergeWarmUp,
    inspectBytesPerSecond: limits.inspectBytesPerSecond,
    floodPacketsPerSecond: limits.floodPacketsPerSecond,
    encryption: { keyFiles: fence.encryption.keyFiles, reseal: fence.encryption.reseal === 'on' },
    tls: app.transport.endsWith('-tls') ? tls : undefined,
    streams: {
      transport: TRANSPORT_INSIDE[app.transport],
      rejectStreams: fence.rejectStreams,
      ringTag: ringTagOf(fence.cluster),
      ...(fence.transparent?.kernelPath && { kernelPathTag: kernelPathTagOf(ringTagOf(fence.cluster)) }),
      limits: {
        headerTimeoutMs: limits.header,
        connectTimeoutMs: limits.connect,
        idleTimeoutMs: limits.idle,
        streams: limits.streams,
        streamsPerPeer: limits.streamsPerPeer,
        sessions: limits.sessions,
        sessionIdleMs: limits.sessionIdle,
        rejectDrainMs: limits.rejectDrain,
        rejectDrainBytes: limits.rejectDrainBytes,
        holdTimeoutMs: limits.hold,
        holdBytes: limits.holdBytes,
        holdBytesTotal: limits.holdBytesTotal,
        pushPullNodes: limits.pushPullNodes,
        userStateBytes: limits.userStateBytes,
        decompressedBytes: limits.decompressedBytes,
        announcedBytes: limits.announcedBytes,
      },
    },
    memory: { peers: fence.memory.peers, windowMs: fence.memory.window, foreignMs: limits.foreignEvidence },
    drainGraceMs: limits.drainGrace,
    adoption: {
      dnsRefreshMs: limits.dnsRefresh,
      strangerWaitMs: limits.strangerWait,
      strangerWaitBytes: limits.strangerWaitBytes,
      probeIntervalMs: limits.probeInterval,
      settleMs: limits.settle,
    },
  };
}

/**
 * Returns the label modes (`sends`, `takes`, `wire`) that the fence detects from its app's traffic. The result is empty
 * if `sends` is configured, because every Ringfence release then defaults the other two modes to `none`. The result is
 * also empty in listen mode or without inspection, because the fence then cannot see what the app sends.
 */
export function learnedModesOf({ app, wire, transparent, limits }: FenceFile): FenceConfig['learnedModes'] {
  if (app.sends !== undefined || transparent === undefined || limits.inspectBytesPerSecond === 0) return [];
  const written = { sends: app.sends, takes: app.takes, wire };
  return (['sends', 'takes', 'wire'] as const).filter((mode) => written[mode] === undefined);
}

function sourcesOf({ dns, pods }: FenceFile['admit']): readonly Source[] {
  const names = dns.map((name): Source => ({ kind: 'dns', name }));
  return pods === undefined ? names : [...names, { kind: 'pods', name: selectionText(pods) }];
}

function modeOf(fence: FenceFile): ListenMode | TransparentMode {
  if (fence.transparent !== undefined) return { kind: 'transparent', ...fence.transparent };
  const listen = parseEndpoint(fence.listen ?? '');
  const app = parseEndpoint(fence.app.address);
  if (listen === undefined || app === undefined) throw new TypeError('resolveFence needs a fence that was checked');
  return { kind: 'listen', listen, app };
}
