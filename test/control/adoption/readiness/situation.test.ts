import t from 'tap';
import { knowsMembers } from '../../../../src/control/adoption/readiness/situation.ts';
import { situation } from './evidence-rows.ts';

t.test('a fence knows the members by a recent table, until its app takes another label', async (t) => {
  const label = Buffer.from('blue');
  t.equal(knowsMembers(situation([])), true);
  t.equal(knowsMembers(situation([], { tableMs: 0 })), false);
  t.equal(knowsMembers(situation([], { appLabel: { labelState: 'own', label } })), true);
  t.equal(knowsMembers(situation([], { appLabel: { labelState: 'foreign', label } })), false);
});
