/**
 * Gossip encryption: AES-GCM under one of several keys, with the label as associated data. As in Go's cipher.AEAD,
 * identifiers use `seal` for encrypt and `open` for decrypt.
 *
 *   sealed   vsn(1) nonce(12) ciphertext tag(16)   vsn 0: the plaintext is padded with PKCS#7 to 16 bytes
 *   packet   sealed                                associated data: label
 *   stream   10 len32 sealed[len32]                associated data: 10 len32 label
 *
 * Mirrors memberlist security.go `encryptPayload` and `decryptPayload`, and net.go `encryptLocalState` and
 * `decryptRemoteState`. A member that predates labels has no label in its associated data, even if a fence adds a
 * label header to its frames. Decryption therefore tries both forms.
 */

import {
  createCipheriv,
  createDecipheriv,
  createSecretKey,
  type DecipherGCM,
  type KeyObject,
  randomBytes,
} from 'node:crypto';
import { COMPRESS_ALGORITHM, compressMessage } from './codec/compression.ts';
import { KEY_READINGS_MAX, KEYRING_KEYS_MAX, SEALED_STREAM_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { decodeMessage, encodeErrorFrame } from './messages.ts';
import { failed, type Parsed } from './reason.ts';
import { atOnce, feed, join, type Work } from './work.ts';

export type EncryptionVersion = 0 | 1;

const VERSION_BYTES = 1;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const BLOCK_BYTES = 16;
const CIPHER_AT = VERSION_BYTES + NONCE_BYTES;

/** The minimum overhead of encryption (security.go `encryptOverhead`). Version 0 also adds 1 to 16 bytes of padding. */
export const SEAL_OVERHEAD_BYTES = CIPHER_AT + TAG_BYTES;

/** Type byte and length of an encrypted stream. */
export const SEALED_STREAM_HEADER_BYTES = 5;

const CIPHER_OF_KEY_BYTES = { 16: 'aes-128-gcm', 24: 'aes-192-gcm', 32: 'aes-256-gcm' } as const;
/** One more than the files can hold, for a removed key that the app still uses. */
const KEYRING_SIZE_MAX = KEYRING_KEYS_MAX * KEY_READINGS_MAX + 1;
const NO_BYTES = new Uint8Array(0);

interface Key {
  readonly secret: KeyObject;
  readonly cipher: (typeof CIPHER_OF_KEY_BYTES)[keyof typeof CIPHER_OF_KEY_BYTES];
}

/** The gossip keys, preferred key first. The field is private, so they never appear in logs, JSON or copies. */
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

  /** Returns the plaintext with its padding, or undefined if the key or the associated data is wrong. */
  *open(index: number, sealed: Uint8Array, aad: Uint8Array): Work<Uint8Array | undefined> {
    const { secret, cipher } = this.#at(index);
    const tagAt = sealed.length - TAG_BYTES;
    const nonce = sealed.subarray(VERSION_BYTES, CIPHER_AT);
    const decipher = createDecipheriv(cipher, secret, nonce, { authTagLength: TAG_BYTES });
    decipher.setAAD(aad);
    decipher.setAuthTag(sealed.subarray(tagAt));
    const pieces: Uint8Array[] = [];
    yield* feed([sealed.subarray(CIPHER_AT, tagAt)], (piece) => pieces.push(decipher.update(piece)));
    return isAuthentic(decipher) ? yield* join(pieces) : undefined;
  }

  /** Encrypts `plain` with a fresh nonce, and returns it prefixed with `head`. */
  *seal(
    index: number,
    plain: Uint8Array,
    aad: Uint8Array,
    version: EncryptionVersion,
    head: Uint8Array,
  ): Work<Uint8Array> {
    const { secret, cipher } = this.#at(index);
    const nonce = randomBytes(NONCE_BYTES);
    const encipher = createCipheriv(cipher, secret, nonce, { authTagLength: TAG_BYTES });
    encipher.setAAD(aad);
    const pieces = [head, Uint8Array.of(version), nonce];
    const padded = version === 0 ? [plain, paddingOf(plain.length)] : [plain];
    yield* feed(padded, (piece) => pieces.push(encipher.update(piece)));
    encipher.final();
    return yield* join([...pieces, encipher.getAuthTag()]);
  }

  #at(index: number): Key {
    const key = this.#keys[index];
    if (key === undefined) throw new RangeError(`no key ${index} in a keyring of ${this.#keys.length}`);
    return key;
  }
}

/** node:crypto throws for a wrong tag. Omitting the stack trace halves that cost, which matters in a flood. */
function isAuthentic(decipher: DecipherGCM): boolean {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    decipher.final();
    return true;
  } catch {
    return false;
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

export type Keyring = PrivateKeyring;

/**
 * Which associated data a frame was encrypted with. `label`: the associated data includes the label. `empty`: it does
 * not, because the sender predates labels or the frame has no label.
 */
export type SealForm = 'label' | 'empty';

export interface OpenedFrame {
  /** The plaintext, in a new buffer. Never empty. */
  readonly plain: Uint8Array;
  readonly version: EncryptionVersion;
  /**
   * The position in the keyring of the key that decrypted the frame. If the fence changes the frame, it encrypts the
   * result with the same key.
   */
  readonly key: number;
  readonly form: SealForm;
  /** Set if the associated data includes `otherLabel` instead of the expected label. */
  readonly hasOtherLabel?: true;
}

/**
 * Creates a keyring from copies of up to KEYRING_SIZE_MAX keys of 16, 24 or 32 bytes. Throws a RangeError for other
 * input. The error never contains a key.
 */
export function createKeyring(keys: readonly Uint8Array[]): Keyring {
  return new PrivateKeyring(keys);
}

/**
 * Decrypts a packet's payload after the label header. It tries every key with the label as associated data, and then
 * every key without it. It tries `otherLabel` last. If a fence replaces labels, the receiver decrypts with
 * `otherLabel`, so a frame that was encrypted with that label must be inspected too. Never throws. The failures are:
 * - `no_key`: no key decrypts the packet.
 * - `plaintext_empty`, `padding`: someone with a key crafted a packet that crashes the members that decrypt it.
 *   memberlist would index an empty buffer, or slice with a negative length.
 * - `truncated`, `encryption_version`: the packet is not encrypted.
 */
export function openSealedPacketInSteps(
  keyring: Keyring,
  sealed: Uint8Array,
  label: Uint8Array,
  otherLabel = label,
): Work<Parsed<OpenedFrame>> {
  return openSealed(keyring, sealed, NO_BYTES, label, otherLabel);
}

export const openSealedPacket = atOnce(openSealedPacketInSteps);

/** Encrypts a packet as a member would, into a new buffer. Throws a RangeError if the keyring lacks `key`. */
export function sealPacketInSteps(
  keyring: Keyring,
  plain: Uint8Array,
  aad: Uint8Array,
  version: EncryptionVersion,
  key: number,
): Work<Uint8Array> {
  return keyring.seal(key, plain, aad, version, NO_BYTES);
}

export const sealPacket = atOnce(sealPacketInSteps);

/**
 * Returns the length that an encrypted stream declares, including its header, or undefined until all five header bytes
 * have arrived. No limit is checked.
 */
export function sealedStreamBytes(head: Uint8Array): number | undefined {
  if (head.length < SEALED_STREAM_HEADER_BYTES) return undefined;
  return SEALED_STREAM_HEADER_BYTES + new DataView(head.buffer, head.byteOffset, head.byteLength).getUint32(1);
}

/**
 * Decrypts an encrypted stream message that starts with its type byte (10). Like memberlist, it ignores any bytes after
 * the message. It has the same failures as openSealedPacket, plus `sealed_limit` if the declared length exceeds
 * memberlist's limit.
 */
export function* openSealedStreamInSteps(
  keyring: Keyring,
  frame: Uint8Array,
  label: Uint8Array,
  otherLabel = label,
): Work<Parsed<OpenedFrame>> {
  if (frame.length > 0 && frame[0] !== MESSAGE_TYPE.encrypt) return failed('type_unexpected', 0);
  const size = sealedStreamBytes(frame);
  if (size === undefined) return failed('truncated', SEALED_STREAM_HEADER_BYTES);
  if (size - SEALED_STREAM_HEADER_BYTES > SEALED_STREAM_MAX_BYTES) return failed('sealed_limit', 1);
  if (frame.length < size) return failed('truncated', size);
  const head = frame.subarray(0, SEALED_STREAM_HEADER_BYTES);
  return yield* openSealed(keyring, frame.subarray(SEALED_STREAM_HEADER_BYTES, size), head, label, otherLabel);
}

export const openSealedStream = atOnce(openSealedStreamInSteps);

/** Like sealPacket, for a stream message. The result includes the stream header. */
export function sealStreamInSteps(
  keyring: Keyring,
  plain: Uint8Array,
  label: Uint8Array,
  version: EncryptionVersion,
  key: number,
): Work<Uint8Array> {
  const head = new Uint8Array(SEALED_STREAM_HEADER_BYTES);
  head[0] = MESSAGE_TYPE.encrypt;
  const padding = version === 0 ? BLOCK_BYTES - (plain.length % BLOCK_BYTES) : 0;
  new DataView(head.buffer).setUint32(1, SEAL_OVERHEAD_BYTES + plain.length + padding);
  return keyring.seal(key, plain, Buffer.concat([head, label]), version, head);
}

export const sealStream = atOnce(sealStreamInSteps);

/**
 * Guesses without a key whether a packet's payload is encrypted.
 *
 * An encrypted packet starts with its encryption version, 0 or 1. These are also the message types of a ping and an
 * indirect ping. A packet therefore counts as encrypted if its length is valid for the version and it does not parse as
 * such a ping. The chance that an encrypted packet parses as a ping is below 1 in 2^40.
 *
 * Three kinds of plaintext ping are mistaken for encrypted packets: a malformed ping, a ping with neither a sequence
 * number nor a node, and a ping encoded as a msgpack array. No member writes such pings.
 */
export function looksEncrypted(packet: Uint8Array): boolean {
  if (!hasCiphertextShape(packet[0], packet.length)) return false;
  if (!namesFields(packet)) return true;
  const message = decodeMessage(packet);
  if (!message.ok || (message.value.type !== 'ping' && message.value.type !== 'indirectPing')) return true;
  return message.value.SeqNo === 0 && message.value.Node === '';
}

/** Whether a payload's first byte is an encryption version, and its length is valid for that version. */
export function hasCiphertextShape(firstByte: number | undefined, length: number): boolean {
  if (firstByte === 0)
    return length >= SEAL_OVERHEAD_BYTES + BLOCK_BYTES && (length - SEAL_OVERHEAD_BYTES) % BLOCK_BYTES === 0;
  return firstByte === 1 && length >= SEAL_OVERHEAD_BYTES;
}

/** Whether the message, read as plaintext, is a msgpack map: a non-empty fixmap, a map16 or a map32. */
export function namesFields(message: Uint8Array): boolean {
  const head = message[1] ?? 0;
  return (head > 0x80 && head <= 0x8f) || head === 0xde || head === 0xdf;
}

function* openSealed(
  keyring: Keyring,
  sealed: Uint8Array,
  head: Uint8Array,
  label: Uint8Array,
  otherLabel: Uint8Array,
): Work<Parsed<OpenedFrame>> {
  const version = sealed[0];
  if (version === undefined) return failed('truncated', SEAL_OVERHEAD_BYTES);
  if (version !== 0 && version !== 1) return failed('encryption_version', 0);
  // This is security.go encryptedLength(vsn, 0). Empty plaintext is padded to a whole block.
  const least = version === 0 ? SEAL_OVERHEAD_BYTES + BLOCK_BYTES : SEAL_OVERHEAD_BYTES;
  if (sealed.length < least) return failed('truncated', least);
  const withLabel = (one: Uint8Array): Work<Parsed<OpenedFrame> | undefined> =>
    openWith(keyring, sealed, Buffer.concat([head, one]), version, 'label');
  let opened = label.length > 0 ? yield* withLabel(label) : undefined;
  opened ??= yield* openWith(keyring, sealed, head, version, 'empty');
  if (opened === undefined && otherLabel !== label && otherLabel.length > 0) {
    opened = yield* withLabel(otherLabel);
    if (opened?.ok) return { ok: true, value: { ...opened.value, hasOtherLabel: true } };
  }
  return opened ?? failed('no_key', 0);
}

function* openWith(
  keyring: Keyring,
  sealed: Uint8Array,
  aad: Uint8Array,
  version: EncryptionVersion,
  form: SealForm,
): Work<Parsed<OpenedFrame> | undefined> {
  for (let key = 0; key < keyring.size; key++) {
    const padded = yield* keyring.open(key, sealed, aad);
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
 * Mirrors security.go `pkcs7decode`: removes as many bytes as the last byte specifies, even 0 or more than a block.
 * Returns undefined if that exceeds the length, which crashes memberlist.
 */
function unpad(padded: Uint8Array): Uint8Array | undefined {
  const size = padded.length - (padded[padded.length - 1] as number);
  return size < 0 ? undefined : padded.subarray(0, size);
}

/**
 * The error that memberlist returns for a stream that it cannot decrypt. The first wording is from memberlist up to
 * v0.5, and the second is from later versions.
 */
const SENTENCES = [
  'No installed keys could decrypt the message',
  'no installed keys could decrypt the message',
] as const;

/** Whether `text` is the error with which a member responds to a stream that it cannot decrypt. */
export function isDecryptionError(text: string): boolean {
  return SENTENCES.some((sentence) => text.includes(sentence));
}

let refusals: ReadonlySet<number> | undefined;
/**
 * Returns the lengths that an encrypted error response with one of SENTENCES can have, in encryption version 1, with
 * and without compression. They are computed on first use, to keep startup fast.
 */
function refusalBytes(): ReadonlySet<number> {
  refusals ??= new Set(
    SENTENCES.map(encodeErrorFrame)
      .flatMap((plain) => [
        plain,
        compressMessage(plain, COMPRESS_ALGORITHM.lzw),
        compressMessage(plain, COMPRESS_ALGORITHM.snappy),
      ])
      .map(({ length }) => SEALED_STREAM_HEADER_BYTES + SEAL_OVERHEAD_BYTES + length),
  );
  return refusals;
}

/**
 * If an encrypted response is at least this long, the member decrypted the request. Such a response must be a
 * push/pull, because every error response is shorter, compressed or not. (The error "encryption is configured but
 * remote state is not encrypted", for example, has 58 characters.) A push/pull that lists only one member with a short
 * name can be below this length, and then counts as `unknown`.
 */
const OPENED_MIN_BYTES = SEALED_STREAM_HEADER_BYTES + SEAL_OVERHEAD_BYTES + 130;

/** The number of bytes that readSealedAnswer needs: the frame's header and the encryption version. */
export const SEALED_ANSWER_HEAD_BYTES = SEALED_STREAM_HEADER_BYTES + 1;

/**
 * Determines without a key whether a member could decrypt a stream, from the length of its encrypted response. `head`
 * is the start of that response (`10 len32 vsn …`).
 *
 * A member that cannot decrypt a stream responds with a fixed error message (net.go `handleConn`). No other response
 * has exactly that length: an ack is shorter, and a push/pull is longer. The response does not show whether the key or
 * the label was wrong.
 *
 * Returns `unknown` if `head` is too short. It also does so for version 0 (members with protocol version 1), whose
 * padding gives different responses the same length.
 */
export function readSealedAnswer(head: Uint8Array): 'refused' | 'opened' | 'unknown' {
  const bytes = sealedStreamBytes(head);
  if (bytes === undefined || head[SEALED_STREAM_HEADER_BYTES] !== 1) return 'unknown';
  if (refusalBytes().has(bytes)) return 'refused';
  return bytes >= OPENED_MIN_BYTES ? 'opened' : 'unknown';
}

/** How a message was encrypted, so that its response can be encrypted the same way. */
export interface OpenedSeal extends Omit<OpenedFrame, 'plain'> {
  readonly keyring: Keyring;
}
