import t from 'tap';
import { PROOF_BYTES, proofFor } from '../../../src/core/protocol/member-proof.ts';

const RECEIVER = { ring: 'tempo.prod', podUid: '0b6f2c1e' };

t.test('a proof never changes, because the rules of one release check the proofs of the next', async (t) => {
  t.equal(proofFor('member', RECEIVER).toString('hex'), '84caec29ce3f4efc13802e8ee186452d');
  t.equal(proofFor('release', RECEIVER).length, PROOF_BYTES);
});

t.test('each kind, ring and pod has its own proof', async (t) => {
  const proofs = [
    proofFor('member', RECEIVER),
    proofFor('release', RECEIVER),
    proofFor('member', { ...RECEIVER, ring: 'tempo.dev' }),
    proofFor('member', { ...RECEIVER, podUid: '7d41a9c3' }),
  ];
  t.equal(new Set(proofs.map((proof) => proof.toString('hex'))).size, proofs.length);
});
