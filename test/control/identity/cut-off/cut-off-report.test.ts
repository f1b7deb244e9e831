import t from 'tap';
import type { Cause } from '../../../../src/control/identity/cut-off/cut-off-cause.ts';
import { type CurrentFacts, currentCutOff } from '../../../../src/control/identity/cut-off/cut-off-report.ts';

const ADDRESS = '10.0.0.8';
const UNFENCED: Cause = { code: 'unfenced', endsAt: 'accept' };
const APART: Cause = { code: 'stages_apart', lower: 'observe', higher: 'enforce' };
const LOST: Cause = { code: 'join_lost', hasFence: false, isVetoed: false };
const SHARED: Cause = { code: 'refused', reason: 'peer_foreign', address: ADDRESS };
const TOLD: Cause = { code: 'refused', reason: 'peer_not_admitted', address: ADDRESS, isReportedByPeer: true };

const HANDSHAKE = { ...SHARED, reason: 'tls_handshake_failed' } as Cause;

const CASES: Record<string, readonly [Cause, Partial<CurrentFacts>, expected: Cause['code'] | undefined]> = {
  'the join is still lost': [LOST, {}, 'join_lost'],
  'the member is back': [LOST, { isAlive: true }, undefined],
  'a member without a fence refutes its death': [UNFENCED, { isAlive: true, stage: 'label' }, 'unfenced'],
  'the ring has stepped back for it': [UNFENCED, { stage: 'accept' }, 'join_lost'],
  'and it is back': [UNFENCED, { stage: 'accept', isAlive: true }, undefined],
  'the stages are still apart': [APART, { isAlive: true }, 'stages_apart'],
  'our own fence has moved': [APART, { stage: 'accept', isAlive: true }, undefined],
  'another cluster still uses the address': [SHARED, { isAddressShared: true }, 'refused'],
  'it has stopped': [SHARED, {}, 'join_lost'],
  'handshakes fail': [HANDSHAKE, {}, 'refused'],
  'they failed with the previous certificates': [HANDSHAKE, { hasUntriedCertificates: true }, 'join_lost'],
  'only the other fence knows whether it still rejects': [TOLD, { isAlive: true }, 'refused'],
};

t.test('a cut-off is reported by what is known now', async (t) => {
  for (const [name, [cause, change, expected]] of Object.entries(CASES)) {
    const cutOff = { cause, address: ADDRESS, name: 'ingester-8', isApp: false, hasLastingProof: true };
    const facts: CurrentFacts = {
      stage: 'enforce',
      isAlive: false,
      hasFence: false,
      isAddressShared: false,
      hasUntriedCertificates: false,
      ...change,
    };
    t.equal(currentCutOff(cutOff, facts)?.cause.code, expected, name);
  }
});
