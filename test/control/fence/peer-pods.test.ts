import t from 'tap';
import type { PeerPod } from '../../../src/proxy/contract.ts';
import { mockCluster, refOf } from '../../inputs/discovery/mock-cluster.ts';
import { APP_ADDRESS, GOSSIP_PORT } from './mock-network.ts';
import { MockPod } from './mock-pod.ts';

t.test("a gateway's fence sends proofs of membership only to the ring's other pods, and follows changes", async (t) => {
  const pod = new MockPod(t);
  const cluster = mockCluster(pod.clock);
  cluster.put('app', [APP_ADDRESS]);
  cluster.put('member', ['10.0.0.2']);
  cluster.put('of-another-ring', ['10.0.0.3'], { ring: 'red' });
  cluster.put('on-the-host', ['10.0.0.4'], { hostNetwork: true });
  for (const address of ['10.0.0.2', '10.0.0.3', '10.0.0.4']) pod.listed.add(address);
  const published: (readonly PeerPod[])[] = [];
  pod.preparePath = (path) => Object.assign(path, { setPeerPods: (pods: readonly PeerPod[]) => published.push(pods) });
  const { peerPods } = await pod.startFence(pod.config(), { podRecords: cluster.records, podUid: refOf('app').uid });
  peerPods.publishChanges();
  peerPods.publishChanges();
  const member = { ring: 'blue', podUid: refOf('member').uid, address: '10.0.0.2', port: GOSSIP_PORT };
  t.strictSame(published, [[member]]);
  cluster.delete('member');
  peerPods.publishChanges();
  t.strictSame(published, [[member], []]);
});
