/** The basic types of gossip. */
import type { Direction, Kind, LabelState } from '../policy/decide.ts';
import { formatAddress, parseAddress } from '../protocol/address.ts';
import type { Transport } from '../protocol/stream-header.ts';

/** Describes the frame from which a message was read. */
export interface FrameSource {
  readonly atMs: number;
  /** `inbound` if a peer sent the packet or opened the connection, `outbound` if our app did. */
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  /** The remote member, regardless of whether that member or our app opened the connection. */
  readonly peer: { readonly address: string; readonly port: number };
  /** A response on a stream inherits this value from its request. */
  readonly labelState: LabelState;
  /** The label's bytes, chosen by the sender; empty without a label. */
  readonly label: Uint8Array;
  /** Whether the fence rejected the frame, so that none of it reached the recipient. */
  readonly rejected: boolean;
  /** Whether this is the response on a stream, written by the side that accepted the connection. */
  readonly answer: boolean;
}

/** Whether the remote peer wrote the frame, as opposed to our app. */
export function isFromPeer({ direction, answer }: Pick<FrameSource, 'direction' | 'answer'>): boolean {
  return (direction === 'inbound') !== answer;
}

export function isOwnGossip({ rejected, labelState }: FrameSource): boolean {
  return !rejected && (labelState === 'own' || labelState === 'none');
}

/** The app may refuse a frame that the fence lets through. These are the app's own requirements for a frame. */
export interface AppDemands {
  readonly label: boolean;
  /** The app accepts no cluster label, and the fence does not strip it. */
  readonly noLabel: boolean;
  readonly encryption: boolean;
}

/**
 * Marks an unknown peer's frame as rejected if the app itself will refuse that frame. Without this, the fence would
 * take the members listed in the frame for evidence of a merge. If the app accepts the frame after all, those members
 * appear later in the app's own gossip.
 */
export function asAppTreats(
  source: FrameSource,
  isEncrypted: boolean,
  demands: AppDemands,
  isAdmitted: (address: string) => boolean,
): FrameSource {
  const { labelState } = source;
  const hasWrongLabel = (demands.label && labelState === 'none') || (demands.noLabel && labelState === 'own');
  const isUnfit = hasWrongLabel || (demands.encryption && !isEncrypted);
  const isRefused = isUnfit && source.direction === 'inbound' && !source.answer && !isAdmitted(source.peer.address);
  return isRefused ? { ...source, rejected: true } : source;
}

/**
 * Whether a peer sent the frame with a foreign cluster label. If our own app sends a foreign label, that is no evidence
 * about other clusters.
 */
export function isForeignGossip(source: FrameSource): boolean {
  return source.labelState === 'foreign' && isFromPeer(source);
}

/** The identity of a member in gossip. */
export interface Tuple {
  /** The name as decodeText returns it. */
  readonly name: string;
  /** The address as text. IPv4-mapped IPv6 addresses are written as IPv4. */
  readonly address: string;
  readonly port: number;
}

/**
 * The longest name that the tables accept. Longer names are skipped and counted. Kubernetes names have at most 253
 * characters.
 */
export const NAME_MAX_CHARS = 512;

/** Returns the member that a message or a push/pull row refers to. */
export function tupleOf(name: string, { Addr, Port }: { readonly Addr: Uint8Array; readonly Port: number }): Tuple {
  return { name, address: addressText(Addr), port: Port };
}

/** The name comes last, so that a crafted name cannot collide with another member's key. */
export function tupleKey({ name, address, port }: Tuple): string {
  return `${endpointKey(address, port)} ${name}`;
}

export function endpointKey(address: string, port: number): string {
  return `${address} ${port}`;
}

/** An address in gossip may be neither IPv4 nor IPv6. Only this many bytes of such an address are shown. */
const ODD_ADDRESS_BYTES = 16;

/**
 * Formats an address from gossip. memberlist accepts addresses of any length, so those that are neither IPv4 nor IPv6
 * become `0x` and hexadecimal digits.
 */
export function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return `${bytes[0]}.${bytes[1]}.${bytes[2]}.${bytes[3]}`;
  if (bytes.length === 16) return formatAddress(bytes);
  return `0x${Buffer.from(bytes.subarray(0, ODD_ADDRESS_BYTES)).toString('hex')}`;
}

const OCTET = /(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)/.source;
/** The usual form, which needs no normalising. */
const IPV4_AND_PORT = new RegExp(`^((?:${OCTET}\\.){3}${OCTET}):\\d+$`);

/** Returns the IP address in `host:port`, `[host]:port` or `host`, or undefined if the host is a name. */
export function hostOf(address: string): string | undefined {
  const usual = IPV4_AND_PORT.exec(address);
  if (usual !== null) return usual[1];
  const host =
    /^\[(.*)\](?::\d+)?$/.exec(address)?.[1] ?? (/^[^:]*:\d+$/.test(address) ? address.replace(/:\d+$/, '') : address);
  const bytes = parseAddress(host);
  return bytes === undefined ? undefined : formatAddress(bytes);
}

/** What dskit appends to a member's name by default (memberlist_client.go `generateRandomSuffix`). */
const RANDOM_SUFFIX = /-[0-9a-f]{8}$/;

/**
 * Returns the instance IDs that a member may use in dskit's hash rings. By default, dskit names both the member and its
 * instances after the host.
 */
export function instanceIds(member: string): string[] {
  const host = member.replace(RANDOM_SUFFIX, '');
  return host === member ? [member] : [member, host];
}
