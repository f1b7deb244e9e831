/** The events of the overview: what they cost, and their bounds. */
import { once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { Writable } from 'node:stream';
import t from 'tap';
import {
  BYTES_PER_MS,
  KEEPALIVE_MS,
  LISTENERS_MAX,
  LISTENERS_PER_CLIENT_MAX,
  OverviewFeed,
  PAUSE_MS,
  PAUSE_PER_WORK,
  STALLED_MS,
} from '../../../../src/report/admin/overview/feed.ts';
import type { Overview } from '../../../../src/report/admin/overview/model.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { eventually } from '../../../commands/cli/fence-process.ts';
import { matches } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';
import { processOf } from '../helpers.ts';
import { fedFence } from './fed-fence.ts';

function feedOf() {
  const clock = createFakeClock();
  const source = { title: 'a', made: 0, workMs: 0, fails: false };
  const feed = new OverviewFeed(async () => {
    source.made++;
    if (source.fails) throw new Error('broken');
    if (source.workMs > 0) await new Promise<void>((resolve) => clock.after(source.workMs, resolve));
    return { title: source.title } as Overview;
  }, clock);
  const listen = (client = 'client') => {
    const events: string[] = [];
    const out = new Writable({
      highWaterMark: 80,
      write(chunk, _encoding, done) {
        events.push(String(chunk));
        done();
      },
    });
    feed.listen(client, out);
    return { out, events, titles: () => events.flatMap((event) => /"title":"(.)/.exec(event)?.[1] ?? []).join('') };
  };
  return { clock, source, feed, listen };
}

t.test('one overview for all, sent on change, and none while nobody listens', async (t) => {
  const { clock, source, feed, listen } = feedOf();
  t.equal(clock.planned(), 0);
  const [one, other] = [listen(), listen()];
  t.equal(await feed.json(), '{"title":"a"}');
  await clock.pass(KEEPALIVE_MS);
  t.equal(source.made, 1 + KEEPALIVE_MS / PAUSE_MS.min);
  matches(t, one.events, [/^event: time\ndata: {"now":".*Z"}\n\n$/, /^event: overview\n/, /^event: time\n/]);
  source.title = 'b';
  await clock.pass(PAUSE_MS.min);
  t.strictSame([one.titles(), other.titles()], ['ab', 'ab']);
  await Promise.all([one, other].map(({ out }) => once(out.destroy(), 'close')));
  source.made = 0;
  await clock.pass(PAUSE_MS.max);
  t.strictSame([source.made, clock.planned()], [0, 0]);
});

t.test('what is costly or large is made less often', async (t) => {
  for (const change of [{ workMs: 9_000 / PAUSE_PER_WORK }, { title: 'x'.repeat(9_000 * BYTES_PER_MS) }]) {
    const { clock, source, listen } = feedOf();
    Object.assign(source, change);
    listen();
    await clock.pass(10_000);
    t.equal(source.made, 2);
  }
});

t.test('a slow reader skips to the latest, and a stalled one is dropped', async (t) => {
  const { clock, source, listen } = feedOf();
  const [slow, stalled] = [listen(), listen()];
  for (const { out } of [slow, stalled]) out.cork();
  for (const letter of 'bcd') {
    source.title = letter.repeat(100);
    await clock.pass(PAUSE_MS.min);
  }
  slow.out.uncork();
  await until('the latest', () => slow.titles().endsWith('d'));
  t.equal(slow.titles(), 'abd');
  await clock.pass(STALLED_MS + KEEPALIVE_MS);
  t.strictSame([slow.out.destroyed, stalled.out.destroyed], [false, true]);
});

t.test('listeners are bounded, and dropped when no overview can be made', async (t) => {
  const { clock, source, feed, listen } = feedOf();
  const all = Array.from({ length: LISTENERS_MAX + 1 }, (_, i) => listen(`client ${i}`).out);
  t.equal(
    all.findIndex(({ destroyed }) => destroyed),
    LISTENERS_MAX,
  );
  source.fails = true;
  await clock.pass(PAUSE_MS.min);
  t.ok(all.every(({ destroyed }) => destroyed));
  source.fails = false;
  await clock.pass(PAUSE_MS.min);
  t.equal(await feed.json(), '{"title":"a"}');
});

const ANY = { address: { address: '127.0.0.1', port: 0 }, writeToken: '' };

t.test('over HTTP, streams leave room for probes, and end with the server', async (t) => {
  const fence = fedFence();
  const server = await startAdmin(processOf(fence), ANY);
  t.teardown(server.stop);
  const url = `http://127.0.0.1:${server.address.port}`;
  const open = async () => {
    const [response] = (await once(get(`${url}/api/v1/events`, { agent: false }), 'response')) as [IncomingMessage];
    const chunks: Buffer[] = [];
    response.on('data', (chunk) => chunks.push(chunk)).on('error', () => {});
    return { response, text: () => chunks.join('') };
  };
  const head = await fetch(`${url}/api/v1/events`, { method: 'HEAD' });
  matches(t, head.headers.get('content-type'), 'text/event-stream; charset=utf-8');
  const streams = await Promise.all(Array.from({ length: LISTENERS_PER_CLIENT_MAX }, open));
  t.equal((await open()).response.statusCode, 503);
  t.equal((await fetch(`${url}/healthz`)).status, 200);
  fence.knock({});
  await until('all hear the knock', () =>
    streams.every(({ text }) => text().includes('1 packet or connection from 1 member of tempo.dev')),
  );
  streams.pop()?.response.destroy();
  await eventually('its place is free', async () => (await open()).response.statusCode === 200);
  await server.stop();
  await until('all have ended', () => streams.every(({ response }) => response.destroyed));
});

t.test('the API inside of a pod has neither route', async (t) => {
  const { address, stop } = await startAdmin(processOf(), { ...ANY, isForPeers: true });
  t.teardown(stop);
  for (const path of ['overview', 'events'])
    t.equal((await fetch(`http://127.0.0.1:${address.port}/api/v1/${path}`)).status, 404);
});

t.test('an expired overview is made anew for the next reader, and only one pause runs', async (t) => {
  const { clock, source, feed, listen } = feedOf();
  listen();
  await feed.json();
  source.title = 'b';
  feed.expire();
  t.strictSame(await Promise.all([feed.json(), feed.json()]), ['{"title":"b"}', '{"title":"b"}']);
  t.equal(source.made, 2);
  await clock.pass(5 * PAUSE_MS.min);
  t.equal(source.made, 7);
});
