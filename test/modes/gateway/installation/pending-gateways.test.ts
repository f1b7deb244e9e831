import t from 'tap';
import { pendingGateways } from '../../../../src/modes/gateway/installation/pending-gateways.ts';
import { matches } from '../../../matches.ts';
import { gatewayPod, pendingGatewayPod, podOf } from '../pods.ts';

const pendingOf = (...objects: readonly object[]) => pendingGateways(objects.map(podOf));

t.test('each full node is named, with who guards it and the way on', async (t) => {
  const wayOn = "Free up capacity on that node, or lower the chart's resources.requests.";
  const crowded = pendingGatewayPod('b', '0/3 nodes are available: 1 Too many pods, 1 Insufficient memory.');
  t.strictSame(pendingOf(crowded, pendingGatewayPod('a'), gatewayPod('a'), gatewayPod('c')), [
    {
      node: 'a',
      text: `The gateway for node a is Pending, because the node lacks capacity (Insufficient cpu). An older gateway still protects that node. ${wayOn}`,
    },
    {
      node: 'b',
      text: `The gateway for node b is Pending, because the node lacks capacity (Too many pods, Insufficient memory). No gateway is ready on that node. ${wayOn}`,
    },
  ]);
});

t.test('a gateway that is ending, unready or of another installation does not guard the node', async (t) => {
  const others = [
    { ...podOf(gatewayPod('a')), leaving: true },
    podOf(gatewayPod('a', { status: {} })),
    podOf(gatewayPod('a', { namespace: 'other' })),
  ];
  matches(t, pendingGateways([podOf(pendingGatewayPod('a')), ...others]), [{ text: /No gateway is ready/ }]);
});

t.test('another cause is not called a want of room, and is escaped and cut', async (t) => {
  matches(t, pendingOf(pendingGatewayPod('a', `taint\n${'x'.repeat(999)}`)), [
    {
      text: /^The gateway for node a cannot be scheduled \(taint\\x0ax{122}\.\.\.\)\. No gateway is ready on that node\.$/,
    },
  ]);
});
