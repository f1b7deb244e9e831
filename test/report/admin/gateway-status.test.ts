/** What the admin API of a gateway says of rings, pods and the API server. */

import t from 'tap';
import type { Step } from '../../../src/control/adoption/readiness/readiness.ts';
import type { Status } from '../../../src/control/api/status.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { ringsOf } from '../../control/ring/rings-kit.ts';
import { matches, startingWith } from '../../matches.ts';
import { gatewayState, podState } from './gateway-state.ts';
import { adminFence, processOf, processWith, REJECTION, request } from './helpers.ts';

const text = new TextEncoder();
const fence = (name: string, cluster: string, stage: Stage = 'observe', step?: (to: Stage) => Step) =>
  adminFence(
    { config: { name, cluster, label: text.encode(cluster) }, rejections: { rejections: () => [REJECTION] } },
    { stage, ...(step === undefined ? {} : { step }) },
  );

const get = async (path: string, state = processOf()) => route(state, request(path), '');

t.test('rings first, then pods by name, then the API server', async (t) => {
  const row = { code: 'never_seen', cuts: false, name: 'x', address: '10.0.0.7', port: 7946 } as const;
  const unsure = (seconds: number) => (to: Stage) =>
    ({ to, readiness: 'unknown', against: [{ ...row, text: `${seconds} s` }], againstTotal: 1, notes: [] }) as const;
  const fences = [
    fence('default/a', 'tempo', 'observe', unsure(1)),
    fence('default/b', 'tempo', 'observe', unsure(2)),
    fence('default/c', 'tempo', 'accept'),
    fence('default/d:8301', 'loki'),
  ];
  const state = {
    ...processOf(...fences),
    notReady: (name: string) => (name === 'default/d:8301' ? ['no app'] : []),
    gateway: gatewayState({
      pods: () => [
        ...['a', 'b', 'c'].map((name) => podState({ name: `default/${name}`, rings: ['tempo'] })),
        podState({ name: 'default/d', rings: ['loki'], faults: ['has an invalid annotation'] }),
        podState({ name: 'default/e', rings: ['mimir'], state: 'alone', why: 'is left alone' }),
      ],
      doubts: () => new Map([['loki', 'several apps']]),
      peerText: ({ peer }) => `${peer.address} is x`,
    }),
  };
  const { gateway, fences: all } = JSON.parse((await get('/api/v1/status', state)).body) as Status;
  t.equal(all.length, 4, 'each fence as ever');
  matches(t, gateway, {
    node: 'node-1',
    rings: [
      { name: 'loki', pods: { total: 1, fenced: 1 }, doubt: 'several apps', next: { to: 'accept', readiness: 'safe' } },
      { name: 'mimir', pods: { total: 1, fenced: 0 }, stages: {}, next: null },
      {
        name: 'tempo',
        pods: { total: 3, fenced: 3 },
        stages: { observe: 2, accept: 1 },
        next: {
          ...{ to: 'accept', readiness: 'unknown', fences: 2, safe: 0, againstTotal: 1 },
          against: [{ text: 'x 10.0.0.7: 1 s', fences: ['default/a', 'default/b'] }],
        },
        rejected: { total: 1, shown: [{ address: '10.0.0.9', why: '10.0.0.9 is x', count: 3 }] },
      },
    ],
    apiServer: { isKnown: true, lastAnswer: '1970-01-01T00:00:05.000Z', problem: null },
  });
  t.strictSame(gateway?.pods[3]?.problems, ['has an invalid annotation', 'no app']);
  matches(t, gateway?.pods[4], { name: 'default/e', state: 'alone', why: 'is left alone', problems: [] });
  matches(t, JSON.parse((await get('/api/v1/rejections', state)).body), {
    fences: startingWith([{ rejections: [{ why: '10.0.0.9 is x' }] }]),
  });
});

t.test('a rejected peer has a count for each cluster label, which is marked if it was sampled', async (t) => {
  const rows = [
    { ...REJECTION, label: 'team-a', count: 7, isExact: false },
    { ...REJECTION, label: 'team-b', count: 3 },
  ];
  const tempo = adminFence({
    config: { name: 'default/a', cluster: 'tempo', label: text.encode('tempo') },
    rejections: { rejections: () => rows },
  });
  const pods = () => [podState({ name: 'default/a', rings: ['tempo'] })];
  const state = { ...processOf(tempo), gateway: gatewayState({ pods }) };
  const { gateway } = JSON.parse((await get('/api/v1/status', state)).body) as Status;
  matches(t, gateway?.rings[0]?.rejected.shown, [
    { label: 'team-a', count: 7, isExact: false },
    { label: 'team-b', count: 3, isExact: true },
  ]);
});

t.test("a gateway's probe asks the gateway, and not its fences", async (t) => {
  const ready = (...reasons: string[]) =>
    get('/readyz', { ...processOf(), notReady: () => ['the app is not there'], gatewayNotReady: async () => reasons });
  matches(t, await ready(), { status: 200, body: 'ready\n' });
  matches(t, await ready('a', 'b'), { status: 503, body: 'not ready\na\nb\n' });
});

t.test('a stage for the only ring of the node, or for one that is named', async (t) => {
  const post = async (fences: ReturnType<typeof fence>[], body: object) => {
    const change = { method: 'POST', body: JSON.stringify(body) };
    const headers = { host: '127.0.0.1:9746', 'content-type': 'application/json' };
    const state = { ...processWith(ringsOf(fences)), gateway: gatewayState() };
    const answer = await route(state, request('/api/v1/stage', { ...change, headers }), '');
    return { status: answer.status, ...(JSON.parse(answer.body) as object) };
  };
  const [a, b, c] = [fence('a', 'tempo'), fence('b', 'tempo'), fence('c', 'loki')];
  matches(t, await post([a, b], { stage: 'accept' }), {
    status: 200,
    fences: [
      { fence: 'a', cluster: 'tempo', stage: 'accept' },
      { fence: 'b', stage: 'accept' },
    ],
  });
  matches(t, await post([a, b, c], { stage: 'label' }), {
    status: 400,
    error: 'specify a ring with --ring: loki, tempo',
  });
  matches(t, await post([], { stage: 'label' }), { status: 400, error: 'no pod on this node has a fence yet' });
  matches(t, await post([a, b, c], { stage: 'label', fence: 'a' }), { status: 200, fence: 'a', stage: 'label' });
  t.strictSame(
    [a, b, c].map((one) => one.stage()),
    ['label', 'accept', 'observe'],
  );
});
