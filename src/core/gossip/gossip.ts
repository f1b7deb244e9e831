/** Where gossip came from (FrameSource), and how it names members (Tuple). */
import type { Direction, Kind, LabelState } from '../policy/decide.ts';
import { formatAddress, parseAddress } from '../protocol/address.ts';
import type { Transport } from '../protocol/stream-header.ts';

/** The frame in which something was read. */
export interface FrameSource {
  readonly atMs: number;
  /** `inbound`: a peer sent or dialled; `outbound`: our app did. */
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  /** The remote member, whichever side dialled. */
  readonly peer: { readonly address: string; readonly port: number };
  /** An answer on a stream counts under the label of its request. */
  readonly labelState: LabelState;
  /** The label's bytes, chosen by the sender; empty without a label. */
  readonly label: Uint8Array;
  /** Whether the fence rejected the frame, so that nothing of it reached the other side. */
  readonly rejected: boolean;
  /** Whether the side that was dialled wrote this, on a stream. */
  readonly answer: boolean;
}

/** Whether the remote peer wrote this, and not our app. */
export function isFromPeer({ direction, answer }: Pick<FrameSource, 'direction' | 'answer'>): boolean {
  return (direction === 'inbound') !== answer;
}

/** Whether the frame became gossip of our own cluster: it reached the other side, and carried no foreign label. */
export function isOwnGossip({ rejected, labelState }: FrameSource): boolean {
  return !rejected && (labelState === 'own' || labelState === 'none');
}

/** What the app itself demands of a frame that its fence passes. */
export interface AppDemands {
  readonly label: boolean;
  readonly encryption: boolean;
}

/**
 * A stranger's frame that the app refuses counts as rejected, so that the members in it are not taken for a merge. An app that accepts it after all names
 * them in its own gossip.
 */
export function asAppTreats(
  source: FrameSource,
  isEncrypted: boolean,
  demands: AppDemands,
  isAdmitted: (address: string) => boolean,
): FrameSource {
  const isUnfit = (demands.label && source.labelState === 'none') || (demands.encryption && !isEncrypted);
  const isRefused = isUnfit && source.direction === 'inbound' && !source.answer && !isAdmitted(source.peer.address);
  return isRefused ? { ...source, rejected: true } : source;
}

/** Whether a peer wrote this under a foreign label. What our app writes under one says nothing about other clusters. */
export function isForeignGossip(source: FrameSource): boolean {
  return source.labelState === 'foreign' && isFromPeer(source);
}

/** A member as gossip names it. */
export interface Tuple {
  /** As decodeText gives it. */
  readonly name: string;
  /** Text, with IPv4-mapped IPv6 as IPv4. */
  readonly address: string;
  readonly port: number;
}

/** The longest name that the tables accept: Kubernetes names have at most 253 characters. Longer ones are skipped, and counted. */
export const NAME_MAX_CHARS = 512;

/** The member that a message or a push/pull row names. */
export function tupleOf(name: string, { Addr, Port }: { readonly Addr: Uint8Array; readonly Port: number }): Tuple {
  return { name, address: addressText(Addr), port: Port };
}

/** A key for a member. The name comes last, so that no name can look like another member's key. */
export function tupleKey({ name, address, port }: Tuple): string {
  return `${endpointKey(address, port)} ${name}`;
}

/** A key for an address and port. */
export function endpointKey(address: string, port: number): string {
  return `${address} ${port}`;
}

/** How many bytes are shown of an address that is neither IPv4 nor IPv6. */
const ODD_ADDRESS_BYTES = 16;

/** The text of an address in gossip. memberlist accepts addresses of any length: odd ones become `0x` and hexadecimal digits. */
export function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return `${bytes[0]}.${bytes[1]}.${bytes[2]}.${bytes[3]}`;
  if (bytes.length === 16) return formatAddress(bytes);
  return `0x${Buffer.from(bytes.subarray(0, ODD_ADDRESS_BYTES)).toString('hex')}`;
}

/** The IP address in `host:port`, `[host]:port` or `host`; undefined when the host is a name. */
export function hostOf(address: string): string | undefined {
  const host =
    /^\[(.*)\](?::\d+)?$/.exec(address)?.[1] ?? (/^[^:]*:\d+$/.test(address) ? address.replace(/:\d+$/, '') : address);
  const bytes = parseAddress(host);
  return bytes === undefined ? undefined : formatAddress(bytes);
}

/** What dskit appends to a member's name by default (memberlist_client.go `generateRandomSuffix`). */
const RANDOM_SUFFIX = /-[0-9a-f]{8}$/;

/** The ids that a member's instances may have in dskit's rings: by default both the member and its instances are named after the host. */
export function instanceIds(member: string): string[] {
  const host = member.replace(RANDOM_SUFFIX, '');
  return host === member ? [member] : [member, host];
}
