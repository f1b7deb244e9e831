/** The configuration as the values that fences are composed of, and how a checked file becomes them. */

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

/** A checked configuration: its fences as values, and the file that it came from. */
export interface Config {
  /** None where the file is a gateway's. */
  readonly fences: readonly FenceConfig[];
  readonly gateway: GatewayFile | undefined;
  /** `writeToken` is empty where only loopback may change a stage. */
  readonly admin: { readonly address: Endpoint; readonly writeToken: string };
  /** Where stages are kept; undefined: nowhere. */
  readonly stateFile: string | undefined;
  readonly log: ConfigFile['log'];
  /** What an operator should know and what stops nothing; one line each: `FILE:LINE: path: what`. */
  readonly notes: readonly { readonly level: 'info' | 'warn'; readonly text: string }[];
  /** Every value of the file, with defaults: a reload compares two of them. */
  readonly file: ConfigFile;
}

export interface FenceConfig {
  readonly name: string;
  /** The ring's name. */
  readonly cluster: string;
  /** The ring's label, 1..255 bytes: `cluster` as UTF-8, unless gateways or sidecars have taken the label of the ring's apps. */
  readonly label: Uint8Array;
  /** While the ring changes its label: the coming or the former one. It counts as the ring's on inbound frames. */
  readonly secondLabel?: Uint8Array | undefined;
  /** Whether another ring may have the label too. It then proves no membership, and only the admission rules do. */
  readonly isLabelShared?: boolean | undefined;
  /** Whether the label admits only listed addresses, while the sources are current (leader/outside-members.ts). */
  readonly needsListing?: boolean | undefined;
  /** Set with `needsListing`. It tells the fences of this cluster's gateways from those of a ring with the same name elsewhere. */
  readonly installation?: string | undefined;
  /** Whether nobody has named the ring of this sidecar, so that the label of its apps may become the ring's (run/ring-label.ts). */
  readonly takesAppLabel?: boolean | undefined;
  /** Whether all of that sidecar's peers once had its label. Above `observe` it then keeps the label. */
  readonly isLabelConfirmed?: boolean | undefined;
  /** Why the label looks like a mistake, and how to correct it. */
  readonly labelWarning?: string;
  /** Undefined where the state file, the fences of the first peers, or `floor` say where the fence starts. */
  readonly stage: Stage | undefined;
  /** Whether the fence climbs by itself. */
  readonly auto: boolean;
  /** At a gateway: the stage that is written for the whole ring. The elected gateway takes the fence there, and without one it goes by safe steps of its own. */
  readonly goal?: Stage;
  /** At a gateway: the stage that is written for this fence alone. The steps of its ring do not take it past that stage. */
  readonly ownStage?: Stage;
  /** At a gateway: where the fence starts if its ring is new. */
  readonly birthStage?: Stage;
  /** The lowest stage that the fence can be at: `accept` where app and wire speak different label modes. */
  readonly floor: 'observe' | 'accept';
  /** The highest stage that the mode can carry out, and why it ends there. */
  readonly ceiling: { readonly stage: Stage; readonly why: string } | undefined;
  /** As they are written, and `none` where they are not. The fence's own `labelModes` are those in force. */
  readonly labelModes: LabelModes;
  /** Those of them that the fence learns from its app. */
  readonly learnedModes: readonly (keyof LabelModes)[];
  /** What the fence that this one replaces had learned. */
  readonly learned?: LearnedLabel | undefined;
  readonly mode: ListenMode | TransparentMode;
  /** As written; the mode alone decides what carries the traffic. */
  readonly engine: FenceFile['engine'];
  /** Networks whose addresses are admitted. */
  readonly cidrs: readonly Cidr[];
  /** The addresses that these list are admitted. */
  readonly sources: readonly Source[];
  /** The pods that the fence watches by itself. */
  readonly pods?: PodSelection | undefined;
  /** Patterns of the names that members have; empty: any. */
  readonly names: readonly string[];
  /** How long an address stays admitted after it left DNS, and how long a member may be outside the rules before it is warned of, ms. */
  readonly graceMs: number;
  readonly unterminatedTls: 'pass' | 'reject';
  readonly shield: boolean;
  /** Whether foreign members are stripped from passing gossip. */
  readonly quarantine: boolean;
  /** Whether those are stripped that a gateway knows as pods of other rings. */
  readonly stripsOtherRings: boolean;
  /** How long after a start every member that the own gossip lists counts as own, ms. */
  readonly warmUpMs: number;
  /** Bytes of frames that are read below their label each second; 0: inspection is off. */
  readonly inspectBytesPerSecond: number;
  /** Rejected packets a second from which the kernel drops such packets; 0: it never does. */
  readonly floodPacketsPerSecond: number;
  readonly encryption: {
    readonly keyFiles: readonly string[];
    /** Whether outbound frames are sealed as a native member would seal them. */
    readonly reseal: boolean;
  };
  /** Undefined without a TLS transport. */
  readonly tls: Omit<FenceFile['tls'], 'unterminated'> | undefined;
  readonly streams: StreamSettings;
  readonly memory: PeerTableOptions;
  readonly drainGraceMs: number;
  readonly adoption: {
    readonly dnsRefreshMs: number;
    /** How long a frame waits for what is asked about its peer, ms. */
    readonly strangerWaitMs: number;
    readonly strangerWaitBytes: number;
    readonly probeIntervalMs: number;
    /** How long a step must have been safe before auto takes it, ms. */
    readonly settleMs: number;
  };
}

export interface ListenMode {
  readonly kind: 'listen';
  readonly listen: Endpoint;
  readonly app: Endpoint;
  /** The app runs in this process and sends through the fence too: the demo's members. A file cannot say so. */
  readonly appInside?: boolean;
}

export type TransparentMode = { readonly kind: 'transparent' } & Readonly<NonNullable<FenceFile['transparent']>>;

/**
 * The environment variable that turns `takesAppLabel` on for all fences of `ringfence run`. It is no setting, because the injector may be newer than the
 * sidecar's image, which refuses a setting that it does not know.
 */
export const TAKE_APP_LABEL_VARIABLE = 'RINGFENCE_TAKE_APP_LABEL';

/** What connections speak, inside TLS where there is any. */
const TRANSPORT_INSIDE = {
  auto: 'auto',
  native: 'native',
  dskit: 'dskit',
  'dskit-tls': 'dskit',
  'alertmanager-tls': 'alertmanager',
} as const satisfies Record<FenceFile['app']['transport'], TransportSetting>;

/** The ring's name as people and the admin API see it, escaped. */
export function ringIdOf({ cluster }: Pick<FenceConfig, 'cluster'>): string {
  return escapeText(cluster, Buffer.byteLength(cluster));
}

/** What a request for a stage calls the ring: its name in hex. Its label may be another ring's too, or be changing. */
export function ringKeyOf({ cluster }: Pick<FenceConfig, 'cluster'>): string {
  return hexOf(cluster);
}

/** Called on fences in which findProblems found nothing. */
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
    unterminatedTls: unterminated,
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

/** A written `sends` has always meant `none` for the other two. A listen fence does not see what its app sends, and neither does one without inspection. */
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
