/** Members that gossip on another port than their pods declare. */
import t from 'tap';
import { matches } from '../../matches.ts';
import { gatewayPod } from '../../modes/gateway/pods.ts';
import { gossip, type PlayedPod, played, READY, ring, ringObject } from './played-cluster.ts';
import { check } from './run-check.ts';

const MESSAGE = /a-0 and a-1 gossips on port 7947, but Ringfence expects port 7946.* ringfence\.dev\/port: "7947"/;

function movedRing(annotations: Record<string, string> = {}): PlayedPod[] {
  const pods = ring('a', 2, 'a', { annotations });
  for (const { self } of pods) self.Port = 7947;
  gossip(pods);
  return pods;
}

t.test('without gateways, the check notes the port and the setting', async (t) => {
  matches(t, (await check(t, { pods: movedRing() })).rings, [{ verdict: 'well', notes: [MESSAGE] }]);
});

t.test('a ring whose fences are on the wrong port is not reported as protected', async (t) => {
  const gateway = played(gatewayPod('node-1', { status: READY }));
  const { rings } = await check(t, { pods: [...movedRing(), gateway], gossiprings: [ringObject('a', 'enforce')] });
  matches(t, rings, [{ verdict: 'unknown', stage: null, findings: [{ code: 'gossip_port_differs', text: MESSAGE }] }]);
});

t.test('with the annotation, nothing is left to report', async (t) => {
  matches(t, await check(t, { pods: movedRing({ 'ringfence.dev/port': '7947' }) }), {
    rings: [{ verdict: 'well', findings: [], notes: [] }],
    unchecked: [],
    strays: [],
  });
});
