import t from 'tap';
import { type FenceClaimOptions, findFenceClaim } from '../../../src/control/identity/fence-claims.ts';

const ADDRESS = '10.0.0.3';
const NOW_MS = 5_000;
const CONFIG = { cluster: 'blue', label: Buffer.from('blue'), installation: 'ours' };
const HOLDER = { uid: 'uid-a', namespace: 'default', name: 'a' };
const POD = { podUid: 'uid-a', podNamespace: 'default', podName: 'a' };

const answer = (fields: object) => ({
  outcome: 'fences',
  fences: [{ cluster: 'blue', label: '00', member: null, stage: 'enforce', starting: false, ...fields }],
});

const claimWith = (options: object) =>
  findFenceClaim(ADDRESS, {
    config: () => CONFIG,
    lacksListing: () => true,
    roster: () => undefined,
    query: async () => undefined,
    accepts: async () => true,
    isOwnPod: () => false,
    onPodFound() {},
    now: () => NOW_MS,
    ...options,
  } as unknown as FenceClaimOptions);

t.test('the roster names the holder, and a refuted entry leads to a query', async (t) => {
  const roster = () => answer(POD);
  const query = async () => answer({ ...POD, installation: 'ours', podUid: 'uid-b' });
  t.strictSame(await claimWith({ roster, query }), { address: ADDRESS, holder: HOLDER, asOfMs: 0 });
  t.strictSame(await claimWith({ roster, query, accepts: async () => false }), {
    address: ADDRESS,
    holder: { ...HOLDER, uid: 'uid-b' },
    asOfMs: NOW_MS,
  });
});

t.test('a roster entry that names no pod proves nothing', async (t) => {
  t.equal(await claimWith({ roster: () => answer({}) }), undefined);
});

t.test('a pod of another installation is never looked up by name', async (t) => {
  const holderOf = async (installation: string | undefined, config: object, isUnlisted = false) => {
    const query = async () => answer({ ...POD, installation });
    return (await claimWith({ query, config: () => config, lacksListing: () => isUnlisted }))?.holder;
  };
  t.strictSame(await holderOf('ours', CONFIG), HOLDER);
  t.strictSame(await holderOf('theirs', CONFIG), { uid: 'uid-a' });
  t.strictSame(await holderOf(undefined, { ...CONFIG, installation: undefined }), { uid: 'uid-a' });
  t.equal(await holderOf('theirs', CONFIG, true), undefined, 'it is not allowed if the ring needs a listing');
});

t.test(
  'a gateway that does not know its installation is believed about a pod that is listed in the ring',
  async (t) => {
    const found: string[][] = [];
    const options = {
      query: async () => answer(POD),
      onPodFound: (uid: string, address: string) => found.push([uid, address]),
    };
    t.equal(await claimWith({ ...options, isOwnPod: (uid: string) => uid === 'uid-b' }), undefined);
    t.strictSame(found, []);
    const claim = await claimWith({ ...options, isOwnPod: (uid: string) => uid === 'uid-a' });
    t.strictSame(claim, { address: ADDRESS, holder: { uid: 'uid-a' }, asOfMs: NOW_MS });
    t.strictSame(found, [['uid-a', ADDRESS]]);
  },
);
