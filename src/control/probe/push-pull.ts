/**
 * Runs one push/pull from the fence itself to a member. It sends a list of member entries (rows) without user state,
 * and reads the member's own member table from the response.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import { ByteQueue } from '../../core/protocol/codec/byte-queue.ts';
import {
  createKvReader,
  decodeRingDesc,
  type KeyedInstance,
  type KvPair,
  RING_CODEC,
} from '../../core/protocol/dskit-ring.ts';
import { openSealedStreamInSteps } from '../../core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { encodePushPull, type PushPullNode } from '../../core/protocol/messages.ts';
import { createStreamReader } from '../../core/protocol/stream-message.ts';
import type { Work } from '../../core/protocol/work.ts';
import type { Endpoint, PathLimits } from '../../proxy/contract.ts';
import { NODE_TIMERS } from '../../proxy/timers.ts';
import { WorkSequence } from '../../proxy/work-queue.ts';
import { type MemberStreamOptions, type Seal, sendToMember, streamBytes } from './member-stream.ts';

/** The timeout for a push/pull. It equals memberlist's TCPTimeout. */
const PUSH_PULL_MS = 10_000;

/** The maximum number of rows in a response, five times the largest known ring. A larger table counts as a failure. */
const ROWS_MAX = 50_000;

export interface PushPullOptions extends MemberStreamOptions {
  readonly clock: Clock;
  readonly label: Uint8Array;
  readonly labelMode: LabelMode;
  readonly seal: Seal | undefined;
  readonly limits: Pick<PathLimits, 'userStateBytes' | 'decompressedBytes'>;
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
    const reading = new WorkSequence(NODE_TIMERS);
    const settle = (answer: PushPullAnswer) => {
      cancel();
      reading.cancel();
      socket.destroy();
      resolve(answer);
    };
    const fail = () => settle({ outcome: 'failed' });
    const cancel = clock.after(PUSH_PULL_MS, fail);
    let hasEnded = false;
    socket.on('data', (chunk: Buffer) => {
      reading.add(read(chunk), (answer) => {
        if (answer !== undefined) settle(answer);
        else if (reading.isBusy()) return;
        else if (hasEnded) fail();
        else socket.resume();
      });
      if (reading.isBusy()) socket.pause();
    });
    for (const event of ['end', 'error', 'close']) {
      socket.on(event, () => {
        hasEnded = true;
        if (!reading.isBusy()) fail();
      });
    }
  });
}

/**
 * Returns a function that consumes a push/pull response in chunks, and returns the outcome once it is known. The remote
 * member merges the entries that we sent only after it has sent its whole response. So the function always reads the
 * response to its end, even if the user state is not needed.
 */
function createAnswerReader(options: PushPullOptions): (chunk: Buffer) => Work<PushPullAnswer | undefined> {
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
  function* readPlain(bytes: Uint8Array): Work<PushPullAnswer | undefined> {
    const { state } = yield* reader.push(bytes);
    if (state !== 'done' && state !== 'failed') return undefined;
    if (state === 'failed' || rows === undefined) return { outcome: 'failed' };
    return { outcome: 'table', rows, instances: instances && (yield* instances.end()) };
  }
  const encrypted = new ByteQueue();
  let isEncrypted: boolean | undefined;
  return function* (chunk) {
    isEncrypted ??= chunk[0] === MESSAGE_TYPE.encrypt;
    if (!isEncrypted) return yield* readPlain(chunk);
    if (seal === undefined) return { outcome: 'encrypted' };
    encrypted.append(chunk);
    const opened = yield* openSealedStreamInSteps(seal.keyring, encrypted.view(), label);
    if (opened.ok) return (yield* readPlain(opened.value.plain)) ?? { outcome: 'failed' };
    return opened.reason === 'truncated' ? undefined : { outcome: opened.reason === 'no_key' ? 'encrypted' : 'failed' };
  };
}

/** Parses dskit's user state. `end` returns undefined if any hash ring is unreadable or too large. */
function createInstanceReader(): { push(piece: Uint8Array): void; end(): Work<KeyedInstance[] | undefined> } {
  const rings: KvPair[] = [];
  const pairs = createKvReader((pair) => pair.codec === RING_CODEC && pair.value.length > 0 && rings.push(pair));
  return {
    push: pairs.push,
    *end() {
      const { oversize, failure } = pairs.end();
      if (oversize > 0 || failure !== undefined) return undefined;
      const all: KeyedInstance[] = [];
      for (const { key, codec, value } of rings) {
        const read = yield* decodeRingDesc(codec, value);
        if (!read.ok || all.length + read.value.length > ROWS_MAX) return undefined;
        for (const instance of read.value) all.push({ ...instance, key });
      }
      return all;
    },
  };
}

function copy(bytes: Uint8Array): Uint8Array {
  return Uint8Array.from(bytes);
}
