/** Who may change a stage, and which changes are refused. */

import t from 'tap';
import type { Objection, Step } from '../../../src/control/adoption/readiness/readiness.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { ringKeyOf } from '../../../src/inputs/config/resolve.ts';
import { isLoopback } from '../../../src/proxy/addresses.ts';
import { SIGNED_LIFE_MS, signBody } from '../../../src/report/admin/auth.ts';
import type { AdminRequest } from '../../../src/report/admin/http.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { lacks, matches } from '../../matches.ts';
import { adminFence, processOf, request } from './helpers.ts';

const TOKEN = 'a-token-of-sixteen-characters';
/** A fence whose app does not speak as the wire does. */
const TRANSLATES = { labelModes: { sends: 'none', takes: 'none', wire: 'own' }, floor: 'accept' } as const;
const JSON_HEADERS = { 'content-type': 'application/json', host: '127.0.0.1:9746' };

function post(body: unknown, change: Partial<AdminRequest> = {}): AdminRequest {
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  return request('/api/v1/stage', { method: 'POST', headers: JSON_HEADERS, body: text, ...change });
}

t.test('one step up, and back', async (t) => {
  const fence = adminFence();
  const view = processOf(fence);
  const up = await route(view, post({ stage: 'label' }), '');
  t.equal(up.status, 200);
  t.strictSame(JSON.parse(up.body), {
    fence: 'traces',
    from: 'accept',
    stage: 'label',
    changed: true,
    cuts: [],
    unknown: [],
    againstTotal: 0,
    notes: [],
  });
  t.equal(fence.stage(), 'label');
  matches(t, await route(view, post({ stage: 'accept' }), ''), { status: 200 });
  matches(t, await route(view, post({ stage: 'accept' }), ''), { body: /"changed": false/ });
  t.strictSame(
    fence.changes.map(({ from, to, by, origin }) => [from, to, by, origin]),
    [
      ['accept', 'label', '127.0.0.1', 'api'],
      ['label', 'accept', '127.0.0.1', 'api'],
    ],
    'each change is told, and only changes',
  );
});

t.test('a jump needs force, up and down', async (t) => {
  for (const [from, to] of [
    ['observe', 'enforce'],
    ['enforce', 'accept'],
  ] as const) {
    const fence = adminFence({}, { stage: from });
    const view = processOf(fence);
    const refused = await route(view, post({ stage: to }), '');
    t.equal(refused.status, 409);
    matches(t, refused.body, new RegExp(`${to} is \\d stages from ${from}`));
    t.equal(fence.stage(), from, 'and nothing changed');
    matches(t, await route(view, post({ stage: to, force: true }), ''), { status: 200 });
    t.equal(fence.stage(), to);
  }
});

t.test(
  'a step that is not safe is refused with whom it would cut and who is unknown; forced, it says so too',
  async (t) => {
    const against: Objection[] = [
      { code: 'drops_labelled', cuts: true, name: 'a\u001b[2J', address: '10.0.0.7', port: 7946, text: 'drops it' },
      { code: 'members_unknown', cuts: false, name: undefined, address: undefined, port: undefined, text: 'no table' },
    ];
    const step = (to: Stage): Step => ({ to, readiness: 'unsafe', against, againstTotal: 250, notes: [] });
    const fence = adminFence({}, { step });
    const view = processOf(fence);
    const cuts = [
      { code: 'drops_labelled', cuts: true, name: 'a\\x1b[2J', address: '10.0.0.7', port: 7946, text: 'drops it' },
    ];
    const unknown = [{ code: 'members_unknown', cuts: false, name: null, address: null, port: null, text: 'no table' }];
    const refused = await route(view, post({ stage: 'label' }), '');
    t.equal(refused.status, 409);
    t.strictSame(JSON.parse(refused.body), {
      error: 'label is not safe: a\\x1b[2J 10.0.0.7: drops it; no table; and 248 more',
      final: false,
      against: cuts,
      unknown,
      againstTotal: 250,
      notes: [],
    });
    t.equal(fence.stage(), 'accept');
    const forced = await route(view, post({ stage: 'label', force: true }), '');
    t.equal(forced.status, 200);
    matches(t, JSON.parse(forced.body), { changed: true, cuts, unknown, againstTotal: 250, notes: [] });
    matches(t, fence.changes, [{ to: 'label', force: true }]);
  },
);

t.test('what cannot be is refused, force or not', async (t) => {
  const listen = processOf(adminFence({ config: { ceiling: { stage: 'accept', why: 'egress is unseen' } } }));
  for (const stage of ['label', 'enforce']) {
    matches(t, await route(listen, post({ stage, force: true }), ''), {
      status: 409,
      body: /is not possible: egress is unseen/,
    });
  }
  const translating = adminFence({ config: TRANSLATES });
  matches(t, await route(processOf(translating), post({ stage: 'observe', force: true }), ''), {
    status: 409,
    body: /must add or strip the cluster label/,
  });
  t.equal(translating.stage(), 'accept');
});

t.test('which fence', async (t) => {
  const fences = [adminFence(), adminFence({ config: { name: 'logs' } })];
  const view = processOf(...fences);
  matches(t, await route(view, post({ stage: 'label' }), ''), { status: 400, body: /specify a fence: traces, logs/ });
  matches(t, await route(view, post({ stage: 'label', fence: 'x' }), ''), {
    status: 404,
    body: /available fences: traces, logs/,
  });
  matches(t, await route(view, post({ stage: 'label', fence: 'logs' }), ''), { status: 200 });
  t.strictSame(
    fences.map((fence) => fence.stage()),
    ['accept', 'label'],
  );
});

t.test('bodies that are none', async (t) => {
  const fence = adminFence();
  const view = processOf(fence);
  const bodies: readonly [unknown, RegExp][] = [
    ['', /not JSON/],
    ['{', /not JSON/],
    ['null', /must be a JSON object/],
    ['[]', /must be a JSON object/],
    [{}, /stage must be one of observe, accept, label, enforce/],
    [{ stage: 'auto' }, /stage must be one of/],
    [{ stage: 'ENFORCE' }, /stage must be one of/],
    [{ stage: ['label'] }, /stage must be one of/],
    [{ stage: 'label', fence: 1 }, /fence must be a string/],
    [{ stage: 'label', label: 1 }, /label must be a string/],
    [{ stage: 'label', label: '00', fence: 'traces' }, /combined with fence/],
    [{ stage: 'label', force: 'yes' }, /force must be true or false/],
    [{ stage: 'label', x: 1 }, /may hold fence, label, stage, force and check only/],
    [{ stage: 'label', check: true }, /check must be true or false, and requires label/],
    [{ stage: 'label', label: '00', check: 'yes' }, /check must be true or false/],
  ];
  for (const [body, error] of bodies) {
    matches(t, await route(view, post(body), ''), { status: 400, body: error }, JSON.stringify(body));
  }
  t.strictSame(fence.changes, []);
});

t.test('who may', async (t) => {
  const elsewhere = { remoteAddress: '10.0.0.7' };
  const bearer = (token: string) => ({ headers: { ...JSON_HEADERS, authorization: `Bearer ${token}` } });
  const cases: readonly [string, Partial<AdminRequest>, string, number][] = [
    ['loopback', {}, '', 200],
    ['IPv6 loopback', { remoteAddress: '::1', headers: { ...JSON_HEADERS, host: '[::1]:9746' } }, '', 200],
    ['mapped loopback', { remoteAddress: '::ffff:127.0.0.1' }, '', 200],
    [
      'localhost by name',
      { headers: { ...JSON_HEADERS, host: 'localhost:9746', origin: 'http://localhost:9746' } },
      '',
      200,
    ],
    ['elsewhere', elsewhere, '', 403],
    ['elsewhere, though there is a token', elsewhere, TOKEN, 403],
    ['elsewhere with the token', { ...elsewhere, ...bearer(TOKEN) }, TOKEN, 200],
    ['elsewhere with a wrong token', { ...elsewhere, ...bearer(`${TOKEN}x`) }, TOKEN, 403],
    ['elsewhere with an empty token where none is set', { ...elsewhere, ...bearer('') }, '', 403],
    ['elsewhere with any token where none is set', { ...elsewhere, ...bearer('x') }, '', 403],
    ['a wrong token from loopback', bearer('x'), TOKEN, 403],
    ['another scheme', { ...elsewhere, headers: { ...JSON_HEADERS, authorization: `Basic ${TOKEN}` } }, TOKEN, 403],
    ['a rebound name', { headers: { ...JSON_HEADERS, host: 'evil.example:9746' } }, '', 403],
    ['no Host at all', { headers: { 'content-type': 'application/json' } }, '', 403],
    ['a foreign page', { headers: { ...JSON_HEADERS, origin: 'http://evil.example' } }, '', 403],
    ['a page of nowhere', { headers: { ...JSON_HEADERS, origin: 'null' } }, '', 403],
    [
      'a name that only begins like loopback',
      { headers: { ...JSON_HEADERS, host: '127.0.0.1.evil.example' } },
      '',
      403,
    ],
    ['a form', { headers: { ...JSON_HEADERS, 'content-type': 'text/plain' } }, '', 415],
    ['no content type', { headers: { host: '127.0.0.1' } }, '', 415],
    ['a charset', { headers: { ...JSON_HEADERS, 'content-type': 'Application/JSON; charset=utf-8' } }, '', 200],
  ];
  for (const [name, change, token, status] of cases) {
    const fence = adminFence();
    const answer = await route(processOf(fence), post({ stage: 'label' }, change), token);
    t.equal(answer.status, status, name);
    t.equal(fence.changes.length, status === 200 ? 1 : 0, `${name}: changed or not`);
    lacks(t, answer.body, TOKEN, 'the token is never told');
  }
});

t.test('a signature stands for the token: for its body, and for half a minute', async (t) => {
  const body = JSON.stringify({ stage: 'label' });
  const ask = async (authorization: string, text = body, token = TOKEN) => {
    const fence = adminFence();
    const change = { remoteAddress: '10.0.0.7', headers: { ...JSON_HEADERS, authorization } };
    const answer = await route(processOf(fence), post(text, change), token);
    return [answer.status, fence.stage()];
  };
  const signed = signBody(TOKEN, body, Date.now());
  lacks(t, signed, TOKEN);
  t.strictSame(await ask(signed), [200, 'label']);
  const no = [403, 'accept'];
  t.strictSame(await ask(signed, JSON.stringify({ stage: 'label', force: true })), no, 'another body');
  t.strictSame(await ask(signed, body, `${TOKEN}x`), no, 'another token');
  t.strictSame(await ask(signBody('', body, Date.now()), body, ''), no, 'no token is configured');
  for (const skewMs of [-2 * SIGNED_LIFE_MS, 2 * SIGNED_LIFE_MS]) {
    t.strictSame(await ask(signBody(TOKEN, body, Date.now() + skewMs)), no, `${skewMs} ms off`);
  }
  t.strictSame(await ask(signed.replace(/ \d+ /, ` ${Date.now() + 1} `)), no, 'another time');
  t.strictSame(await ask(signed.slice(0, -1)), no);
});

/** Who stands against a step, where nobody does. */
const NOBODY = { cuts: [], unknown: [], againstTotal: 0, notes: [] };

t.test('all fences of a cluster at once, by its label', async (t) => {
  const member = 'a-1';
  const other = adminFence({ config: { name: 'logs', cluster: '\x01', label: Uint8Array.of(1) } });
  const ceiling = { stage: 'accept', why: 'egress is unseen' } as const;
  const stuck = adminFence({ config: { name: 'stuck', ceiling } }, { member });
  const view = processOf(adminFence({}, { member }), other, stuck);
  const answer = async (label: string) =>
    JSON.parse((await route(view, post({ stage: 'label', label }), '')).body) as unknown;
  t.strictSame(await answer(Buffer.from('blue').toString('hex')), {
    fences: [
      {
        ...{ fence: 'traces', cluster: 'blue', member: 'a-1', from: 'accept', stage: 'accept' },
        ...{ error: 'the fences of a ring change stage together, and another fence refused', final: false, ...NOBODY },
      },
      {
        ...{ fence: 'stuck', cluster: 'blue', member: 'a-1', from: 'accept', stage: 'accept' },
        ...{ error: 'label is not possible: egress is unseen', final: true, ...NOBODY },
      },
    ],
  });
  t.equal(other.stage(), 'accept');
  t.strictSame(await answer('ff'), { fences: [] }, 'not their cluster');
  const translates = adminFence({ config: TRANSLATES }, { stage: 'enforce', member });
  const wish = { stage: 'observe', force: true, label: Buffer.from('blue').toString('hex') };
  t.strictSame(
    JSON.parse((await route(processOf(translates), post(wish), '')).body),
    { fences: [{ fence: 'traces', cluster: 'blue', member: 'a-1', from: 'enforce', stage: 'accept', ...NOBODY }] },
    'as far down as it can be',
  );
});

t.test('the fences of a ring advance together or not at all, and a check moves none', async (t) => {
  const ask = async (from: Stage, readiness: Step['readiness'], wish: object) => {
    const fences = (['safe', 'safe', readiness] as const).map((readiness) =>
      adminFence({}, { stage: from, step: (to) => ({ to, readiness, against: [], againstTotal: 0, notes: [] }) }),
    );
    const { body } = await route(
      processOf(...fences),
      post({ label: Buffer.from('blue').toString('hex'), ...wish }),
      '',
    );
    const rows: { error?: string }[] = JSON.parse(String(body)).fences;
    return [fences.map(({ stage }) => stage()).join(' '), ...rows.flatMap(({ error }) => error ?? [])];
  };
  const together = 'the fences of a ring change stage together, and another fence refused';
  const unknown = 'label is not known to be safe';
  const stage = 'label';
  t.strictSame(await ask('accept', 'unknown', { stage }), ['accept accept accept', together, together, unknown]);
  t.strictSame(await ask('accept', 'safe', { stage }), ['label label label']);
  t.strictSame(await ask('accept', 'unknown', { stage, force: true }), ['label label label']);
  t.strictSame(await ask('enforce', 'unsafe', { stage }), ['label label enforce', 'label is not safe']);
  t.strictSame(await ask('accept', 'unknown', { stage, check: true }), ['accept accept accept', unknown]);
  t.strictSame(await ask('accept', 'safe', { stage, check: true }), ['accept accept accept']);
  t.strictSame(await ask('accept', 'safe', { stage: 'observe', force: true, check: true }), ['accept accept accept']);
});

t.test('loopback', async (t) => {
  for (const address of ['127.0.0.1', '127.9.9.9', '::1', '::ffff:127.0.0.1']) t.ok(isLoopback(address), address);
  for (const address of ['', '10.0.0.1', '127.evil', '::', '::ffff:10.0.0.1', '::11'])
    t.notOk(isLoopback(address), address);
});

t.test('of two rings with one label, a request moves only the one that it names', async (t) => {
  const ring = (cluster: string, label: string, isLabelShared: boolean) =>
    adminFence({ config: { name: cluster, cluster, label: Buffer.from(label), isLabelShared } });
  const [blue, copy, made] = [ring('blue', 'blue', true), ring('a-copy', 'blue', true), ring('made', 'own', false)];
  const moved = async (key: string, view = processOf(blue, copy, made)) => {
    const { body } = await route(view, post({ stage: 'accept', label: Buffer.from(key).toString('hex') }), '');
    return JSON.parse(body).fences.map(({ cluster }: { cluster: string }) => cluster);
  };
  t.strictSame(await Promise.all(['blue', 'a-copy', 'own'].map((key) => moved(key))), [['blue'], ['a-copy'], ['made']]);
  t.strictSame(await moved('blue', processOf(copy)), [], 'also on a node that has only the other');
  t.strictSame(
    [copy, made].map(({ config }) => Buffer.from(ringKeyOf(config), 'hex').toString()),
    ['a-copy', 'made'],
  );
});
