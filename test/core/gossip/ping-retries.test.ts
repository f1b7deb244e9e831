import t from 'tap';
import { PingRetries } from '../../../src/core/gossip/ping-retries.ts';
import { appFrame } from './frames.ts';

const EVERY_5_S = [0, 5, 10, 15, 20, 25, 30, 35, 40, 45];

function isLasting(seconds: readonly number[], nowS: number, kind: 'stream' | 'packet' = 'stream'): boolean {
  const retries = new PingRetries(10);
  for (const second of seconds) retries.pinged(appFrame({ kind, atMs: second * 1_000 }));
  return retries.lasting(nowS * 1_000).length > 0;
}

t.test('retries count once they are frequent and have lasted, until they pause', async (t) => {
  t.ok(isLasting(EVERY_5_S, 65));
  t.notOk(isLasting(EVERY_5_S, 66), 'they have ended');
  t.notOk(isLasting([...EVERY_5_S, 66], 66), 'they have begun again');
  t.notOk(isLasting(EVERY_5_S.slice(1), 45), 'too brief');
  t.notOk(isLasting([0, 15, 30, 45], 45), 'too few');
  t.notOk(isLasting(EVERY_5_S, 45, 'packet'), 'a ping over UDP is no retry');
});
