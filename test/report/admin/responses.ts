/** Gets the admin API's responses without a socket. */
import { JSON_TYPE } from '../../../src/report/admin/http.ts';
import { OverviewFeed } from '../../../src/report/admin/overview/feed.ts';
import { route } from '../../../src/report/admin/routes.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { overviewAt } from '../findings/scenes.ts';
import { request } from './helpers.ts';

const POST = { method: 'POST', headers: { 'content-type': 'application/json', host: '127.0.0.1:9746' } };

/** Resolves with the parsed body, whatever the status. With `body`, the request is a POST. */
export async function responseOf(state: ProcessState, path: string, body?: object): Promise<unknown> {
  const feed = new OverviewFeed(() => overviewAt(state), createFakeClock());
  const sent = body === undefined ? request(path) : request(path, { ...POST, body: JSON.stringify(body) });
  const response = await route(state, sent, '', feed);
  return response.contentType === JSON_TYPE ? JSON.parse(response.body) : response.body;
}
