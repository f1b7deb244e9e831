import t from 'tap';
import { readTarget, withoutFixedStage } from '../../../src/modes/sidecar/target.ts';
import { member } from './pods.ts';

const TEMPO = { 'app.kubernetes.io/name': 'tempo', 'app.kubernetes.io/instance': 'tempo' };
const NO_PORTS = { containers: [{ name: 'app' }] };

t.test('the table of known apps applies only to a pod that does not describe its own ring', async (t) => {
  const isKnown = (...parts: Parameters<typeof member>) => readTarget(member(...parts), {}).app !== undefined;
  t.equal(isKnown({}, NO_PORTS, TEMPO), true);
  t.equal(isKnown({ inject: 'enabled' }, NO_PORTS, TEMPO), false);
  t.equal(isKnown({}, NO_PORTS, { ...TEMPO, 'app.kubernetes.io/part-of': 'memberlist' }), false);
  t.equal(isKnown({}, {}, TEMPO), false, 'it declares a gossip port');
});

t.test("a known app ignores its namespace's ring settings, unless every pod counts as a member", async (t) => {
  const namespaceAnnotations = { wire: 'own' };
  const wires = (['listing', 'all'] as const).map(
    (members) => readTarget(member({}, NO_PORTS, TEMPO), { namespaceAnnotations, members }).values.wire,
  );
  t.strictSame(wires, [undefined, 'own']);
});

t.test('a ring that was found automatically never starts above observe', async (t) => {
  const stages = [undefined, 'observe', 'accept', 'label', 'enforce', 'auto'] as const;
  t.strictSame(
    stages.map((stage) => withoutFixedStage({ stage } as never)),
    [{}, { stage: 'observe' }, {}, {}, { stage: 'auto' }, { stage: 'auto' }],
  );
});

t.test("only Ringfence's own annotations are checked for missing quotes", async (t) => {
  t.strictSame([...readTarget(member({ 'prometheus.io/port': 9090, shield: true }), {}).errors.keys()], ['shield']);
});
