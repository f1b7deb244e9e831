import t from 'tap';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import {
  type Allowance,
  hasEnded,
  isCredible,
  type PodRecord,
  readPodRef,
} from '../../../src/core/policy/allowances.ts';

const ADDRESS = '10.0.0.3';
const GRANTED_MS = 100_000;
const BEFORE = { placedMs: GRANTED_MS - 1 };
const AFTER = { placedMs: GRANTED_MS + 1 };

const pod = (fields: Partial<PodRecord>): PodRecord => ({
  ...{ uid: 'holder', rings: ['blue'], addresses: [ADDRESS], hostNetwork: false, state: 'watched', ...AFTER },
  ...fields,
});
const otherPod = (fields: Partial<PodRecord>) => pod({ uid: 'other', rings: ['green'], ...fields });

function ends(records: readonly PodRecord[] | undefined, fields: Partial<Allowance> = {}, facts = {}): boolean {
  const times = { asOfMs: GRANTED_MS, sinceMs: GRANTED_MS, untilMs: 10 * GRANTED_MS };
  const pods = records && {
    get: (uid: string) => records.find((one) => one.uid === uid),
    at: (address: string) => records.filter((one) => one.addresses.includes(address)),
  };
  return hasEnded(
    { address: ADDRESS, holder: { uid: 'holder' }, basis: 'probe', ...times, ...fields },
    {
      nowMs: GRANTED_MS + 2,
      ring: 'blue',
      pods,
      arePodsCurrent: true,
      answeredMs: 1,
      isListedPod: () => false,
      ...facts,
    },
  );
}

t.test('the API server ends an allowance only with positive evidence', async (t) => {
  t.equal(ends([pod({ state: 'gone', ...BEFORE })]), true, 'deleted or finished');
  t.equal(ends([pod({ addresses: ['10.0.0.4'] })]), true, 'moved');
  t.equal(ends([otherPod({})]), true, 'taken over');
  t.equal(ends([otherPod({})], { holder: undefined }), true, 'taken over from an unknown holder');
  t.equal(ends(undefined), false, 'a sidecar');
  t.equal(ends([]), false, 'not seen yet');
  t.equal(ends([pod({ addresses: [] })]), false, 'no address yet');
  t.equal(ends([pod({ state: 'unwatched' })]), false, 'relabelled');
  t.equal(ends([pod({ state: 'missing' })]), false, 'no response');
  t.equal(ends([pod({ rings: ['green'] })]), false, 'the holder itself is in two rings, or has two names for one');
  t.equal(ends([otherPod({ hostNetwork: true })]), false, 'a shared address');
  t.equal(ends([otherPod({ rings: [] })]), false, 'a pod of an unknown ring');
  t.equal(ends([otherPod({ rings: ['blue'] })]), false, 'a pod of ours that is about to be listed');
});

t.test('after a reboot, a probe overrides the addresses that the API server still shows', async (t) => {
  for (const stale of [pod({ addresses: ['10.0.0.4'], ...BEFORE }), otherPod(BEFORE)]) {
    t.equal(ends([stale]), false);
    t.equal(ends([stale], { asOfMs: 0 }), true, 'evidence of unknown age does not');
    t.equal(ends([stale], { asOfMs: 0 }, { arePodsCurrent: false }), false, 'unless the pods come from a cache');
  }
});

t.test('an allowance expires, or gives way to the sources', async (t) => {
  const later = { nowMs: GRANTED_MS + DNS_AGE_MS };
  t.equal(ends([], { untilMs: GRANTED_MS + 2 }), true);
  t.equal(ends([], {}, { isListedPod: () => true }), true);
  t.equal(ends([], {}, later), true);
  t.equal(ends([], {}, { nowMs: later.nowMs - 1 }), false);
  t.equal(ends([], {}, { ...later, answeredMs: GRANTED_MS + 1 }), false, 'the first response may be a cached one');
  t.equal(ends([], {}, { ...later, answeredMs: undefined }), false);
  t.equal(ends([], { basis: 'grace' }, later), false, 'admit.grace may be longer');
  t.equal(ends([], { basis: 'unnamed' }), true);
  t.equal(ends([], { basis: 'unnamed' }, { answeredMs: undefined }), false);
});

t.test('a pod that has left the watch gets a new allowance only if it is known to exist', async (t) => {
  const claim = { address: ADDRESS, holder: { uid: 'holder' }, asOfMs: GRANTED_MS };
  const facts = { nowMs: GRANTED_MS, ring: 'blue', arePodsCurrent: false, answeredMs: 1, isListedPod: () => false };
  const credible = (['watched', 'missing', 'unwatched', 'gone'] as const).filter((state) =>
    isCredible(claim, { ...facts, pods: { get: () => pod({ state }), at: () => [] } }),
  );
  t.strictSame(credible, ['watched', 'unwatched']);
});

t.test('a pod reference keeps only valid Kubernetes names', async (t) => {
  const ref = { uid: '0b5c-11', namespace: 'traces', name: 'tempo-0.a' };
  t.strictSame(readPodRef({ ...ref, other: 1 }), ref);
  for (const bad of [{ name: 'a,spec.nodeName=b' }, { namespace: '..' }, { name: 'a'.repeat(254) }, { name: 1 }])
    t.strictSame(readPodRef({ ...ref, ...bad }), { uid: ref.uid });
  for (const bad of [undefined, null, 'text', { ...ref, uid: '' }]) t.equal(readPodRef(bad), undefined);
});
