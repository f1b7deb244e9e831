/** The routes, without a socket. */
import t from 'tap';
import type { Status } from '../../../src/control/api/status.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../src/core/policy/admission.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { START_MS } from '../../core/gossip/frames.ts';
import { mergedRing } from '../../core/gossip/merged-ring.ts';
import { matches } from '../../matches.ts';
import { adminFence, processOf, REJECTION, request } from './helpers.ts';

const get = (path: string, view = processOf()) => route(view, request(path), '');

t.test('reading', async (t) => {
  matches(t, await get('/'), { status: 200, contentType: /^text\/plain/, body: /GET {2}\/api\/v1\/status/ });
  matches(t, await get('/healthz'), { status: 200, body: 'ok\n' });
  matches(t, await get('/metrics'), { status: 200, body: 'ringfence_x 1\n' });
  matches(t, await route(processOf(), request('/healthz', { method: 'HEAD' }), ''), { status: 200 });
});

t.test('readiness says what is missing', async (t) => {
  matches(t, await get('/readyz'), { status: 200, body: 'ready\n' });
  const state = processOf(adminFence(), adminFence({ config: { name: 'logs' } }));
  const notReady = (fence: string) => (fence === 'logs' ? ['the app is not there'] : []);
  matches(t, await get('/readyz', { ...state, notReady }), {
    status: 503,
    body: 'not ready\nlogs: the app is not there\n',
  });
});

t.test('status', async (t) => {
  const answer = await get('/api/v1/status');
  matches(t, answer, { status: 200, contentType: /^application\/json/ });
  const status = JSON.parse(answer.body) as Status;
  matches(t, status, {
    version: '1.2.3',
    fences: [
      {
        name: 'traces',
        cluster: 'blue',
        stage: 'accept',
        ceiling: null,
        mode: 'transparent',
        engine: 'linux',
        engineReason: 'transparent mode always uses the Linux engine',
        app: { sends: 'none', takes: 'none', up: true },
        wire: 'none',
        admissionRules: true,
        ready: true,
        rejected: { label_foreign: 1 },
        wouldReject: { label: 1, enforce: 2 },
        sessions: 1,
        streams: { inbound: 2, outbound: 3 },
        foreignPeers: 1,
        foreignLabels: [{ label: 'green', count: 1, lastSeen: '1970-01-01T00:00:02.000Z' }],
      },
    ],
  });
  t.strictSame(status.fences[0]?.frames.foreign, { pass: 0, reject: 1 });
  t.strictSame(status.fences[0]?.frames.none, { pass: 1, reject: 0 });
});

const ANY = { address: '127.0.0.1', port: 0 };
const LOUD = /^NOT PROTECTED YET: stage accept allows unlabelled gossip/;

t.test('the status says what a fence does not protect', async (t) => {
  const notes = async (change: Parameters<typeof adminFence>[0]) =>
    (JSON.parse((await get('/api/v1/status', processOf(adminFence(change)))).body) as Status).fences[0]?.notes;
  matches(t, await notes({}), [LOUD, /TCP reply/, /^Inspection is off/]);
  matches(t, await notes({ context: { admission: () => createAdmission(NO_ADMISSION_RULES) } }), [
    LOUD,
    /^No allowlist/,
    /TCP reply/,
    /^Inspection is off/,
  ]);
  matches(t, await notes({ config: { labelWarning: 'SUSPICIOUS LABEL' } }), [
    'SUSPICIOUS LABEL',
    LOUD,
    /TCP reply/,
    /^Inspection is off/,
  ]);
  const mode = { kind: 'listen', listen: ANY, app: ANY } as const;
  matches(t, await notes({ config: { mode, ceiling: { stage: 'accept', why: 'because' } } }), [
    LOUD,
    /only inbound gossip/,
    'because',
    /^Inspection is off/,
  ]);
  const why = 'a.crt: the certificate has expired';
  const tls = { notAfterMs: () => 1_000, problem: () => why };
  matches(t, await notes({ tls }), [`TLS: ${why}.`, LOUD, /TCP reply/, /^Inspection is off/]);
  const status = async (change: Parameters<typeof adminFence>[0]) =>
    (JSON.parse((await get('/api/v1/status', processOf(adminFence(change)))).body) as Status).fences[0]?.tls;
  t.strictSame(await status({ tls }), { notAfter: '1970-01-01T00:00:01.000Z', problem: why });
  t.equal(await status({}), null);
  const merged = { inspection: { gossip: mergedRing() }, context: { now: () => START_MS + 60_000 } };
  matches(t, await notes({ ...merged, adoption: { machine: { stage: () => 'observe' } } }), [
    "NOT PROTECTED YET: observe allows all gossip, even with another cluster's label.",
    /^To separate the rings, /,
  ]);
});

t.test('peers', async (t) => {
  const { body } = await get('/api/v1/peers');
  t.strictSame(JSON.parse(body), {
    fences: [
      {
        name: 'traces',
        total: 1,
        peers: [
          {
            address: '10.0.0.1',
            port: null,
            proven: true,
            foreign: false,
            ambiguous: false,
            lastOwn: '1970-01-01T00:00:01.000Z',
            lastUnlabelled: null,
            lastForeign: null,
            lastSent: null,
            unlabelled: null,
            sealed: null,
          },
        ],
      },
    ],
  });
});

t.test('rejections, with what their reasons mean', async (t) => {
  const view = processOf(adminFence(), adminFence({ config: { name: 'logs' }, rejections: { rejections: () => [] } }));
  const { body } = await get('/api/v1/rejections', view);
  matches(t, JSON.parse(body), {
    fences: [
      { name: 'traces', leftOut: 4, rejections: [{ peer: '10.0.0.9:50000', reason: 'label_foreign', count: 1 }] },
      { name: 'logs' },
    ],
    reasons: { label_foreign: 'The traffic has a different cluster label than this ring.' },
  });
  const unlisted = adminFence({ rejections: { rejections: () => [{ ...REJECTION, unlisted: true }] } });
  matches(t, JSON.parse((await get('/api/v1/rejections', processOf(unlisted))).body), {
    fences: [{ rejections: [{ why: 'not in DNS yet' }] }],
  });
  const one = JSON.parse((await get('/api/v1/rejections?fence=logs&limit=5', view)).body) as { fences: unknown[] };
  matches(t, one.fences, [{ name: 'logs' }]);
  t.equal(one.fences.length, 1);
  matches(t, await get('/api/v1/rejections?fence=none'), { status: 404, body: /no fence has that name/ });
  for (const limit of ['0', '501', '-1', 'x', '1e3', '']) {
    matches(
      t,
      await get(`/api/v1/rejections?limit=${limit}`),
      { status: 400, body: /limit must be 1 to 500/ },
      `limit=${limit}`,
    );
  }
});

t.test('what is not there', async (t) => {
  for (const path of ['/nothing', '/api/v1/status/', '/__proto__', '/constructor', '//', '/api/v1/STATUS']) {
    matches(t, await get(path), { status: 404, contentType: /json/, body: /no such path/ }, path);
  }
  const wrong = await route(processOf(), request('/api/v1/status', { method: 'POST' }), '');
  matches(t, wrong, { status: 405, headers: { allow: 'GET' } });
  matches(t, await get('/api/v1/stage'), { status: 405, headers: { allow: 'POST' } });
});
