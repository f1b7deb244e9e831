/** Which DNS answers show that a Service exists, or does not. */
import t, { type Test } from 'tap';
import { clusterDomainsIn, lookUpServiceAt } from '../../../src/inputs/discovery/service-name.ts';
import { type ClusterZone, startClusterDns } from './cluster-dns.ts';

const SERVICE = 'ringfence-await.ringfence.svc';
const API = 'kubernetes.default.svc';

const clusterWith = (names: readonly string[], address = '10.96.0.1', domain = 'cluster.local'): ClusterZone => {
  return (asked) => (names.some((name) => asked === `${name}.${domain}`) ? address : 'NXDOMAIN');
};

async function lookUp(t: Test, zones: readonly ClusterZone[], domains = ['cluster.local']): Promise<string> {
  const servers = await Promise.all(zones.map((zone) => startClusterDns(zone)));
  t.teardown(() => Promise.all(servers.map((server) => server.close())));
  const addresses = servers.map(({ address }) => address);
  return lookUpServiceAt(addresses, domains, SERVICE, new AbortController().signal);
}

t.test("the cluster's DNS tells whether the Service exists, in IPv4 and IPv6 clusters", async (t) => {
  for (const address of ['10.96.0.1', 'fd00::1']) {
    t.equal(await lookUp(t, [clusterWith([SERVICE, API], address)]), 'present');
    t.equal(await lookUp(t, [clusterWith([API], address)]), 'absent');
  }
  const withoutNxdomain: ClusterZone = (name) => (name.startsWith(API) ? '10.96.0.1' : 'NODATA');
  t.equal(await lookUp(t, [withoutNxdomain]), 'absent');
});

t.test('other answers are no evidence', async (t) => {
  t.equal(await lookUp(t, [() => 'NXDOMAIN']), 'unknown', "the node's resolver, or a server without the Services");
  t.equal(await lookUp(t, [() => 'SERVFAIL']), 'unknown', 'CoreDNS is starting');
  t.equal(await lookUp(t, [() => '192.0.2.1']), 'unknown', 'a wildcard');
  const inNamespace: ClusterZone = (name) => (name.includes('.ringfence.svc.') ? '192.0.2.1' : 'NXDOMAIN');
  t.equal(await lookUp(t, [inNamespace]), 'unknown', "a wildcard for the Service's namespace");
  const failingOnce: ClusterZone = (name) => (name.startsWith(API) ? '10.96.0.1' : 'SERVFAIL');
  t.equal(await lookUp(t, [failingOnce]), 'unknown', 'only the other name is cached');
});

t.test("a server or a domain that is not the cluster's is skipped", async (t) => {
  t.equal(await lookUp(t, [() => 'NXDOMAIN', clusterWith([SERVICE, API])]), 'present');
  const cluster = clusterWith([API], '10.96.0.1', 'k8s.example');
  const withWildcard: ClusterZone = (name) => (name.endsWith('.corp.example') ? '192.0.2.1' : cluster(name));
  t.equal(await lookUp(t, [withWildcard], ['corp.example', 'k8s.example']), 'absent');
});

t.test('a lookup can be cancelled while the server is silent', async (t) => {
  const cancel = new AbortController();
  let questions = 0;
  const server = await startClusterDns(() => {
    questions++;
    cancel.abort();
    return 'SILENCE';
  });
  t.teardown(server.close);
  t.equal(await lookUpServiceAt([server.address], ['a', 'b', 'c'], SERVICE, cancel.signal), 'unknown');
  t.equal(questions, 1);
});

t.test('the cluster domain comes from the search list', async (t) => {
  const search = 'search logs.svc.k8s.example svc.k8s.example. k8s.example corp.example';
  t.strictSame(clusterDomainsIn(`nameserver 10.96.0.10\n${search}\noptions ndots:5\n`), [
    'k8s.example',
    'cluster.local',
  ]);
  t.strictSame(clusterDomainsIn('search a.svc.cluster.local svc.cluster.local'), ['cluster.local']);
  t.strictSame(clusterDomainsIn('nameserver 10.96.0.10'), ['cluster.local']);
});
