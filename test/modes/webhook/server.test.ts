import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import t from 'tap';
import { BODIES_MAX_BYTES, REVIEW_MAX_BYTES, startListener } from '../../../src/modes/webhook/server.ts';
import { until } from '../../proxy/sockets.ts';

t.test('open reviews share a memory budget, and a stopping listener still answers them', async (t) => {
  const waiting: (() => void)[] = [];
  const review = async () => {
    await new Promise<void>((resolve) => waiting.push(resolve));
    return { status: 200, contentType: 'text/plain', body: '' };
  };
  const address = { address: '127.0.0.1', port: 0 };
  const listener = await startListener({ name: 'test', address, routes: { 'POST /': review } });
  t.teardown(() => listener.stop());
  // A request without a content length counts with the largest allowed size.
  const post = async () => {
    const sent = request({ host: address.address, port: listener.address.port, method: 'POST', agent: false });
    sent.setHeader('connection', 'keep-alive').write('{}');
    const [response] = (await once(sent.end(), 'response')) as [IncomingMessage];
    sent.destroy();
    return `${response.statusCode} ${response.headers.connection}`;
  };
  const limit = BODIES_MAX_BYTES / REVIEW_MAX_BYTES;
  const open = Array.from({ length: limit }, post);
  await until('the reviews have arrived', () => waiting.length === limit);
  t.equal(await post(), '503 keep-alive');
  waiting.pop()?.();
  t.equal(await Promise.race(open), '200 keep-alive');
  const last = post();
  await until('the reviews have arrived', () => waiting.length === limit);
  const stopped = listener.stop();
  for (const answer of waiting) answer();
  t.equal(await last, '200 close');
  await Promise.all([stopped, ...open]);
});
