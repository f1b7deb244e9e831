/** The metrics of a gateway as a whole, and of the rings over all nodes. */
import { type ClusterRing, type GatewayState, POD_STATES } from '../../control/telemetry/gateway-state.ts';
import { countEach, type MetricSpec, type MetricValue, one } from './metrics-page.ts';

/** Only the elected gateway has these series, so that they do not multiply by the number of nodes. */
function ofRings(read: (ring: ClusterRing) => MetricValue): MetricSpec<GatewayState>['read'] {
  return (gateway) => {
    const cluster = gateway.cluster();
    return ('rings' in cluster && cluster.isLeader ? cluster.rings : []).map((ring) => {
      const { value, labels } = read(ring);
      return one(value, { ring: ring.id, ...labels });
    });
  };
}

export const GATEWAY_METRICS: readonly MetricSpec<GatewayState>[] = [
  {
    name: 'ringfence_gateway_pods',
    type: 'gauge',
    help: 'Selected pods of this node: fenced, waiting for their fence, or skipped (alone).',
    read: (gateway) =>
      countEach(
        'state',
        POD_STATES,
        gateway.pods().map(({ state }) => state),
      ),
  },
  {
    name: 'ringfence_gateway_api_last_answer_timestamp_seconds',
    type: 'gauge',
    help: 'When the watches of the API server were last known to be up to date, in seconds since the epoch; 0 if never.',
    read: (gateway) => [one(gateway.apiServer().lastAnswerMs / 1000)],
  },
  {
    name: 'ringfence_gateway_api_problem',
    type: 'gauge',
    help: '1 while the API server cannot be watched. Admitted pods stay admitted.',
    read: (gateway) => [one(gateway.apiServer().problem === undefined ? 0 : 1)],
  },
  {
    name: 'ringfence_gateway_has_leader',
    type: 'gauge',
    help: '1 while an elected gateway gathers what all nodes see. With 0 this gateway judges alone.',
    read: (gateway) => [one('leader' in gateway.cluster() ? 1 : 0)],
  },
  {
    name: 'ringfence_ring_verdict',
    type: 'gauge',
    help: "Always 1, with the ring's verdict over all nodes as a label. Only the elected gateway has it.",
    read: ofRings(({ verdict }) => one(1, { verdict: verdict.kind })),
  },
  {
    name: 'ringfence_ring_silent_nodes',
    type: 'gauge',
    help: 'Nodes with pods of the ring whose gateways do not answer the elected one, up to 20. Only the elected gateway has it.',
    read: ofRings(({ silentNodes }) => one(silentNodes.length)),
  },
  {
    name: 'ringfence_ring_stalled',
    type: 'gauge',
    help: "1 while the ring's spec is refused, or an operator has taken the ring down against it. Only the elected gateway has it.",
    read: ofRings(({ isStalled }) => one(isStalled ? 1 : 0)),
  },
];
