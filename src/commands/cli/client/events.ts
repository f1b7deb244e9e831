/** Subscribes to the admin API's server-sent events, and reconnects when the stream ends. */

import { setTimeout as sleep } from 'node:timers/promises';
import { type Clock, SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import { parseJson } from '../../../base/process/json.ts';
import { serverTimeSchema } from '../../../control/api/overview.ts';
import { readResponse } from '../../../control/api/read.ts';
import type { Overview } from '../../../report/admin/overview/model.ts';
import { type AdminCall, AdminRefusal, sendSigned, whyUnanswered } from './admin.ts';
import type { AdminFlags } from './overview.ts';
import { readOverview } from './overview.ts';
import { ANSWER_MAX_BYTES, fail, readBounded, reasonOf, targetOf } from './transport.ts';

export type Update =
  | { readonly kind: 'overview'; readonly overview: Overview }
  | { readonly kind: 'time'; readonly nowMs: number }
  | { readonly kind: 'lost'; readonly why: string };

/** The server sends its time every 5 s. A timeout is the only way to detect a hung port-forward. */
export const SILENCE_MAX_MS = 15_000;
const RETRY_MS = 1_000;
const NO_FENCE = 'is this the admin API of a fence?';

const REFUSALS: Readonly<Record<number, string>> = {
  404: `returned HTTP 404: ${NO_FENCE}`,
  503: 'returned HTTP 503: too many browser tabs and watch commands are connected',
};

/**
 * Yields updates until `signal` is aborted. If the first connection delivers no overview, the address may be wrong, so
 * this throws a CliError instead of reconnecting.
 */
export async function* followEvents(
  { admin, token }: AdminFlags,
  signal: AbortSignal,
  clock: Clock = SYSTEM_CLOCK,
): AsyncGenerator<Update> {
  const call = { admin, token, path: '/api/v1/events' };
  const url = targetOf(call);
  let hasWorked = false;
  while (!signal.aborted) {
    let why = 'the fence closed the connection';
    try {
      for await (const event of splitEvents(readStream(call, signal, clock))) {
        const update = updateOf(event);
        hasWorked ||= update?.kind === 'overview';
        if (update !== undefined) yield update;
      }
    } catch (error) {
      why = error instanceof AdminRefusal ? whyUnanswered(error) : oneLine(reasonOf(error, SILENCE_MAX_MS));
    }
    if (signal.aborted) return;
    if (!hasWorked) throw fail(url, why);
    yield { kind: 'lost', why };
    await sleep(RETRY_MS, undefined, { signal }).catch(() => {});
  }
}

async function* readStream(call: AdminCall, signal: AbortSignal, clock: Clock): AsyncGenerator<string> {
  const ending = new AbortController();
  const either = AbortSignal.any([signal, ending.signal]);
  const expectMore = () =>
    clock.after(SILENCE_MAX_MS, () => ending.abort(new Error(`no data for ${SILENCE_MAX_MS / 1_000} s`)));
  let cancel = expectMore();
  try {
    const url = targetOf(call);
    const accept = 'text/event-stream';
    const response = await sendSigned(call, async (signed) => {
      const opened = await fetch(url, { headers: { accept, ...signed }, redirect: 'error', signal: either });
      if (opened.status === 403) throw new AdminRefusal(url, opened, parseJson(await readBounded(opened)));
      return opened;
    });
    if (response.status !== 200) throw new Error(REFUSALS[response.status] ?? `returned HTTP ${response.status}`);
    if (response.body === null || !response.headers.get('content-type')?.startsWith(accept)) {
      throw new Error(`the response is not an event stream: ${NO_FENCE}`);
    }
    for await (const chunk of response.body.pipeThrough(new TextDecoderStream(), { signal: either })) {
      cancel();
      yield chunk;
      cancel = expectMore();
    }
  } finally {
    cancel();
    ending.abort();
  }
}

/** An empty line ends an event. */
async function* splitEvents(chunks: AsyncIterable<string>): AsyncGenerator<string> {
  let start = '';
  let lastChar = '';
  for await (const chunk of chunks) {
    const parts = (lastChar + chunk).split('\n\n');
    const open = parts.pop() ?? '';
    for (const part of parts) {
      yield start + part;
      start = '';
    }
    start += open.slice(0, -1);
    lastChar = open.slice(-1);
    if (start.length > ANSWER_MAX_BYTES) throw new Error(`an event is longer than ${ANSWER_MAX_BYTES} bytes`);
  }
}

/** Parses an event. Returns undefined for unknown event types, which a newer Ringfence release may add. */
function updateOf(event: string): Update | undefined {
  const lines = event.split('\n');
  const field = (name: string) =>
    lines
      .find((line) => line.startsWith(name))
      ?.slice(name.length)
      .trim() ?? '';
  const kind = field('event:');
  if (kind !== 'time' && kind !== 'overview') return undefined;
  const data: unknown = JSON.parse(field('data:'));
  if (kind === 'time') return { kind, nowMs: Date.parse(readResponse(serverTimeSchema, data)?.now ?? '') };
  const overview = readOverview(data);
  if (overview === undefined) throw new Error(`the event does not contain ring status: ${NO_FENCE}`);
  return { kind, overview };
}
