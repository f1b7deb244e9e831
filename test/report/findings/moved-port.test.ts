/** How the status and the GossipRing report an app that gossips on another port than its pod declares. */
import t from 'tap';
import type { OpenPodPorts } from '../../../src/control/telemetry/gateway-state.ts';
import { matches } from '../../matches.ts';
import { idleFence, objectOf, overNodes, overviewAt, RING } from './scenes.ts';

async function reportsOf(otherPorts: OpenPodPorts) {
  const { gateways, nodes } = await overNodes([idleFence('observe')], { otherPorts });
  const overviews = await Promise.all(gateways.map(overviewAt));
  return { verdict: overviews[0]?.verdict, object: objectOf(nodes.map((node) => ({ ...node, isIdle: true }))) };
}

t.test('both name the port and the setting', async (t) => {
  const moved = { expected: 7946, actual: 7947, annotation: '7947' };
  const { verdict, object } = await reportsOf({ ring: RING, undeclared: [7947], moved });
  const expected = { kind: 'unsure', text: /gossips on port 7947.*ringfence\.dev\/port: "7947"/ };
  matches(t, verdict, expected);
  matches(t, object, { verdict: 'WrongGossipPort', findings: expected });
  t.notOk(object.allFindings?.some(({ code }) => code === 'no_gossip'));
  matches(
    t,
    object.conditions?.find(({ type }) => type === 'Ready'),
    { status: 'False', reason: 'WrongGossipPort' },
  );
});

t.test('an undeclared port without signs of gossip is only a hint', async (t) => {
  const { verdict, object } = await reportsOf({ ring: RING, undeclared: [7947], moved: undefined });
  matches(t, verdict, { kind: 'no_merge_seen', text: /do not declare: 7947\. .*ringfence\.dev\/port/ });
  matches(t, object, { verdict: 'NoGossip', findings: { text: /ringfence\.dev\/port/ } });
});
