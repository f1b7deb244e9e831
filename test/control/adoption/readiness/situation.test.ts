import t from 'tap';
import { knowsMembers, type Situation, whyUnreadable } from '../../../../src/control/adoption/readiness/situation.ts';
import { matches } from '../../../matches.ts';
import { situation } from './evidence-rows.ts';

t.test('a fence knows the members by a recent table, until its app takes another label', async (t) => {
  const label = Buffer.from('blue');
  t.equal(knowsMembers(situation([])), true);
  t.equal(knowsMembers(situation([], { tableMs: 0 })), false);
  t.equal(knowsMembers(situation([], { appLabel: { labelState: 'own', label } })), true);
  t.equal(knowsMembers(situation([], { appLabel: { labelState: 'foreign', label } })), false);
});

t.test('a fence that cannot read the member table names the setting that it needs', async (t) => {
  const why = (change: Partial<Situation>) => whyUnreadable(situation([], change));
  t.equal(why({}), undefined);
  t.equal(why({ hasWrongKeys: false, tlsWithoutCertificates: () => false }), undefined);
  matches(t, why({ hasWrongKeys: true }), /^no key in encryption\.keyFiles decrypts the gossip/);
  matches(t, why({ sealedWithoutKeys: true }), /^gossip is encrypted.* set encryption\.keyFiles/);
  matches(t, why({ sealedWithoutKeys: true, tlsWithoutCertificates: () => true }), /^gossip uses TLS.* tls\.certFile/);
});
