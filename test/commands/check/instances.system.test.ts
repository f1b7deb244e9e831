/** The instances in dskit's hash rings, from the members' pages to the verdict and its commands. */
import { execFileSync } from 'node:child_process';
import t, { type Test } from 'tap';
import { matches } from '../../matches.ts';
import {
  gossip,
  hashRing,
  instanceOf,
  instancesOf,
  listOf,
  NOW_S,
  type PlayedPod,
  ring,
  store,
} from './played-cluster.ts';
import { check, findings, start, verdicts } from './run-check.ts';

const GONE = (ageS: number, more: object = {}) => ({ addr: '10.9.9.9:9095', timestamp: NOW_S - ageS, ...more });
const forget = (id: string, path = '/ingester/ring') =>
  `kubectl create --raw '/api/v1/namespaces/default/pods/a-0:3200/proxy${path}?forget=${id}' -f /dev/null 2>&1 | sed 's/.*status code 302.*/forgotten/'`;

async function firstRing(t: Test, pods: readonly PlayedPod[]) {
  return (await check(t, { pods })).rings[0];
}

t.test('a healthy hash ring is read at one member, however old its heartbeats are', async (t) => {
  const a = ring('a', 3);
  hashRing(a, { ...instanceOf(a[1], 86_400), 'a-7': GONE(900, { state: 4 }), 'a-8': GONE(900, { state: 'LEFT' }) });
  const { report, asked } = await start(t, { pods: a });
  matches(t, (await report).rings, [{ verdict: 'well' }]);
  matches(
    t,
    asked.filter((line) => /viewKey|\/ring\b/.test(line)),
    [/a-0:3200.*viewKey=collectors%2Fring&format=json$/],
  );
});

t.test("another ring's instances are a merge, also where no member has merged", async (t) => {
  const [a, b] = [ring('a', 2), ring('b', 2)];
  hashRing(a, instanceOf(b[1]));
  hashRing(b);
  matches(t, (await check(t, { pods: [...a, ...b] })).rings, [
    {
      verdict: 'merged',
      mergedWith: ['b.default'],
      findings: [
        {
          code: 'foreign_instances',
          text: /1 instance from b.default.*: b-1 at 10.* in collectors\/ring/,
          commands: [forget('b-1')],
        },
      ],
    },
    { ring: 'b.default', verdict: 'well' },
  ]);
  gossip(a, b[1].self);
  hashRing(a, instanceOf(b[1]));
  const commands = (await firstRing(t, [...a, ...b]))?.findings.map((one) => one.commands);
  t.strictSame(commands, [undefined, undefined], 'a foreign member would bring its instance back');
});

t.test("a release with the same pod names has taken an instance's place", async (t) => {
  const [a, other] = [ring('a', 2), ring('a', 2, 'other', { namespace: 'staging' })];
  hashRing(a, instanceOf(other[1]));
  matches(t, (await check(t, { pods: [...a, ...other] }, 'namespaces: [default]')).rings, [
    { verdict: 'merged', mergedWith: ['the pod staging/a-1'] },
  ]);
});

t.test('a dead instance, whoever has its address by now', async (t) => {
  const [a, b] = [ring('a', 2), ring('b', 1)];
  for (const { Addr } of [{ Addr: '10.9.9.9' }, a[1].self, b[0].self]) {
    hashRing(a, { 'a-2': GONE(61, { addr: `${Addr}:9095` }) });
    matches(t, await firstRing(t, [...a, ...b]), {
      verdict: 'dead_instance',
      mergedWith: [],
      findings: [{ text: /1 dead instance.*a-2 at .*unflushed data/, commands: [forget('a-2')] }],
    });
  }
  hashRing(a, { 'a-2': GONE(59) });
  matches(t, await findings(t, { pods: a }), [/^unknown: .*a-2.*check again in a minute/]);
});

t.test('an ingester that restarts keeps its entry, and is never to be forgotten', async (t) => {
  const a = ring('a', 2);
  const restarting = ring('a', 1, 'a', { name: 'a-2', status: { phase: 'Pending' } });
  hashRing(a, { 'a-2': GONE(300, { state: 1 }) });
  t.strictSame(await verdicts(t, { pods: [...a, ...restarting] }), ['a.default well']);
  hashRing(a, { 'a-2': GONE(601, { state: 1 }) });
  matches(t, await findings(t, { pods: [...a, ...restarting] }), [/^unknown: .*a-2.*why those pods do not start\.$/]);

  const ingesters = { east: { addr: `${a[0].self.Addr}:9095` }, west: GONE(300) };
  for (const { pages } of a) pages['3200/memberlist?collectors/ring'] = JSON.stringify({ ingesters });
  t.strictSame(
    await verdicts(t, { pods: [...a, ...restarting] }),
    ['a.default well'],
    'with ids that are no pod names',
  );
  t.strictSame(await verdicts(t, { pods: a }), ['a.default dead_instance']);
});

t.test('a pod that a StatefulSet has yet to create, and an instance of an unknown key, have ten minutes', async (t) => {
  const [ready, replaying] = [ring('a', 1), ring('a', 1, 'a', { name: 'a-1', status: {} })];
  const pods = [...ready, ...replaying];
  const verdictWith = async (others: object, key = 'collectors/ring') => {
    gossip(pods);
    hashRing(pods, others, key);
    return (await firstRing(t, pods))?.verdict;
  };
  t.equal(await verdictWith({ 'a-2': GONE(599) }), 'well');
  t.equal(await verdictWith({ 'a-2': GONE(601) }), 'dead_instance');
  t.equal(await verdictWith({ 'other-2': GONE(61) }), 'dead_instance');
  t.equal(await verdictWith({ 'other-2': GONE(599) }, 'collectors/new'), 'well');
  t.equal(await verdictWith({ 'other-2': GONE(601) }, 'collectors/new'), 'dead_instance');
});

t.test('the fix covers every hash ring that lists the dead instance', async (t) => {
  const a = ring('a', 2);
  const value = { ingesters: instancesOf(a, { 'a-2': GONE(180) }) };
  store(
    a,
    { 'collectors/ring': value, 'collectors/pattern-ring': value, 'collectors/index-gateway': value },
    {
      '/ring': 'collectors/ring',
      '/pattern/ring': 'collectors/pattern-ring',
      '/indexgateway/ring': 'collectors/index-gateway',
    },
  );
  matches(t, await firstRing(t, a), {
    findings: [{ commands: ['/ring', '/pattern/ring', '/indexgateway/ring'].map((path) => forget('a-2', path)) }],
    notes: [],
  });
});

t.test('an instance is a note for as long as its app takes to forget it', async (t) => {
  const a = ring('a', 2);
  const withCompactor = (ageS: number, otherKey: string) => {
    const compactors = { ingesters: instancesOf(a, { 'a-2': GONE(ageS) }) };
    store(a, { 'collectors/compactor': compactors, [otherKey]: { ingesters: instancesOf(a) } });
    return firstRing(t, a);
  };
  const [ofMimir, ofLoki] = ['collectors/querier', 'collectors/scheduler'];
  matches(t, await withCompactor(1_800, ofMimir), { verdict: 'well', notes: [/within 40 minutes.*a-2 at/] });
  matches(t, await withCompactor(2_500, ofMimir), { verdict: 'dead_instance', notes: [] });
  matches(t, await withCompactor(1_800, ofLoki), { verdict: 'dead_instance' });
});

t.test('no page is guessed for an unknown key', async (t) => {
  const a = ring('a', 2);
  store(
    a,
    { 'collectors/new': { ingesters: instancesOf(a, { 'a-2': GONE(900) }) } },
    { '/new/ring': 'collectors/new' },
  );
  const { report, asked } = await start(t, { pods: a });
  const [finding] = (await report).rings[0]?.findings ?? [];
  t.strictSame([finding?.kind, finding?.commands], ['dead_instance', undefined]);
  t.notOk(asked.some((line) => line.includes('/new/ring')));
});

t.test('a key that no component uses any more is a note', async (t) => {
  const a = ring('a', 2);
  const values = {
    'multi-zone/store-gateway': { ingesters: instancesOf(a) },
    'collectors/store-gateway': { ingesters: { 'old-0': GONE(86_400) } },
  };
  store(a, values, { '/store-gateway/ring': 'multi-zone/store-gateway' });
  matches(t, await firstRing(t, a), { verdict: 'well', notes: [/no longer seems to use collectors\/store-gateway/] });

  const pending = ring('a', 1, 'a', { name: 'old-0', status: { phase: 'Pending' } });
  matches(t, await firstRing(t, [...a, ...pending]), { verdict: 'unknown', notes: [] }, 'its pod does not start');
  for (const { pages } of a) pages['3200/store-gateway/ring'] = 401;
  matches(t, await firstRing(t, a), { verdict: 'dead_instance', notes: [] }, 'the page could not be read');
  store(a, values, { '/store-gateway/ring': 'collectors/store-gateway' });
  matches(t, await firstRing(t, a), { verdict: 'dead_instance', notes: [] }, 'a component still reads it');
});

t.test('no instance is called dead while the ring is split', async (t) => {
  const a = ring('a', 3);
  gossip([a[0], a[1]]);
  gossip([a[2]]);
  hashRing(a, { 'a-7': GONE(900) });
  matches(t, await findings(t, { pods: a }), [/^split: /]);
});

t.test('the page that forgets is looked for, and an id stays text in its command', async (t) => {
  const [a, id] = [ring('a', 2), "x' $(odd) &forget=a-1 é\n"];
  hashRing(a, { [id]: GONE(900) });
  for (const { pages } of a)
    Object.assign(pages, { '3200/ring': pages['3200/ingester/ring'], '3200/ingester/ring': 404 });
  const [command = ''] = (await firstRing(t, a))?.findings[0]?.commands ?? [];
  const words = execFileSync('sh', ['-c', `kubectl() { printf '%s' "$3" >&3; }; exec 3>&1; ${command}`], {
    encoding: 'utf8',
  });
  const url = new URL(words, 'http://localhost');
  t.strictSame([url.pathname.split('/proxy')[1], url.searchParams.getAll('forget')], ['/ring', [id]]);

  for (const { pages } of a) pages['3200/ring'] = JSON.stringify({ shards: [{ id: 'of-another-hash-ring' }] });
  matches(t, await findings(t, { pods: a }), [
    /^dead_instance: .*No ring page was found for collectors\/ring: use the Forget button.*web UI\.$/,
  ]);
});

t.test('a hash ring that cannot be read leaves the ring unknown, unless another member shows it', async (t) => {
  const a = ring('a', 2);
  for (const [page, why] of [
    ['<html>', /returned HTML/],
    [listOf([]), /is not a hash ring/],
    ['{"ingesters":{"a-0":{"timestamp":"2026-01-01"}}}', /is not a hash ring/],
    [401, /requires a login/],
  ] as const) {
    hashRing(a);
    a[0].pages['3200/memberlist?collectors/ring'] = page;
    t.strictSame(await verdicts(t, { pods: a }), ['a.default well']);
    a[1].pages['3200/memberlist?collectors/ring'] = page;
    matches(t, await findings(t, { pods: a }), [RegExp(`^unknown: .*the key collectors/ring at a-1 ${why.source}`)]);
  }
});

t.test('Cortex names no codec, so every key is read', async (t) => {
  const a = ring('a', 1);
  const Store = { 'collectors/ring': {}, 'collectors/other': {}, 'ha-tracker/tenant/cluster': {} };
  hashRing(a, { 'a-2': GONE(900) });
  a[0].pages['3200/memberlist'] = listOf([a[0].self], { Now: new Date(NOW_S * 1_000), Store });
  a[0].pages['3200/memberlist?collectors/other'] = '{"replica":"a"}';
  matches(t, await findings(t, { pods: a }), [/^dead_instance: /]);
});
