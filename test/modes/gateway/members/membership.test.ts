/** A pod's gossip ports and ring names, and the advice that a user gets if they cannot be determined. */
import t from 'tap';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { parseAnnotations } from '../../../../src/modes/gateway/members/annotations.ts';
import { findMemberships } from '../../../../src/modes/gateway/members/membership.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../pods.ts';

function ringsOf(settings: string, change: Partial<Pod> = {}) {
  const pod = { ...podOf(tempoPod()), ...change };
  const gateway = parseConfig(`gateway: { ${settings} }`, 'g.yaml', {}).gateway as GatewayFile;
  return findMemberships(pod, parseAnnotations(pod.annotations, {}), gateway);
}

t.test('a port number applies if the pod lists it, or if the pod lists no gossip port at all', async (t) => {
  matches(t, ringsOf('ports: [7000, 9095]'), [{ port: 9095 }]);
  matches(t, ringsOf('ports: [7000]'), [{ port: 7000 }]);
});

t.test('a port with an HTTP probe is never fenced', async (t) => {
  matches(t, ringsOf('ports: [7946, 3200]', { httpPorts: [3200] }), [{ port: 7946 }]);
  matches(t, ringsOf('', { httpPorts: [7946] }), { why: /^serves HTTP on port 7946/ });
});

t.test('the last entry of gateway.rings that has a name renames the ring', async (t) => {
  const rings = `rings: [
    { ring: "tempo.*", cluster: first }, { ring: tempo.default, cluster: "traces.{namespace}" },
    { ring: "*", shield: false }, { ring: loki.default, cluster: logs }]`;
  matches(t, ringsOf(rings), [{ cluster: 'traces.default', hasExplicitName: true, entries: { length: 3 } }]);
});

t.test('an annotated name is explicit, and the default name is not', async (t) => {
  matches(t, ringsOf('', { annotations: { cluster: 'a' } }), [{ cluster: 'a', hasExplicitName: true }]);
  matches(t, ringsOf(''), [{ cluster: 'tempo.default', hasExplicitName: undefined }]);
});

t.test('a ring is never guessed from settings that do not fit the pod', async (t) => {
  matches(t, ringsOf('', { annotations: { port: 'gossip' } }), { why: /invalid annotation: .*\/port / });
  matches(t, ringsOf('', { annotations: { cluster: '' } }), { why: /invalid annotation: .*\/cluster / });
  matches(t, ringsOf('cluster: "{team}"'), { why: /^lacks the pod label team,/ });
  matches(t, ringsOf('rings: [{ ring: "*", cluster: "{a}.{b}" }]'), { why: /^lacks the pod labels a and b,/ });
  matches(t, ringsOf('cluster: "{a}"', { labels: { a: 'x'.repeat(300) } }), { why: /not a valid cluster label/ });
  matches(t, ringsOf('ports: [7946, 9095]'), { why: /two rings with the same name/ });
});
