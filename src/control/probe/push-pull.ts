/**
 * Runs one push/pull from the fence itself to a member. It sends a list of member entries (rows) without user state,
 * and reads the member's own member table from the response.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import { ByteQueue } from '../../core/protocol/codec/byte-queue.ts';
import { createKvReader, decodeRingDesc, type KeyedInstance, RING_CODEC } from '../../core/protocol/dskit-ring.ts';
import { openSealedStream } from '../../core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { encodePushPull, type PushPullNode } from '../../core/protocol/messages.ts';
import { createStreamReader } from '../../core/protocol/stream-message.ts';
import type { Endpoint, PathLimits } from '../../proxy/contract.ts';
import { type MemberStreamOptions, type Seal, sendToMember, streamBytes } from './member-stream.ts';

/** The timeout for a push/pull. It equals memberlist's TCPTimeout. */
const PUSH_PULL_MS = 10_000;

/** The maximum number of rows in a response, five times the largest known ring. A larger table counts as a failure. */
const ROWS_MAX = 50_000;

export interface PushPullOptions extends MemberStreamOptions {
  readonly clock: Clock;
  readonly label: Uint8Array;
  /** Whether the request carries the cluster label. */
  readonly labelMode: LabelMode;
  readonly seal: Seal | undefined;
  /** The size limits for a member's state. */
  readonly limits: Pick<PathLimits, 'userStateBytes' | 'decompressedBytes'>;
  /** Whether to parse the hash rings in the response. */
  readonly readsInstances?: boolean;
}

export type PushPullAnswer =
  /** `instances` is set only if all hash rings in the response were parsed. Only the dskit transport has hash rings. */
  | {
      readonly outcome: 'table';
      readonly rows: readonly PushPullNode[];
      readonly instances?: readonly KeyedInstance[] | undefined;
    }
  /** `encrypted` means that none of the fence's keys decrypts the response. */
  | { readonly outcome: 'failed' | 'encrypted' };

/**
 * Sends the member entries in `rows` to `member`. The push/pull is marked as a join, so the member runs its own checks
 * before it merges the entries. Never rejects, and leaves no socket open.
 */
export function pushPull(
  options: PushPullOptions,
  member: Endpoint,
  rows: readonly PushPullNode[],
): Promise<PushPullAnswer> {
  const { clock, label, labelMode, seal } = options;
  const request = encodePushPull({ join: true, nodes: rows, userState: new Uint8Array(0) });
  return new Promise((resolve) => {
    const socket = sendToMember(options, member, streamBytes(request, label, labelMode, seal));
    const read = createAnswerReader(options);
    const settle = (answer: PushPullAnswer) => {
      cancel();
      socket.destroy();
      resolve(answer);
    };
    const fail = () => settle({ outcome: 'failed' });
    const cancel = clock.after(PUSH_PULL_MS, fail);
    socket.on('data', (chunk: Buffer) => {
      const answer = read(chunk);
      if (answer !== undefined) settle(answer);
    });
    for (const event of ['end', 'error', 'close']) socket.on(event, fail);
  });
}

/**
 * Returns a function that consumes a push/pull response in chunks, and returns the outcome once it is known. The remote
 * member merges the entries that we sent only after it has sent its whole response. So the function always reads the
 * response to its end, even if the user state is not needed.
 */
function createAnswerReader(options: PushPullOptions): (chunk: Buffer) => PushPullAnswer | undefined {
  const { label, seal, limits, transport, readsInstances } = options;
  const instances = readsInstances ? createInstanceReader() : undefined;
  let rows: PushPullNode[] | undefined;
  const reader = createStreamReader(
    {
      pushPull: () => {
        rows = [];
      },
      // The row's bytes are views into a reused buffer, so copy them.
      node: (row) => rows?.push({ ...row, Addr: copy(row.Addr), Meta: copy(row.Meta), Vsn: copy(row.Vsn) }),
      userData: (piece) => (transport === 'dskit' ? instances?.push(piece) : undefined),
    },
    { nodes: ROWS_MAX, userBytes: limits.userStateBytes, expandedBytes: limits.decompressedBytes },
  );
  const readPlain = (bytes: Uint8Array): PushPullAnswer | undefined => {
    const { state } = reader.push(bytes);
    if (state !== 'done' && state !== 'failed') return undefined;
    return state === 'done' && rows !== undefined
      ? { outcome: 'table', rows, instances: instances?.end() }
      : { outcome: 'failed' };
  };
  const encrypted = new ByteQueue();
  let isEncrypted: boolean | undefined;
  return (chunk) => {
    isEncrypted ??= chunk[0] === MESSAGE_TYPE.encrypt;
    if (!isEncrypted) return readPlain(chunk);
    if (seal === undefined) return { outcome: 'encrypted' };
    encrypted.append(chunk);
    const opened = openSealedStream(seal.keyring, encrypted.view(), label);
    if (opened.ok) return readPlain(opened.value.plain) ?? { outcome: 'failed' };
    return opened.reason === 'truncated' ? undefined : { outcome: opened.reason === 'no_key' ? 'encrypted' : 'failed' };
  };
}

/** Parses dskit's user state. `end` returns undefined if any hash ring is unreadable or too large. */
function createInstanceReader(): { push(piece: Uint8Array): void; end(): KeyedInstance[] | undefined } {
  let all: KeyedInstance[] | undefined = [];
  const pairs = createKvReader(({ key, codec, value }) => {
    if (codec !== RING_CODEC || value.length === 0 || all === undefined) return;
    const read = decodeRingDesc(codec, value);
    if (!read.ok || all.length + read.value.length > ROWS_MAX) all = undefined;
    else for (const instance of read.value) all.push({ ...instance, key });
  });
  return {
    push: pairs.push,
    end() {
      const { oversize, failure } = pairs.end();
      return oversize === 0 && failure === undefined ? all : undefined;
    },
  };
}

function copy(bytes: Uint8Array): Uint8Array {
  return Uint8Array.from(bytes);
}
