/** The choice between the API server's proxy and a port-forward, and the limits on port-forwards. */
import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import { inLanes } from '../../../src/base/process/lanes.ts';
import { FORWARDS_MAX, PodClient, UnreachableError } from '../../../src/commands/check/pod-client.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { matches } from '../../matches.ts';
import { makePod, podOf } from '../../modes/gateway/pods.ts';

const LIMITS = { maxMs: 1_000, maxBytes: 1_000 };
const TIMEOUT = new ApiError('no answer');
const status = (code: number) => new ApiError(`${code}`, { status: code });

/** A client whose proxy gives `ofProxy`. Its port-forwards work unless there is a `startError`. Port 443 has TLS. */
function setUp(ofProxy: (path: string) => string | ApiError, startError?: ApiError) {
  const counts = { proxy: 0, started: 0, open: 0, mostOpen: 0 };
  const page = async (path: string) => {
    counts.proxy++;
    const answer = ofProxy(path);
    return answer instanceof ApiError ? Promise.reject(answer) : answer;
  };
  const open = async (_pod: unknown, port: number) => {
    counts.started++;
    await setImmediate();
    if (startError) throw startError;
    counts.mostOpen = Math.max(counts.mostOpen, ++counts.open);
    return {
      page: (_path: string, isTls: boolean) =>
        isTls === (port === 443) ? setImmediate('forwarded') : Promise.reject(status(400)),
      close: () => void counts.open--,
    };
  };
  const client = new PodClient({ page }, { open });
  const deadline = new AbortController();
  const read = (name: string, namespace = 'default', port = 3200) =>
    client.visit(podOf(makePod(name, {}, [], { namespace })), port, deadline.signal, async (session) => {
      await session.get('/memberlist', LIMITS);
      return session.get('/config', LIMITS);
    });
  const readMany = (count: number) => inLanes(Array(count).keys(), 50, (i) => read(`pod-${i}`));
  return { counts, read, readMany, deadline };
}

t.test("only the proxy's own failures lead to a port-forward, and one serves all requests to a pod", async (t) => {
  for (const error of [TIMEOUT, ...[403, 500, 502, 503, 504].map(status)]) {
    const { read, counts } = setUp(() => error);
    t.equal(await read('a'), 'forwarded');
    matches(t, counts, { proxy: 1, started: 1, open: 0 });
  }
  for (const answer of ['text', ...[302, 401, 404].map(status), new ApiError('large', { exceededBytes: 1 })]) {
    const { read, counts } = setUp(() => answer);
    t.equal(await read('a'), answer);
    t.equal(counts.started, 0);
  }
});

t.test('a port with TLS gets a new port-forward', async (t) => {
  const { read, counts } = setUp(() => TIMEOUT);
  t.equal(await read('a', 'default', 443), 'forwarded');
  matches(t, counts, { started: 2, mostOpen: 1, open: 0 });
});

t.test('a proxy that has never worked is not waited for again', async (t) => {
  const { read, counts } = setUp((path) => (path.includes('/open/') && !path.includes('down') ? 'proxied' : TIMEOUT));
  t.strictSame([await read('a'), await read('b'), counts.proxy], ['forwarded', 'forwarded', 1]);
  const pages = [await read('a', 'open'), await read('down', 'open'), await read('b', 'open')];
  t.strictSame(pages, ['proxied', 'forwarded', 'proxied']);
});

t.test('port-forwards are bounded in number', async (t) => {
  const { read, readMany, counts } = setUp(() => TIMEOUT);
  await readMany(FORWARDS_MAX.total);
  t.ok((await read('last')) instanceof UnreachableError);
  matches(t, counts, { started: FORWARDS_MAX.total, mostOpen: FORWARDS_MAX.open, open: 0 });
});

t.test('none is started where they keep failing, or when the time is over', async (t) => {
  const denied = setUp(() => TIMEOUT, new ApiError('denied'));
  await denied.readMany(200);
  t.ok(denied.counts.started < FORWARDS_MAX.failures + FORWARDS_MAX.open);
  t.equal(((await denied.read('last')) as ApiError).message, 'denied');

  const late = setUp(() => TIMEOUT);
  late.deadline.abort(TIMEOUT);
  await late.readMany(200);
  t.equal(late.counts.started, 0);
});
