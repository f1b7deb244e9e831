import t from 'tap';
import { createPeerTable, peerTableBytes } from '../../src/core/gossip/peers.ts';
import { createLabelProofs } from '../../src/proxy/label-proofs.ts';
import { bytesOf } from '../control/fence/mock-network.ts';

const [PEER, SENT_MS, WINDOW_MS] = ['10.0.0.2', 1_000_000, 60_000];

t.test('the cluster label proves membership for a while, unless another ring may use it at that address', async (t) => {
  const options = { peers: 8, windowMs: WINDOW_MS, foreignMs: WINDOW_MS };
  const peers = createPeerTable(new ArrayBuffer(peerTableBytes(options.peers)), options);
  let isShared = false;
  const proofs = createLabelProofs(peers, () => isShared);
  const proofAt = (nowMs: number, address = PEER) => [
    proofs.ownLabelMs(address),
    proofs.sentOwnLabelRecently(address, nowMs),
  ];
  t.strictSame(proofAt(SENT_MS), [0, false]);
  peers.learn(bytesOf(PEER), 'own', SENT_MS);
  t.strictSame(proofAt(SENT_MS + 1_000), [SENT_MS, true]);
  t.strictSame(proofAt(SENT_MS + 1_000, 'a-host-name'), [0, false]);
  isShared = true;
  t.strictSame(proofAt(SENT_MS + 1_000), [0, false]);
  isShared = false;
  t.strictSame(proofAt(SENT_MS + 2 * WINDOW_MS), [SENT_MS, false]);
});
