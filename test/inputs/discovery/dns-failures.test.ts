/** A partial DNS failure cuts no member off, and a pod's names resolve as they do in the pod. */
import t, { type Test } from 'tap';
import { candidatesOf, createDnsLookup, parseResolvConf } from '../../../src/inputs/discovery/dns.ts';
import { expandOwnName, parseHosts } from '../../../src/inputs/discovery/hosts-file.ts';
import { PortListing } from '../../../src/inputs/discovery/listed-ports.ts';
import { isServiceName } from '../../../src/inputs/discovery/service-name.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches, rejects } from '../../matches.ts';
import { RCODE, startDnsServer } from './server.ts';

const FAILS = { rcode: RCODE.servFail };
const SRV = 'dnssrv+_gossip._tcp.ring.test';

async function setUp(t: Test, search: string[] = [], hosts = '') {
  const { server, zone, asked, stop } = await startDnsServer();
  t.teardown(stop);
  const lookup = createDnsLookup({
    servers: [server],
    resolvConf: async () => ({ search, ndots: 1 }),
    hostsFile: async () => parseHosts(hosts),
    clock: createFakeClock(),
  });
  const resolve = (name: string, pod?: Parameters<typeof lookup>[3]) =>
    lookup(name, new AbortController().signal, undefined, pod);
  return { zone, asked, resolve };
}

t.test('a failing SRV target keeps its addresses for as long as it fails', async (t) => {
  const { zone, resolve } = await setUp(t);
  zone.set('_gossip._tcp.ring.test SRV', { targets: ['a.test', 'b.test', 'gone.test'] });
  zone.set('a.test A', { addresses: ['10.0.0.1'] });
  zone.set('b.test A', { addresses: ['10.0.0.2'] }).set('b.test AAAA', { addresses: ['fd00::2'] });
  const addresses = ['10.0.0.1', '10.0.0.2', 'fd00::2'];
  matches(t, await resolve(SRV), { addresses, problem: undefined });
  zone.set('b.test A', FAILS);
  matches(t, await resolve(SRV), { addresses, problem: /^A of b\.test/ }, 'one family fails');
  zone.set('b.test AAAA', FAILS);
  matches(t, await resolve(SRV), { addresses, problem: /^A of b\.test/ }, 'both fail');
  matches(t, await resolve(SRV), { addresses });
});

t.test('an SRV name without a resolving target is empty, absent or failing', async (t) => {
  const { zone, resolve } = await setUp(t);
  matches(t, await resolve(SRV), { addresses: [], isAbsent: true });
  zone.set('_gossip._tcp.ring.test SRV', { targets: ['a.test'] });
  matches(t, await resolve(SRV), { addresses: [], isAbsent: false, problem: 'no addresses' });
  zone.set('a.test A', FAILS).set('a.test AAAA', FAILS);
  await rejects(t, resolve(SRV), { message: /^A of a\.test/ });
});

t.test("an SRV name gives its targets' ports", async (t) => {
  const { zone, resolve } = await setUp(t);
  zone.set('_gossip._tcp.ring.test SRV', { targets: ['a.test'] }).set('a.test A', { addresses: ['10.0.0.1'] });
  t.equal((await resolve(SRV)).ports?.gossipPortAt('10.0.0.1', [7000, 7946]), 7946);
  t.equal(new PortListing([{ address: '10.0.0.1', port: 0 }]).gossipPortAt('10.0.0.1', [0]), undefined);
});

t.test('DNS adds to the hosts file only where memberlist would ask it first', async (t) => {
  const { zone, asked, resolve } = await setUp(t, [], '10.0.0.1 ring ring.test');
  zone.set('ring.test A', { addresses: ['10.0.0.2'] });
  for (const name of ['ring', 'dns+ring.test']) matches(t, await resolve(name), { addresses: ['10.0.0.1'] }, name);
  t.strictSame(asked, []);
  const both = ['10.0.0.1', '10.0.0.2'];
  matches(t, await resolve('ring.test'), { addresses: both, optional: both });
  zone.set('ring.test A', FAILS).set('ring.test AAAA', FAILS);
  matches(t, await resolve('ring.test'), { addresses: both }, 'also while DNS fails');
});

t.test("a pod's name resolves in its own namespace and host aliases", async (t) => {
  const { zone, resolve } = await setUp(t, ['gateway.svc.test', 'svc.test', 'test'], '10.9.9.9 join');
  zone.set('join.a.svc.test A', { addresses: ['10.0.0.1'] }).set('join.b.test A', { addresses: ['10.0.0.2'] });
  matches(t, await resolve('join', { namespace: 'a' }), { addresses: ['10.0.0.1'] });
  matches(t, await resolve('join', { namespace: 'b' }), { addresses: [] });
  matches(t, await resolve('join', { namespace: 'a', hostAliases: '10.0.0.3 join' }), { addresses: ['10.0.0.3'] });
});

t.test('a loopback entry in the hosts file counts only if the name has no real address', async (t) => {
  t.strictSame(expandOwnName(['127.0.0.1', '::1', '10.0.0.1']), { addresses: ['10.0.0.1'], optional: [] });
  const { addresses, optional } = expandOwnName(['127.0.1.1', '127.0.0.2']);
  t.strictSame(addresses, ['127.0.0.2', ...optional]);
  t.notOk(optional.includes('127.0.0.1'));
});

t.test('names and resolver options are read as glibc and Kubernetes define them', async (t) => {
  t.equal(parseResolvConf('# ndots:5').ndots, 1);
  const longest = 'a'.repeat(253);
  t.strictSame(candidatesOf(longest, { search: ['test'], ndots: 1 }), [longest]);
  t.strictSame(['a.b.svc', 'a.svc'].map(isServiceName), [true, false]);
});
