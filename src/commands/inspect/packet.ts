/** Decodes one captured gossip packet as a member would, and describes it in one line. */

import { addressText } from '../../core/gossip/gossip.ts';
import type { ShieldReason } from '../../core/policy/reason.ts';
import { exploitInPacket } from '../../core/policy/shield.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type Keyring, looksEncrypted, namesFields, openSealedPacket } from '../../core/protocol/encryption.ts';
import { peekPacketLabel } from '../../core/protocol/label.ts';
import type { Message } from '../../core/protocol/messages.ts';
import { decodePacket } from '../../core/protocol/packet.ts';
import type { CodecFailure, MalformedReason } from '../../core/protocol/reason.ts';
import { startsLikeGossip } from './capture/gossip-start.ts';
import type { Encryption } from './report.ts';

export interface PacketContent {
  /** A view of the label, which is empty if the packet has none. */
  readonly label: Uint8Array;
  /** What is wrong with the label header. */
  readonly malformed: MalformedReason | undefined;
  readonly encrypted: Encryption;
  readonly exploit: ShieldReason | undefined;
  readonly messages: readonly Message[];
  readonly failures: readonly CodecFailure[];
}

const UNREAD: PacketContent = {
  label: new Uint8Array(0),
  malformed: undefined,
  encrypted: 'no',
  exploit: undefined,
  messages: [],
  failures: [],
};

/** Decodes a packet, starting at its label header. Never throws. `isDatagram` is true if it arrived over UDP. */
export function readPacket(
  packet: Uint8Array,
  keyring: Keyring | undefined,
  isDatagram: boolean,
  isCut = false,
): PacketContent {
  const peeked = peekPacketLabel(packet);
  if (!peeked.ok) return { ...UNREAD, malformed: peeked.reason };
  const { label, bodyAt } = peeked.value;
  let plain = packet.subarray(bodyAt);
  let encrypted: Encryption = 'no';
  // A truncated plaintext ping can look encrypted, but it still starts with field names.
  if (looksEncrypted(plain) && !(isCut && namesFields(plain))) {
    const opened = keyring === undefined ? undefined : openSealedPacket(keyring, plain, label);
    if (opened?.ok !== true) {
      const isHarmful = opened !== undefined && HARMFUL_PLAINTEXT.has(opened.reason);
      if (!isHarmful) return { ...UNREAD, label, encrypted: 'sealed' };
      return { ...UNREAD, label, encrypted: 'opened', exploit: 'shield_empty_plaintext' };
    }
    plain = opened.value.plain;
    encrypted = 'opened';
  }
  const { messages, failures } = decodePacket(plain);
  // Accept any address in the gossip, because a capture has no allowlist.
  const exploit = exploitInPacket(plain, () => true, isDatagram);
  return { label, malformed: undefined, encrypted, exploit, messages, failures };
}

/** With these failures the key is correct, but the plaintext would crash the member that decrypts it. */
export const HARMFUL_PLAINTEXT: ReadonlySet<string> = new Set(['padding', 'plaintext_empty']);

/**
 * Whether a packet on an unknown port is definitely gossip. It is if a gossip key decrypts it. Otherwise it must start
 * like gossip, and also contain either a cluster label or a message that is not a user message.
 */
export function isSurelyGossip(bytes: Uint8Array, { label, encrypted, messages }: PacketContent): boolean {
  if (encrypted === 'opened') return true;
  return startsLikeGossip(bytes) && (label.length > 0 || messages.some(({ type }) => type !== 'user'));
}

/** Whether a member may have sent the packet, as opposed to a port scan or another protocol. */
export function mayBeGossip(bytes: Uint8Array, { encrypted, messages }: PacketContent): boolean {
  return encrypted !== 'no' || messages.length > 0 || startsLikeGossip(bytes);
}

export function packetText({ messages, malformed, exploit, encrypted, failures }: PacketContent): string {
  const texts = messages.map(messageText);
  if (malformed !== undefined) texts.push(`malformed: ${malformed}`);
  if (exploit !== undefined) texts.push(`HARMFUL: ${exploit}`);
  if (encrypted === 'sealed') texts.push('encrypted, no matching key');
  for (const { reason } of failures) texts.push(`unreadable: ${reason}`);
  return joinTexts(texts);
}

export function messageText(message: Message): string {
  switch (message.type) {
    case 'ping':
      return `ping ${message.SeqNo} of ${escapeText(message.Node)}${askerText(message)}`;
    case 'indirectPing': {
      const target = formatEndpoint({ address: addressText(message.Target), port: message.Port });
      return `indirectPing ${message.SeqNo} of ${escapeText(message.Node)} at ${target}${askerText(message)}`;
    }
    case 'ackResp':
    case 'nackResp':
      return `${message.type} ${message.SeqNo}`;
    case 'suspect':
    case 'dead':
      return `${message.type} ${escapeText(message.Node)} incarnation ${message.Incarnation} by ${escapeText(message.From)}`;
    case 'alive': {
      const where = formatEndpoint({ address: addressText(message.Addr), port: message.Port });
      return `alive ${escapeText(message.Node)} ${where} incarnation ${message.Incarnation}`;
    }
    case 'err':
      return `err "${escapeText(message.Error)}"`;
    case 'user':
      return `user message of ${message.data.length} bytes`;
  }
}

function askerText({ SourceNode }: { readonly SourceNode: string }): string {
  return SourceNode === '' ? '' : ` by ${escapeText(SourceNode)}`;
}

/** The maximum number of messages and characters in one line. */
const TEXTS_MAX = 16;
const LINE_MAX_CHARS = 2_000;

/** Joins the descriptions of messages into one line of bounded length. */
export function joinTexts(texts: readonly string[]): string {
  const shown = texts.slice(0, TEXTS_MAX).join(' | ');
  const more = texts.length - TEXTS_MAX;
  const line = more > 0 ? `${shown} | and ${more} more` : shown;
  return line.length > LINE_MAX_CHARS ? `${line.slice(0, LINE_MAX_CHARS)}...` : line;
}
