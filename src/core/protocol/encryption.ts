/**
 * Gossip encryption: AES-GCM under one of several keys, with the label as associated data. As in Go's cipher.AEAD, identifiers say `seal` for encrypt and `open` for decrypt.
 *
 *   sealed         vsn(1) nonce(12) ciphertext tag(16)                 vsn 0: the plaintext is padded with PKCS#7 to 16 bytes
 *   packet         sealed                                              associated data: label
 *   stream         10 len32 sealed[len32]                              associated data: 10 len32 label
 *
 * Mirrors memberlist security.go `encryptPayload` and `decryptPayload`, net.go `encryptLocalState` and `decryptRemoteState`. A member that
 * predates labels has no label in its associated data, even if a fence puts one in front of its frames: both forms are tried.
 */
import { createCipheriv, createDecipheriv, createSecretKey, type KeyObject, randomBytes } from 'node:crypto';
import { COMPRESS_ALGORITHM, compressMessage } from './codec/compression.ts';
import { KEY_READINGS_MAX, KEYRING_KEYS_MAX, SEALED_STREAM_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { decodeMessage, encodeErrorFrame } from './messages.ts';
import { failed, type Parsed } from './reason.ts';

export type EncryptionVersion = 0 | 1;

const VERSION_BYTES = 1;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const BLOCK_BYTES = 16;
const CIPHER_AT = VERSION_BYTES + NONCE_BYTES;

/** security.go `encryptOverhead`: what encryption adds at least; version 0 adds 1 to 16 bytes of padding. */
const OVERHEAD_BYTES = CIPHER_AT + TAG_BYTES;

/** Type byte and length of an encrypted stream. */
export const SEALED_STREAM_HEADER_BYTES = 5;

const CIPHER_OF_KEY_BYTES = { 16: 'aes-128-gcm', 24: 'aes-192-gcm', 32: 'aes-256-gcm' } as const;
const KEYRING_SIZE_MAX = KEYRING_KEYS_MAX * KEY_READINGS_MAX;
const NO_BYTES = new Uint8Array(0);

interface Key {
  readonly secret: KeyObject;
  readonly cipher: (typeof CIPHER_OF_KEY_BYTES)[keyof typeof CIPHER_OF_KEY_BYTES];
}

/** Keys, the preferred one first. They are private, so that they show in no log, JSON or copy. */
class PrivateKeyring {
  readonly #keys: readonly Key[];

  constructor(keys: readonly Uint8Array[]) {
    if (keys.length > KEYRING_SIZE_MAX) {
      throw new RangeError(`a keyring holds at most ${KEYRING_SIZE_MAX} keys, not ${keys.length}`);
    }
    this.#keys = keys.map((key) => {
      const cipher = CIPHER_OF_KEY_BYTES[key.length as keyof typeof CIPHER_OF_KEY_BYTES];
      if (cipher === undefined) throw new RangeError(`a key has 16, 24 or 32 bytes, not ${key.length}`);
      return { secret: createSecretKey(key), cipher };
    });
  }

  get size(): number {
    return this.#keys.length;
  }

  /** The plaintext under one key, with its padding; undefined when the key or the associated data is wrong. */
  open(index: number, sealed: Uint8Array, aad: Uint8Array): Buffer | undefined {
    const { secret, cipher } = this.#at(index);
    const tagAt = sealed.length - TAG_BYTES;
    // node:crypto throws for a wrong tag. Without a stack trace that costs half, which counts in a flood of forged packets.
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    try {
      const nonce = sealed.subarray(VERSION_BYTES, CIPHER_AT);
      const decipher = createDecipheriv(cipher, secret, nonce, { authTagLength: TAG_BYTES });
      decipher.setAAD(aad);
      decipher.setAuthTag(sealed.subarray(tagAt));
      const plain = decipher.update(sealed.subarray(CIPHER_AT, tagAt));
      decipher.final();
      return plain;
    } catch {
      return undefined;
    } finally {
      Error.stackTraceLimit = stackTraceLimit;
    }
  }

  /** `head`, then the encrypted form of `plain` under a fresh nonce. */
  seal(index: number, plain: Uint8Array, aad: Uint8Array, version: EncryptionVersion, head: Uint8Array): Uint8Array {
    const { secret, cipher } = this.#at(index);
    const nonce = randomBytes(NONCE_BYTES);
    const encipher = createCipheriv(cipher, secret, nonce, { authTagLength: TAG_BYTES });
    encipher.setAAD(aad);
    const body = encipher.update(plain);
    const padding = version === 0 ? encipher.update(paddingOf(plain.length)) : NO_BYTES;
    encipher.final();
    return Buffer.concat([head, Uint8Array.of(version), nonce, body, padding, encipher.getAuthTag()]);
  }

  #at(index: number): Key {
    const key = this.#keys[index];
    if (key === undefined) throw new RangeError(`no key ${index} in a keyring of ${this.#keys.length}`);
    return key;
  }
}

/** Made by createKeyring. */
export type Keyring = PrivateKeyring;

/** Whether the label is in a frame's associated data, or not: the sender predates labels, or the frame has none. */
export type SealForm = 'label' | 'empty';

export interface OpenedFrame {
  /** A new buffer, never empty. */
  readonly plain: Uint8Array;
  readonly version: EncryptionVersion;
  /** Position of the key in the keyring. A changed frame is encrypted again with the same key. */
  readonly key: number;
  readonly form: SealForm;
}

/** A keyring of up to KEYRING_SIZE_MAX keys of 16, 24 or 32 bytes, which it copies. Throws a RangeError otherwise, whose text shows no key. */
export function createKeyring(keys: readonly Uint8Array[]): Keyring {
  return new PrivateKeyring(keys);
}

/**
 * Decrypts a packet (after its label header). Tries every key with the label as associated data, then every key without. Never throws.
 * `otherLabel` is tried last: where a fence replaces labels, the receiver decrypts with that one, so no such frame may pass unread.
 *
 * `no_key`: no key decrypts it. `plaintext_empty`, `padding`: a holder of a key crafted a packet that crashes the members that decrypt it
 * (memberlist reads the first byte of nothing, or slices to before the start). `truncated`, `encryption_version`: it is not encrypted.
 */
export function openSealedPacket(
  keyring: Keyring,
  sealed: Uint8Array,
  label: Uint8Array,
  otherLabel = label,
): Parsed<OpenedFrame> {
  return openSealed(keyring, sealed, NO_BYTES, label, otherLabel);
}

/** Encrypts a packet as a member would, a new buffer. Throws a RangeError when the keyring has no key at position `key`. */
export function sealPacket(
  keyring: Keyring,
  plain: Uint8Array,
  aad: Uint8Array,
  version: EncryptionVersion,
  key: number,
): Uint8Array {
  return keyring.seal(key, plain, aad, version, NO_BYTES);
}

/** The length that an encrypted stream announces, header included; undefined before all five header bytes are there. No limit is checked. */
export function sealedStreamBytes(head: Uint8Array): number | undefined {
  if (head.length < SEALED_STREAM_HEADER_BYTES) return undefined;
  return SEALED_STREAM_HEADER_BYTES + new DataView(head.buffer, head.byteOffset, head.byteLength).getUint32(1);
}

/**
 * Decrypts an encrypted stream, its type byte (10) first; what follows it is ignored, as memberlist does. Fails as openSealedPacket does,
 * and with `sealed_limit` when it announces more than memberlist accepts.
 */
export function openSealedStream(
  keyring: Keyring,
  frame: Uint8Array,
  label: Uint8Array,
  otherLabel = label,
): Parsed<OpenedFrame> {
  if (frame.length > 0 && frame[0] !== MESSAGE_TYPE.encrypt) return failed('type_unexpected', 0);
  const size = sealedStreamBytes(frame);
  if (size === undefined) return failed('truncated', SEALED_STREAM_HEADER_BYTES);
  if (size - SEALED_STREAM_HEADER_BYTES > SEALED_STREAM_MAX_BYTES) return failed('sealed_limit', 1);
  if (frame.length < size) return failed('truncated', size);
  const head = frame.subarray(0, SEALED_STREAM_HEADER_BYTES);
  return openSealed(keyring, frame.subarray(SEALED_STREAM_HEADER_BYTES, size), head, label, otherLabel);
}

/** Encrypts a stream message, with its header; otherwise as sealPacket. */
export function sealStream(
  keyring: Keyring,
  plain: Uint8Array,
  label: Uint8Array,
  version: EncryptionVersion,
  key: number,
): Uint8Array {
  const head = new Uint8Array(SEALED_STREAM_HEADER_BYTES);
  head[0] = MESSAGE_TYPE.encrypt;
  const padding = version === 0 ? BLOCK_BYTES - (plain.length % BLOCK_BYTES) : 0;
  new DataView(head.buffer).setUint32(1, OVERHEAD_BYTES + plain.length + padding);
  return keyring.seal(key, plain, Buffer.concat([head, label]), version, head);
}

/**
 * Guesses, without a key, whether a packet (after its label) is encrypted. Versions 0 and 1 are also the types of pings and indirect pings, so
 * a packet counts as encrypted when it has a length that the version can have and does not read as such a ping. An encrypted packet reads as
 * one less than once in 2^40. A ping counts as encrypted when it is broken, has neither number nor node, or is a msgpack array: no member
 * writes those.
 */
export function looksEncrypted(packet: Uint8Array): boolean {
  const [version] = packet;
  if (version === 0) {
    if (packet.length < OVERHEAD_BYTES + BLOCK_BYTES || (packet.length - OVERHEAD_BYTES) % BLOCK_BYTES !== 0)
      return false;
  } else if (version !== 1 || packet.length < OVERHEAD_BYTES) return false;
  if (!namesFields(packet)) return true;
  const message = decodeMessage(packet);
  if (!message.ok || (message.value.type !== 'ping' && message.value.type !== 'indirectPing')) return true;
  return message.value.SeqNo === 0 && message.value.Node === '';
}

/** Whether the message, read as plaintext, has its fields by name: in a msgpack fixmap of at least one entry, a map16 or a map32. */
export function namesFields(message: Uint8Array): boolean {
  const head = message[1] ?? 0;
  return (head > 0x80 && head <= 0x8f) || head === 0xde || head === 0xdf;
}

function openSealed(
  keyring: Keyring,
  sealed: Uint8Array,
  head: Uint8Array,
  label: Uint8Array,
  otherLabel: Uint8Array,
): Parsed<OpenedFrame> {
  const version = sealed[0];
  if (version === undefined) return failed('truncated', OVERHEAD_BYTES);
  if (version !== 0 && version !== 1) return failed('encryption_version', 0);
  // security.go encryptedLength(vsn, 0): the padding of nothing is a whole block.
  const least = version === 0 ? OVERHEAD_BYTES + BLOCK_BYTES : OVERHEAD_BYTES;
  if (sealed.length < least) return failed('truncated', least);
  const withLabel = (one: Uint8Array): Parsed<OpenedFrame> | undefined =>
    one.length === 0 ? undefined : openWith(keyring, sealed, Buffer.concat([head, one]), version, 'label');
  const opened = withLabel(label) ?? openWith(keyring, sealed, head, version, 'empty');
  return opened ?? (otherLabel === label ? undefined : withLabel(otherLabel)) ?? failed('no_key', 0);
}

function openWith(
  keyring: Keyring,
  sealed: Uint8Array,
  aad: Uint8Array,
  version: EncryptionVersion,
  form: SealForm,
): Parsed<OpenedFrame> | undefined {
  for (let key = 0; key < keyring.size; key++) {
    const padded = keyring.open(key, sealed, aad);
    if (padded === undefined) continue;
    const plain = version === 0 ? unpad(padded) : padded;
    if (plain === undefined) return failed('padding', CIPHER_AT);
    return plain.length === 0
      ? failed('plaintext_empty', CIPHER_AT)
      : { ok: true, value: { plain, version, key, form } };
  }
  return undefined;
}

/** security.go `pkcs7encode`. */
function paddingOf(size: number): Uint8Array {
  const more = BLOCK_BYTES - (size % BLOCK_BYTES);
  return new Uint8Array(more).fill(more);
}

/**
 * security.go `pkcs7decode`: removes as many bytes as the last byte says, even 0 or more than a block. Undefined where memberlist slices to
 * before the start, and crashes.
 */
function unpad(padded: Uint8Array): Uint8Array | undefined {
  const size = padded.length - (padded[padded.length - 1] as number);
  return size < 0 ? undefined : padded.subarray(0, size);
}

/** The error with which memberlist answers a stream that it cannot decrypt: up to v0.5, and since. */
const SENTENCES = [
  'No installed keys could decrypt the message',
  'no installed keys could decrypt the message',
] as const;

let refusals: ReadonlySet<number> | undefined;
/**
 * Lengths of that answer, encrypted in version 1, from members that compress and from those that do not. Computed on first use, so that no
 * start waits for it.
 */
function refusalBytes(): ReadonlySet<number> {
  refusals ??= new Set(
    SENTENCES.map(encodeErrorFrame)
      .flatMap((plain) => [
        plain,
        compressMessage(plain, COMPRESS_ALGORITHM.lzw),
        compressMessage(plain, COMPRESS_ALGORITHM.snappy),
      ])
      .map(({ length }) => SEALED_STREAM_HEADER_BYTES + OVERHEAD_BYTES + length),
  );
  return refusals;
}

/**
 * An answer of this length is a push/pull: every error is shorter, compressed or not ("encryption is configured but remote state is not
 * encrypted" has 58 characters). The push/pull of a single member with a short name is shorter too, and is `unknown`.
 */
const OPENED_MIN_BYTES = SEALED_STREAM_HEADER_BYTES + OVERHEAD_BYTES + 130;

/** What readSealedAnswer needs: the frame's header, and the encryption version. */
export const SEALED_ANSWER_HEAD_BYTES = SEALED_STREAM_HEADER_BYTES + 1;

/**
 * Tells without a key whether a member could decrypt a stream, by the length of its encrypted answer (`10 len32 vsn …`, of which `head` is the
 * start). A member that could not decrypt it answers with an error of one fixed sentence (net.go `handleConn`), and no other answer has
 * exactly its length: an ack is shorter, a push/pull longer. The answer does not say whether the key or the label was wrong. `unknown` as
 * long as bytes are missing, and for version 0 (members of protocol version 1), whose padding gives different answers the same length.
 */
export function readSealedAnswer(head: Uint8Array): 'refused' | 'opened' | 'unknown' {
  const bytes = sealedStreamBytes(head);
  if (bytes === undefined || head[SEALED_STREAM_HEADER_BYTES] !== 1) return 'unknown';
  if (refusalBytes().has(bytes)) return 'refused';
  return bytes >= OPENED_MIN_BYTES ? 'opened' : 'unknown';
}

/** How an encrypted message was encrypted, so that its answer can be encrypted the same way. */
export interface OpenedSeal {
  readonly keyring: Keyring;
  readonly form: SealForm;
  readonly version: EncryptionVersion;
  /** Position in `keyring`. */
  readonly key: number;
}
