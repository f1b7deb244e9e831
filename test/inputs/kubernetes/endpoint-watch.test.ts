import t from 'tap';
import { readEndpointSlice } from '../../../src/inputs/kubernetes/endpoint-watch.ts';

const metadata = { uid: 'u', namespace: 'logs', labels: { 'kubernetes.io/service-name': 'loki' } };
const endpoints = [
  { addresses: ['FD00:0::3'], conditions: { ready: false }, targetRef: { kind: 'Pod', name: 'loki-0' } },
  { addresses: ['fd00::4'], targetRef: { kind: 'Node', name: 'node1' } },
  { addresses: ['fd00::5'] },
];
const read = (change: object) =>
  readEndpointSlice({ metadata, endpoints, ports: [{ port: 80 }, { port: 7946 }], ...change }, ({ port }) => port > 80);

t.test('the pods of a slice with a gossip port, ready or not', async (t) => {
  const pods = [{ namespace: 'logs', name: 'loki-0', addresses: ['fd00::3'] }];
  t.strictSame(read({}), { uid: 'u', service: 'logs/loki', pods });
  t.strictSame(read({ ports: null, endpoints: null }), { uid: 'u', service: 'logs/loki', pods: [] }, 'an emptied one');
  t.strictSame(read({ ports: [{ port: 80 }] })?.pods, []);
  t.equal(read({ metadata: { ...metadata, labels: {} } }), undefined);
  t.equal(read({ metadata: null }), undefined);
});
