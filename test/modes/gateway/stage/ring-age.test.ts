import t from 'tap';
import type { RingAge } from '../../../../src/control/adoption/start/first-stage.ts';
import type { FenceConfig } from '../../../../src/inputs/config/resolve.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { rememberOutsideMembers, ringAgeOf } from '../../../../src/modes/gateway/stage/ring-age.ts';
import { mayHaveOutsideMembers } from '../../../../src/modes/leader/outside-members.ts';
import type { RingStatus } from '../../../../src/modes/leader/status/status.ts';
import { podOf, tempoPod } from '../pods.ts';

const member = (fields: Partial<Pod>, manifest = tempoPod()) => ({
  pod: { ...podOf(manifest), ...fields },
  plan: { fences: [{} as FenceConfig] },
});
const PENDING = member({ running: false });
const RUNNING = member({ running: true });
const WAITED = member({ running: true, awaitsFence: true, createdAt: '2027-01-01T00:00:00Z' });

const ageOf = (members: Parameters<typeof ringAgeOf>[0], before: RingAge | undefined, time = '00:10:00') =>
  ringAgeOf(members, before, Date.parse(`2027-01-01T${time}Z`));

t.test('a ring is new if the gateway finds it before its members run', async (t) => {
  t.equal(ageOf([PENDING], undefined), 'new');
  t.equal(ageOf([RUNNING, PENDING], 'new'), 'new');
  t.equal(ageOf([RUNNING, PENDING], undefined), 'old');
  t.equal(ageOf([PENDING], 'old'), 'old', 'a restart of all pods does not make it new');
  t.equal(ageOf([PENDING, { ...RUNNING, origin: { siblingOf: [] } }], undefined), 'new', 'a sibling came first');
});

t.test('a gateway that comes later presumes that from the init containers', async (t) => {
  t.equal(ageOf([WAITED, PENDING], undefined), 'presumably_new');
  t.equal(ageOf([WAITED, WAITED], 'presumably_new'), 'presumably_new');
  t.equal(ageOf([WAITED, RUNNING], undefined), 'old');
  t.equal(ageOf([WAITED], undefined, '00:10:01'), 'old', 'the pod has run under another name');
});

t.test('a member that runs without a fence, or in a mesh, makes its ring old', async (t) => {
  t.equal(ageOf([WAITED, { ...WAITED, plan: { fences: [] } }], 'new'), 'old');
  const meshed = member({ running: true }, tempoPod({ annotations: { 'sidecar.istio.io/status': '{}' } }));
  t.equal(ageOf([meshed], 'new'), 'old');
});

t.test('only a ring that filters by its pods alone is known to have no outside members', async (t) => {
  const may = (status: Partial<RingStatus>) =>
    mayHaveOutsideMembers({ stages: ['accept'], needsListing: true, ...status } as RingStatus);
  t.equal(may({}), false);
  t.equal(may({ stages: ['observe', 'accept'] }), true);
  t.equal(may({ needsListing: undefined }), true);
  t.equal(may({ settings: { admit: { cidrs: ['192.0.2.0/24'] } } }), true);
});

t.test('such rings are remembered after their GossipRings are deleted, up to a limit', async (t) => {
  const current = new Map([
    ['outside', true],
    ['cleared', false],
    ['closed', false],
  ]);
  t.strictSame(rememberOutsideMembers(['deleted', 'cleared', 'outside'], current), ['deleted', 'outside']);
  const many = Array.from({ length: 2_001 }, (_, i) => `ring-${i}`);
  t.strictSame(rememberOutsideMembers(many, current), [...many.slice(1), 'outside']);
});
