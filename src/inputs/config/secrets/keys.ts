/** A fence's gossip keys, reloaded when their files change. No log line or error from here contains key material. */
import type { Clock } from '../../../base/process/clock.ts';
import { createKeyring, type Keyring } from '../../../core/protocol/encryption.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { KEYRING_KEYS_MAX } from '../../../core/protocol/limits.ts';
import type { Fault } from '../../../proxy/contract.ts';
import { type KeyReadings, parseKeyFile } from './key-file.ts';
import { loadFiles, sameContents } from './small-files.ts';
import { type LastGoodFiles, openWatchedFiles, type WatchedFiles } from './watched-files.ts';

/** The size limit of a key file. It is far more than a full keyring in base64 with a comment for each key. */
const KEY_FILE_MAX_BYTES = 64 * 1024;

export interface GossipKeys extends Pick<WatchedFiles<unknown>, 'problem' | 'check' | 'stop'> {
  /** Returns undefined if no key files are configured. */
  keyring(): Keyring | undefined;
  /** Returns the keyring's raw keys, primary key first, for the engine thread. Never log or display them. */
  bytes(): readonly Uint8Array[];
  /**
   * Returns the number of keys in the key files. The keyring may have more entries: while a key's encoding is
   * ambiguous, the keyring holds each possible decoding (key-file.ts).
   */
  count(): number;
  /**
   * Records that the app encrypts with the key at `position` in the current keyring, and drops the other possible
   * decodings of that key. That key stays in the keyring while the app uses it, even if it leaves the files. Returns
   * the resulting keyring, and the key's index in it.
   */
  confirm(position: number): { readonly keyring: Keyring; readonly key: number } | undefined;
  /** Records that the app encrypts with a key that the fence does not have. */
  forgetAppKey(): void;
  start(clock: Clock, onChange: () => void): void;
}

const NO_KEYS: GossipKeys = {
  keyring: () => undefined,
  bytes: () => [],
  count: () => 0,
  confirm: () => undefined,
  forgetAppKey: () => {},
  problem: () => undefined,
  check: () => Promise.resolve(),
  start: () => {},
  stop: () => {},
};

/** Reads the files once, or rejects with a FileError. The first key of the first file is the primary one. */
export async function openGossipKeys(
  files: readonly string[],
  onFault: (fault: Fault) => void,
  lastGood?: LastGoodFiles,
): Promise<GossipKeys> {
  if (files.length === 0) return NO_KEYS;
  let changed = () => {};
  let confirmed: Uint8Array[] = [];
  let appKey: Uint8Array | undefined;
  /** Rebuilds the keyring if its keys have changed. */
  const update = (): void => {
    const listed = readingsInUse(value(), confirmed);
    const next = appKey === undefined || isAmong(listed, appKey) ? listed : [...listed, appKey];
    if (sameContents(next, bytes)) return;
    bytes = next;
    keyring = createKeyring(bytes);
    changed();
  };
  const { value, start, ...watched } = await openWatchedFiles<readonly KeyReadings[]>({
    setting: 'encryption.keyFiles',
    files,
    lastGood,
    load: () => loadFiles(files, KEY_FILE_MAX_BYTES, (contents) => parseKeyFiles(files, contents)),
    same: (a, b) => sameContents(a.flat(), b.flat()),
    onChange(keys) {
      confirmed = confirmed.filter((key) => isAmong(keys.flat(), key));
      // Pass the keys to the engine thread before logging the change. A user who sees the log line may go on to the
      // next step of the key rotation.
      update();
      const isKept = appKey !== undefined && !isAmong(keys.flat(), appKey);
      const kept = isKept ? ', plus a removed key for as long as the app encrypts with it' : '';
      onFault({ code: 'gossip_keys_changed', message: `the gossip keys changed: ${keys.length} are in use${kept}` });
    },
    fault: () => undefined,
    broken: (why) => why,
    onProblem(why) {
      const message = why === undefined ? 'the key files can be read again' : `still using the last valid keys: ${why}`;
      onFault({ code: why === undefined ? 'key_files_readable' : 'key_files_unreadable', message });
    },
  });
  let bytes = readingsInUse(value(), confirmed);
  let keyring = createKeyring(bytes);
  return {
    ...watched,
    keyring: () => keyring,
    bytes: () => bytes,
    count: () => value().length,
    confirm(position) {
      const key = bytes[position];
      if (key === undefined) return undefined;
      if (key !== appKey) {
        appKey = key;
        if (!isAmong(confirmed, key)) confirmed.push(key);
        update();
      }
      return { keyring, key: bytes.findIndex((other) => sameBytes(key, other)) };
    },
    forgetAppKey() {
      appKey = undefined;
      update();
    },
    start(clock, onChange) {
      changed = onChange;
      start(clock);
    },
  };
}

function parseKeyFiles(files: readonly string[], contents: readonly Uint8Array[]): readonly KeyReadings[] | string {
  const keys: KeyReadings[] = [];
  for (const [i, content] of contents.entries()) {
    const parsed = parseKeyFile(content);
    if (typeof parsed === 'string') return `${files[i]}: ${parsed}`;
    for (const key of parsed) {
      if (!keys.some((other) => sameContents(key.slice(0, 1), other.slice(0, 1)))) keys.push(key);
      if (keys.length > KEYRING_KEYS_MAX)
        return `${files[i]}: the key files contain more than ${KEYRING_KEYS_MAX} keys in total`;
    }
  }
  return keys;
}

/**
 * A key in a file may have several possible decodings, called readings. For each key, this returns the confirmed
 * reading, or all readings if none is confirmed. The most likely reading of every key comes first, because trying a
 * reading costs one decryption.
 */
function readingsInUse(keys: readonly KeyReadings[], confirmed: readonly Uint8Array[]): readonly Uint8Array[] {
  const left = keys.map((readings) => {
    const known = readings.filter((reading) => isAmong(confirmed, reading));
    return known.length > 0 ? known : readings;
  });
  return [...left.flatMap((readings) => readings.slice(0, 1)), ...left.flatMap((readings) => readings.slice(1))];
}

function isAmong(keys: readonly Uint8Array[], key: Uint8Array): boolean {
  return keys.some((other) => sameBytes(key, other));
}
