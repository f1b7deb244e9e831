import t from 'tap';
import { NO_IDENTITY_RULES } from '../../../src/policy/admission.ts';
import { createAdmittedFilter, NO_OTHER_PODS } from '../../../src/ring/merge/other-pods.ts';
import { createQuarantine } from '../../../src/ring/merge/quarantine.ts';
import { createRing } from '../../../src/ring/ring.ts';

const PODS = new Map([
  ['loki-0', ['10.0.0.1', '10.0.0.2']],
  ['loki-1', ['10.0.0.3']],
]);

t.test('an address that the admission rules name is left out', async (t) => {
  const filter = createAdmittedFilter();
  const rules = (revision: number, ...named: string[]) => ({ revision, admits: (one: string) => named.includes(one) });
  t.equal(filter(undefined, rules(1)), NO_OTHER_PODS);
  const first = filter(PODS, rules(1, '10.0.0.2', '10.0.0.3'));
  t.strictSame([...first], [['loki-0', ['10.0.0.1']]]);
  t.equal(filter(PODS, rules(1)), first, 'the same rules are not asked again');
  t.equal(filter(PODS, rules(2, '10.0.0.2', '10.0.0.3')), first, 'the same result is the same object');
});

t.test('without quarantine: true, both name and address must be those of a pod of another ring', async (t) => {
  let scope = { byGossip: false, pods: PODS };
  const identity = { ...NO_IDENTITY_RULES, names: ['tempo-*'] };
  const ring = createRing({ startedMs: 0, identity, graceMs: 0, proven: () => false, quarantineScope: () => scope });
  const strips = (name: string, last: number) =>
    createQuarantine(ring.quarantineRules(1)).foreignAlive(name, Uint8Array.of(10, 0, 0, last), 7946);
  t.strictSame([strips('loki-0', 2), strips('loki-1-0a1b2c3d', 3)], [true, true]);
  t.strictSame([strips('loki-0', 3), strips('tempo-0', 1), strips('mimir-0', 9)], [false, false, false]);
  const { instances } = createQuarantine(ring.quarantineRules(1));
  t.strictSame([instances.has('loki-1', '10.0.0.3:9095'), instances.has('loki-1', '10.0.0.1:9095')], [true, false]);
  scope = { byGossip: true, pods: PODS };
  t.strictSame([strips('loki-0', 2), strips('mimir-0', 9)], [true, true], 'quarantine: true goes further');
});
