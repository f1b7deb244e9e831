/** Who may ask for a rejoin, and which fence carries it out. */
import t from 'tap';
import type { AdminRequest } from '../../../src/report/admin/http.ts';
import { route } from '../../../src/report/admin/routes.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from './gateway-state.ts';
import { processOf, request } from './helpers.ts';
import { fedFence } from './overview/fed-fence.ts';

const HEADERS = { 'content-type': 'application/json', host: '127.0.0.1:9746' };

async function post(view: ProcessState, body: string, change: Partial<AdminRequest> = {}) {
  const answer = await route(
    view,
    request('/api/v1/rejoin', { method: 'POST', headers: HEADERS, body, ...change }),
    '',
  );
  return { status: answer.status, ...JSON.parse(answer.body) };
}

function scene() {
  const asked: string[] = [];
  const fence = (name: string, members: number, cluster = 'tempo') => {
    const rejoin = async () => {
      asked.push(name);
      return cluster === 'loki'
        ? 'no source'
        : [{ name: 'm\u001b', address: '10.0.0.9', outcome: 'joined', why: undefined } as const];
    };
    return changed(fedFence({ members, settings: { name, cluster } }), { adoption: { rejoin } });
  };
  const down = changed(fence('down', 9), { path: { appUp: () => false } });
  return { asked, view: processOf(fence('lone', 1), fence('large', 3), down, fence('other', 1, 'loki')) };
}

t.test('the running app in the largest half is used, and names are escaped', async (t) => {
  const { view, asked } = scene();
  t.strictSame(await post(view, '{"ring":"tempo"}'), {
    status: 200,
    ring: 'tempo',
    fence: 'large',
    members: [{ name: 'm\\x1b', address: '10.0.0.9', outcome: 'joined', why: null }],
  });
  t.strictSame(await post(view, '{"ring":"loki"}'), { status: 409, error: 'nothing was joined: no source' });
  t.strictSame(asked, ['large', 'other']);
});

t.test('nothing is joined for a remote client, a wrong body, or pods that several separate rings', async (t) => {
  const { view, asked } = scene();
  matches(t, await post(view, '{"ring":"tempo"}', { remoteAddress: '10.0.0.7' }), { status: 403 });
  for (const body of ['', '[]', 'null', '{"ring":1}', '{"ring":"tempo","stage":"observe"}', '{}']) {
    matches(t, await post(view, body), { status: 400 }, body);
  }
  matches(t, await post(view, '{"ring":"mimir"}'), { status: 404, error: /loki, tempo$/ });
  const gateway = gatewayState({ doubts: () => new Map([['tempo', 'its members belong to several apps']]) });
  matches(t, await post({ ...view, gateway }, '{"ring":"tempo"}'), { status: 409, error: /several separate rings/ });
  t.strictSame(asked, []);
});
