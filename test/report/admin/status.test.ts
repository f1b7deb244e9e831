import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { dnsText, type PeerText } from '../../../src/control/telemetry/peer-text.ts';
import type { SealedPeer } from '../../../src/core/gossip/seals.ts';
import type { SourceStatus } from '../../../src/inputs/discovery/resolver.ts';
import { encryptionStatus } from '../../../src/report/admin/encryption.ts';
import { showSealed } from '../../../src/report/admin/peers.ts';
import { statusOf } from '../../../src/report/admin/status.ts';
import { admissionFindings } from '../../../src/report/findings/of-admission.ts';
import { fencesFindings } from '../../../src/report/findings/of-fence.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { configOf } from '../../control/fence/config-kit.ts';
import { matches } from '../../matches.ts';
import { adminFence, processOf, REJECTION } from './helpers.ts';

const NAME: SourceStatus = { kind: 'dns', name: 'ring.test', lastSuccessMs: 1_000, problem: undefined, addresses: 2 };

const dnsNotes = (...given: Parameters<typeof admissionFindings>) =>
  admissionFindings(...given).map(({ text }) => text);
const textsOf =
  (...codes: string[]) =>
  (fence: FenceState) =>
    fencesFindings([fence], undefined, { notReady: () => [] }).flatMap(({ code, text }) =>
      codes.includes(code) ? text : [],
    );
const fixedLabelNote = textsOf('label_fixed');
const encryptionNotes = textsOf('keys_wrong', 'keys_unreadable', 'peers_undecryptable', 'peer_keys_unknown');

const withName = (change: Partial<SourceStatus>) =>
  adminFence({ adoption: { admission: { sources: () => [{ ...NAME, ...change }] } } });
const notes = (change: Partial<SourceStatus>) => dnsNotes(withName(change), dnsText);

t.test('who is kept out by DNS alone, until it is admitted', async (t) => {
  const notesAt = (nowMs: number, admitted: readonly string[], peerText: PeerText = dnsText) => {
    const evidence = () => admitted.map((address) => row({ address, admitted: true }));
    const rows = ['10.0.0.7', '10.0.0.7', 'fd00::1', '10.0.0.8', '10.0.0.9'].map((address, port) => ({
      ...REJECTION,
      ...{ peer: { address, port }, lastMs: 1_000, unlisted: address !== '10.0.0.9' },
    }));
    return dnsNotes(
      adminFence({
        context: { now: () => nowMs },
        rejections: { rejections: () => rows },
        adoption: { evidence: { evidence } },
      }),
      peerText,
    );
  };
  t.strictSame(notesAt(61_000, []), [
    'NOT ON THE ALLOWLIST: 10.0.0.7, fd00::1, 10.0.0.8: not in DNS yet. DNS results can be up to a minute old.',
  ]);
  matches(t, notesAt(1_000, ['10.0.0.7', 'fd00::1']), [/^NOT ON THE ALLOWLIST: 10\.0\.0\.8: not in DNS/]);
  t.strictSame(notesAt(1_000, ['10.0.0.7', 'fd00::1', '10.0.0.8']), []);
  t.strictSame(notesAt(61_001, []), []);
  const byPod: PeerText = ({ peer }) =>
    peer.address === '10.0.0.7' ? '10.0.0.7 is default/a of the ring b' : undefined;
  t.strictSame(notesAt(61_000, ['10.0.0.8'], byPod), [
    'NOT ON THE ALLOWLIST: 10.0.0.7 is default/a of the ring b; fd00::1.',
  ]);
});

t.test('a name that admits somebody is not worth a note', async (t) => {
  t.strictSame(notes({}), []);
  t.strictSame(notes({ addresses: 0, problem: 'no such name (NXDOMAIN)' }), [
    'DNS name ring.test has no addresses (no such name (NXDOMAIN)). Its previous addresses leave the allowlist after admit.grace.',
  ]);
});

t.test('a name that never answered, and one that fails', async (t) => {
  const never = { lastSuccessMs: 0, addresses: 0 };
  t.strictSame(notes(never), ['DNS name ring.test has not resolved yet, so it adds no addresses to the allowlist.']);
  t.strictSame(notes({ ...never, problem: 'SERV"FAIL\n' }), [
    'DNS name ring.test has not resolved yet (SERV\\x22FAIL\\x0a), so it adds no addresses to the allowlist.',
  ]);
  t.strictSame(notes({ problem: 'SERVFAIL' }), [
    'DNS name ring.test cannot be resolved (SERVFAIL). The allowlist keeps the 2 addresses last seen at 1970-01-01T00:00:01.000Z.',
  ]);
});

t.test('the status says whom the app sends to although they left', async (t) => {
  const row = (i: number) => ({ name: 'a\n', address: `10.0.0.${i}`, leftMs: 1_000, lastMs: 4_000 });
  const of = async (count: number) => {
    const leftListing = () => Array.from({ length: count }, (_, i) => row(i + 1));
    const { notes: said } = (
      await statusOf(processOf(adminFence({ adoption: { evidence: { staleDestinations: leftListing } } })))
    ).fences[0] ?? {
      notes: [],
    };
    return said.filter((note) => note.includes('STALE'));
  };
  t.strictSame(await of(0), []);
  t.strictSame(await of(1), [
    'STALE DESTINATION: the app still sends to a\\x0a 10.0.0.1, which was removed from DNS 4 s ago. The address may have been reassigned.',
  ]);
  matches(t, await of(7), { length: 5, 4: /The same applies to 2 more addresses\.$/ });
  const fence = adminFence({
    config: { sources: [{ kind: 'pods', name: 'blue' }] },
    adoption: {
      evidence: { staleDestinations: () => [row(1)] },
      admission: { sources: () => [{ ...NAME, kind: 'pods', name: 'blue', addresses: 0 }] },
    },
  });
  const [{ notes: said } = { notes: [] }] = (await statusOf(processOf(fence))).fences;
  matches(
    t,
    said.join('\n'),
    /^STALE DESTINATION: the app still sends to a\\x0a 10\.0\.0\.1, which was last listed as a pod of the ring 4 s ago\./m,
  );
  matches(t, said.join('\n'), /^No pods of blue were found, so none/m);
});

t.test('the status has the notes on DNS', async (t) => {
  const status = await statusOf(processOf(withName({ addresses: 0 })));
  const note = 'DNS name ring.test has no addresses. Its previous addresses leave the allowlist after admit.grace.';
  t.ok(status.fences[0]?.notes.includes(note));
});

const peer = (change: Partial<SealedPeer>): SealedPeer => ({
  ...{ address: '10.0.0.5', frames: 'labelled', byApp: 'unknown', byPeer: 'unknown', state: 'unknown', lastMs: 1 },
  ...change,
});
const APART = peer({ byApp: 'refused', state: 'apart' });
const sealing = (sealed: readonly SealedPeer[], keys = 0, reseal = false, problem?: string) => {
  const inspection = {
    seals: { peers: () => sealed, evictions: () => 0 },
    keys: { count: () => keys, problem: () => problem },
  };
  return adminFence({ config: { encryption: { keyFiles: [], reseal } }, inspection });
};
const statusWith = (...given: Parameters<typeof sealing>) => encryptionStatus(sealing(...given));

t.test('counts, and the peers that are apart in words', async (t) => {
  const others = [peer({ state: 'together' }), peer({ state: 'together' }), peer({})];
  const status = statusWith([APART, ...others]);
  matches(t, status, { keys: 0, reseal: false, problem: null, peers: { together: 2, apart: 1, unknown: 1 } });
  matches(t, status.apart, [
    /^encrypted gossip: the app could not decrypt gossip from 10\.0\.0\.5; .* This fence needs the keys/,
  ]);
  t.equal(statusWith(Array.from({ length: 50 }, () => APART)).apart.length, 20, 'bounded');
  matches(t, statusWith([], 2, true, 'k: no such file'), {
    keys: 2,
    reseal: true,
    problem: 'k: no such file',
  });
});

t.test('notes: nothing while all is well, what is known as known, and the rest as unknown', async (t) => {
  t.strictSame(encryptionNotes(sealing([])), []);
  t.strictSame(encryptionNotes(sealing([peer({ state: 'together' })])), []);
  matches(t, encryptionNotes(sealing([APART])), [
    /^1 peer cannot exchange encrypted gossip with the app\. Either the peer has a different key, or .* This fence needs the keys/,
  ]);
  matches(t, encryptionNotes(sealing([APART, APART], 1)), [
    /^2 peers cannot exchange .* \(encryption\.reseal is off\)\.$/,
  ]);
  matches(t, encryptionNotes(sealing([APART], 1, true)), [/differs from the key of this fence and its app\.$/]);
  matches(t, encryptionNotes(sealing([peer({})])), [/not known yet whether the app and 1 peer can decrypt/]);
  t.strictSame(encryptionNotes(sealing([peer({})], 1)), [], 'the keys tell');
  matches(t, encryptionNotes(sealing([], 1, false, 'k: no such file')), [
    /previous keys stay in use: k: no such file\.$/,
  ]);
});

t.test('the row of an address', async (t) => {
  const sealed = peer({ frames: undefined, byPeer: 'opened', state: 'together' });
  t.strictSame(showSealed(sealed), { state: 'together', byApp: 'unknown', byPeer: 'opened', frames: null });
  t.equal(showSealed(undefined), null);
});

t.test("a fence that cannot follow a change of its app's label says why", async (t) => {
  const fenceWith = (settings: object, sealedWithoutKeys = false) =>
    adminFence({
      config: configOf(settings),
      adoption: { evidence: { situation: () => ({ ...situation([]), sealedWithoutKeys }) } },
    });
  const why = (...args: Parameters<typeof fenceWith>) =>
    /because (.*?)\. At accept or higher/.exec(fixedLabelNote(fenceWith(...args)).join())?.[1];
  t.equal(why({}), undefined);
  t.equal(why({ wire: 'none' }), undefined);
  t.equal(why({}, true), undefined, 'without keys, the fence trusts the label that the app sends');
  t.equal(why({ app: { sends: 'none' } }), 'app.sends is set explicitly');
  t.equal(why({ app: { takes: 'none' } }), 'app.takes is set explicitly');
  t.equal(why({ limits: { inspectBytesPerSecond: 0 } }), 'inspection is off');
  const listen = { transparent: undefined, listen: '127.0.0.1:7946', app: { address: '127.0.0.1:7947' } };
  t.equal(why(listen), "it does not see the app's outbound connections");
  const [note = ''] = fixedLabelNote(fenceWith(listen));
  t.ok((await statusOf(processOf(fenceWith(listen)))).fences[0]?.notes.includes(note));
});
