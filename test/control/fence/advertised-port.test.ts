import t from 'tap';
import { AdvertisedPortCheck, REQUEST_INTERVAL_MS } from '../../../src/control/fence/advertised-port.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { noteStreamOfApp } from '../../../src/proxy/app.ts';

/** Runs a listen-mode fence for ten minutes. Returns the minute and the transport of each request to its app. */
async function requestsOf({ kind = 'listen', isUp = true, isReached = false, isSealed = false, outcome = 'table' }) {
  const requests: string[] = [];
  let minute = 0;
  const context = { now: () => minute * REQUEST_INTERVAL_MS.min, payload: { keyring() {} } } as never;
  noteStreamOfApp(context, Uint8Array.of(isSealed ? MESSAGE_TYPE.encrypt : MESSAGE_TYPE.pushPull));
  const advertisedPort = { isReached: () => isReached, readTable: () => ({ row() {}, end() {} }) };
  const check = new AdvertisedPortCheck({
    settings: { current: { mode: { kind, app: { address: '10.0.0.1' } } } },
    context,
    inspection: { gossip: { advertisedPort } },
    path: { appUp: () => isUp },
    app: {
      transport: () => undefined,
      async table({ transport }: { transport: string }) {
        requests.push(`${minute} ${transport}`);
        return transport === 'dskit' ? { outcome, rows: [] } : { outcome: 'failed' };
      },
    },
  } as never);
  for (; minute < 10; minute++) await Promise.all([check.tick(), check.tick()]);
  return requests;
}

t.test('a silent app is asked for its member list every minute, over the transport that worked', async (t) => {
  t.strictSame((await requestsOf({})).slice(0, 4), ['1 native', '1 dskit', '2 dskit', '3 dskit']);
});

t.test('an app that sends no readable list is asked less and less often', async (t) => {
  t.strictSame(await requestsOf({ outcome: 'encrypted' }), ['1 native', '1 dskit', '3 dskit', '7 dskit']);
});

t.test('the app is not asked when its answer is unnecessary or unreadable', async (t) => {
  for (const setup of [{ kind: 'transparent' }, { isUp: false }, { isReached: true }, { isSealed: true }])
    t.strictSame(await requestsOf(setup), [], JSON.stringify(setup));
});
