/** Hash ring instances that register an address which the other members cannot use. */
import t, { type Test } from 'tap';
import { containing, matches } from '../../matches.ts';
import { gossip, hashRing, instanceOf, instancesOf, NOW_S, type PlayedPod, ring, store } from './played-cluster.ts';
import { check, findings, verdicts } from './run-check.ts';

const at = (addr: string, ageS = 0): object => ({ addr, timestamp: NOW_S - ageS });

async function codes(t: Test, pods: readonly PlayedPod[]): Promise<readonly string[] | undefined> {
  return (await check(t, { pods })).rings[0]?.findings.map(({ code }) => code);
}

t.test('a host-local address is wrong in a ring of several members', async (t) => {
  const a = ring('a', 3);
  for (const address of ['127.0.0.1:9095', '[::1]:9095', '169.254.3.4:9095', '0.0.0.0:9095', 'localhost:9095']) {
    hashRing(a, { 'a-1': at(address) });
    const text = containing(`can fail: a-1 at ${address} in collectors/ring.`);
    matches(t, (await check(t, { pods: a })).rings, [
      { verdict: 'unknown', findings: [{ code: 'wrong_instance_address', text }] },
    ]);
  }
  hashRing(a, { 'a-1': at('127.0.0.1:9095', 86_400) });
  t.strictSame(await codes(t, a), ['wrong_instance_address'], 'also with heartbeats turned off');

  const alone = ring('b', 1);
  hashRing(alone, { 'b-0': at('127.0.0.1:9095') });
  t.strictSame(await verdicts(t, { pods: alone }), ['b.default well']);
});

t.test('an address that live instances of one hash ring share is wrong', async (t) => {
  const a = ring('a', 3);
  for (const address of ['172.17.0.1:9095', 'ingester.default.svc:9095', `${a[0].self.Addr}:9095`]) {
    hashRing(a, { 'a-0': at(address), 'a-1': at(address) });
    matches(t, await findings(t, { pods: a }), [containing(`a-0 at ${address} in collectors/ring and a-1 at `)]);
  }
  hashRing(a, { 'a-0': at('192.0.2.7:9095'), 'a-1': at('192.0.2.7:9096') });
  t.strictSame(await codes(t, a), [], 'NAT may lead from two ports to two pods');
  store(a, {
    'collectors/ring': { ingesters: { 'a-0': at('192.0.2.7:9095') } },
    'collectors/compactor': { ingesters: { 'a-0': at('192.0.2.7:9095') } },
  });
  t.strictSame(await codes(t, a), [], 'one pod is in several hash rings');
});

t.test("a pod that has taken over another pod's address is not a wrong address", async (t) => {
  const a = ring('a', 2);
  const reused = `${a[0].self.Addr}:9095`;
  hashRing(a, { 'a-9': at(reused, 10) });
  t.strictSame(await codes(t, a), [], 'the other pod has just died');
  hashRing(a, { 'a-1': { ...at(reused, 10), state: 'LEAVING' } });
  t.strictSame(await codes(t, a), [], 'the other pod has restarted, and has not registered again yet');
});

t.test('an instance is either wrongly addressed, dead or foreign', async (t) => {
  const [a, b] = [ring('a', 2), ring('b', 1)];
  store(a, { 'collectors/ring': { ingesters: { east: at('127.0.0.1:9095'), west: at('127.0.0.1:9095') } } });
  t.strictSame(await codes(t, a), ['wrong_instance_address']);
  hashRing(a, { 'a-9': at('127.0.0.1:9095', 900) });
  t.strictSame(await codes(t, a), ['dead_instance']);
  hashRing(a, { ...instanceOf(b[0]), 'a-1': at('127.0.0.1:9095') });
  t.strictSame(await codes(t, [...a, ...b]), ['foreign_instances', 'wrong_instance_address']);
});

t.test("an instance's ID and address are escaped", async (t) => {
  const a = ring('a', 2);
  gossip(a);
  const odd = at('host\u001b[2J:9095');
  store(a, { 'collectors/ring': { ingesters: instancesOf(a, { 'x\n': odd, y: odd }) } });
  matches(t, await findings(t, { pods: a }), [/^unknown: The other members cannot reach 2 [ -~]+$/]);
});
