/**
 * Both sides of a demo member's TCP exchanges: push/pull, and the fallback ping for members that UDP does not reach.
 * Mirrors memberlist net.go `handleConn` and `sendAndReceiveState`.
 */

import type { Socket } from 'node:net';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import {
  decodeMessage,
  decodePushPull,
  decompressStream,
  encodeMessage,
  encodePushPull,
  type Message,
  type MessageOf,
  type PushPull,
} from '../../core/protocol/messages.ts';
import { failed, type Parsed } from '../../core/protocol/reason.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { MEMBERS_MAX, STREAM_MAX_BYTES } from './settings.ts';
import type { MemberTable } from './table.ts';

export interface ExchangeHost {
  readonly table: MemberTable;
  readonly streamTimeoutMs: number;
  dial(to: Endpoint): Socket;
}

/** Why an exchange failed, in one line. */
class ExchangeError extends Error {
  override readonly name = 'ExchangeError';
}

const NO_BYTES = new Uint8Array(0);

/** Never rejects: like memberlist, it responds to an unreadable request with an error message. */
export async function serveStream(socket: Socket, { table, streamTimeoutMs }: ExchangeHost): Promise<void> {
  try {
    const request = await readMessage(socket, streamTimeoutMs, ['ping', 'user']);
    if (request.type === 'pushPull') {
      socket.end(encodePushPull({ join: request.join, nodes: table.states(), userState: NO_BYTES }));
      table.merge(request.nodes);
    } else if (request.type === 'ping' && (request.Node === '' || table.isSelf(request.Node))) {
      socket.end(encodeMessage({ type: 'ackResp', SeqNo: request.SeqNo, Payload: NO_BYTES }));
    } else socket.end();
  } catch (error) {
    if (!(error instanceof ExchangeError)) throw error;
    socket.end(socket.bytesRead === 0 ? NO_BYTES : encodeMessage({ type: 'err', Error: error.message }));
  }
  // Give the peer another `streamTimeoutMs` to close its side of the connection.
  socket.resume();
  socket.setTimeout(streamTimeoutMs, () => socket.destroy());
}

/** Resolves with the number of states received. Rejects with an ExchangeError. */
export async function exchangeTables(to: Endpoint, join: boolean, host: ExchangeHost): Promise<number> {
  const { table, streamTimeoutMs } = host;
  const request = encodePushPull({ join, nodes: table.states(), userState: NO_BYTES });
  const answer = await ask(host.dial(to), request, streamTimeoutMs, ['err']);
  if (answer.type === 'err') throw new ExchangeError(`remote error: ${answer.Error}`);
  table.merge(answer.nodes);
  return answer.nodes.length;
}

/** Whether the member at `to` answers a ping over TCP in time (net.go `sendPingAndWaitForAck`). */
export async function pingOverTcp(
  to: Endpoint,
  ping: MessageOf<'ping'>,
  timeoutMs: number,
  host: ExchangeHost,
): Promise<boolean> {
  try {
    return (await ask(host.dial(to), encodeMessage(ping), timeoutMs, ['ackResp'])).type === 'ackResp';
  } catch (error) {
    if (error instanceof ExchangeError) return false;
    throw error;
  }
}

type StreamMessage<T extends Message['type']> = MessageOf<T> | ({ readonly type: 'pushPull' } & PushPull);

/** Sends `request`, and resolves with the answer: a push/pull, or a message of one of `types`. */
async function ask<T extends Message['type']>(
  socket: Socket,
  request: Uint8Array,
  timeoutMs: number,
  types: readonly T[],
): Promise<StreamMessage<T>> {
  try {
    const answered = readMessage(socket, timeoutMs, types);
    socket.write(request);
    return await answered;
  } finally {
    socket.on('error', () => undefined).destroy();
  }
}

/**
 * Reads one plain or compressed message, subject to a size limit and a timeout. Rejects with an ExchangeError. The
 * caller closes the socket.
 */
function readMessage<T extends Message['type']>(
  socket: Socket,
  timeoutMs: number,
  types: readonly T[],
): Promise<StreamMessage<T>> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let size = 0;
    let wanted = 1;
    const finish = (settle: () => void) => {
      clearTimeout(timer);
      socket.off('data', onData).off('end', onEnd).off('error', onError).off('close', onEnd);
      settle();
    };
    const fail = (message: string) => finish(() => reject(new ExchangeError(message)));
    const onEnd = () => fail(size === 0 ? 'EOF before the response' : 'EOF inside the response');
    const onError = (error: Error) => fail(error.message);
    const onData = (chunk: Buffer) => {
      chunks.push(chunk);
      size += chunk.length;
      if (size > STREAM_MAX_BYTES) return fail(`more than ${STREAM_MAX_BYTES} bytes`);
      // Join and decode the chunks only once enough bytes have arrived, so that many small chunks stay cheap.
      if (size < wanted) return;
      const bytes = chunks.length === 1 ? chunk : Buffer.concat(chunks, size);
      chunks.splice(0, chunks.length, bytes);
      const opened = decompressStream(bytes, STREAM_MAX_BYTES);
      const result = opened.ok ? decodeStream(opened.value.message, types) : opened;
      if (result.ok) return finish(() => resolve(result.value));
      // A compressed message is decompressed only after all of it has arrived. If the decompressed content is
      // truncated, waiting for more data cannot help.
      if (result.reason !== 'truncated' || (opened.ok && opened.value.compressed)) {
        return fail(`not readable: ${result.reason} at byte ${result.at}`);
      }
      wanted = result.at;
    };
    const timer = setTimeout(() => fail(`no complete message within ${timeoutMs} ms`), timeoutMs);
    socket.on('data', onData).on('end', onEnd).on('error', onError).on('close', onEnd);
  });
}

function decodeStream<T extends Message['type']>(bytes: Uint8Array, types: readonly T[]): Parsed<StreamMessage<T>> {
  if (bytes[0] === MESSAGE_TYPE.pushPull) {
    const state = decodePushPull(bytes, MEMBERS_MAX);
    return state.ok ? { ok: true, value: { type: 'pushPull', ...state.value } } : state;
  }
  const decoded = decodeMessage(bytes);
  if (!decoded.ok) return decoded;
  const isWanted = (message: Message): message is MessageOf<T> => types.some((type) => type === message.type);
  return isWanted(decoded.value) ? { ok: true, value: decoded.value } : failed('type_unexpected', 0);
}
