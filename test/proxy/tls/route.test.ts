/** Which TLS connections a fence terminates. rotation.test.ts checks the outcome with real certificates. */
import t from 'tap';
import { type PolicySettings, VIEW } from '../../../src/core/policy/decide.ts';
import type { Credentials } from '../../../src/proxy/tls/credentials.ts';
import { type DialResult, PeerHandshakes, REDIAL_AFTER_MS } from '../../../src/proxy/tls/peer-handshakes.ts';
import {
  addsOuterLabel,
  needsOuterLabel,
  type RouteFacts,
  routeOf,
  type TlsRoute,
  type TlsTermination,
} from '../../../src/proxy/tls/route.ts';

const PEER = '10.0.0.2';
const MINUTE_MS = 60_000;
const CREDENTIALS = { trustsIssuer: (issuer: string) => issuer === 'our-ca' } as unknown as Credentials;
const POLICY = {
  stage: 'accept',
  sends: 'none',
  takes: 'none',
  wire: 'none',
  unterminatedTls: 'pass',
} as PolicySettings;

/** The last dial of the peer was at time 0. */
interface Scene extends Partial<Pick<RouteFacts, 'view' | 'clientAuth' | 'nowMs'>> {
  readonly policy?: Partial<PolicySettings>;
  readonly dial?: DialResult;
  readonly fenceIssuer?: string;
  readonly canTerminate?: boolean;
  readonly dialsPeers?: boolean;
}

function table(name: string, direction: RouteFacts['direction'], cases: readonly [string, Scene, TlsRoute][]): void {
  t.test(name, async (t) => {
    for (const [what, scene, expected] of cases) {
      const { dial, fenceIssuer, canTerminate = true, dialsPeers = true } = scene;
      const { view = VIEW.admitted, clientAuth = true, nowMs = 0 } = scene;
      const peers = new PeerHandshakes(() => CREDENTIALS);
      if (dial !== undefined) peers.noteDial(PEER, dial, 0);
      const mirror = { canTerminate: () => canTerminate, inUse: () => CREDENTIALS };
      const policy = { ...POLICY, ...scene.policy };
      const hello = { kind: 'hello', serverName: '', fenceIssuer } as const;
      const isObserving = policy.stage === 'observe';
      const facts = { direction, address: PEER, view, hello, policy, isObserving, clientAuth, nowMs };
      t.equal(routeOf({ mirror, peers, dialsPeers } as unknown as TlsTermination, facts), expected, what);
    }
  });
}

const OBSERVE = { policy: { stage: 'observe' } } as const;

table('a fence whose certificates do not match its app leaves TLS to the apps', 'inbound', [
  ['an app', { canTerminate: false }, 'unread'],
  ['another fence must dial again', { canTerminate: false, fenceIssuer: 'our-ca' }, 'decline'],
  ['unread TLS is forbidden', { canTerminate: false, policy: { unterminatedTls: 'reject' } }, 'terminate'],
  ['but not at observe', { canTerminate: false, policy: { stage: 'observe', unterminatedTls: 'reject' } }, 'unread'],
]);

table('a fence terminates the TLS of a client unless it would fail to verify that client', 'inbound', [
  ['an unknown app', {}, 'terminate'],
  ['an app with an untrusted certificate', { dial: 'untrusted' }, 'unread'],
  ['the same, five minutes later', { dial: 'untrusted', nowMs: 5 * MINUTE_MS }, 'terminate'],
  ['the same, without client certificates', { dial: 'untrusted', clientAuth: false }, 'terminate'],
  ['the same at enforce', { dial: 'untrusted', policy: { stage: 'enforce' } }, 'terminate'],
  ['an app that refused a handshake', { dial: 'refused' }, 'terminate'],
  ['a fence with a known CA', { fenceIssuer: 'our-ca', dial: 'untrusted' }, 'terminate'],
  ['a fence with another CA', { fenceIssuer: 'other-ca' }, 'decline'],
  ['the same, without client certificates', { fenceIssuer: 'other-ca', clientAuth: false }, 'terminate'],
  ['a fence that names no CA', { fenceIssuer: '' }, 'terminate'],
  ['the same, with an untrusted certificate', { fenceIssuer: '', dial: 'untrusted' }, 'decline'],
  ['an unknown app at observe', OBSERVE, 'unread'],
  ['a verified app at observe', { ...OBSERVE, dial: 'verified' }, 'dial-first'],
  ['an unknown app at observe, in listen mode', { ...OBSERVE, dialsPeers: false }, 'dial-first'],
]);

table("a fence tries a destination's handshake before it terminates the app's TLS", 'outbound', [
  ['an unknown peer', {}, 'dial-first'],
  ['a verified peer', { dial: 'verified' }, 'terminate'],
  ['a verified peer at observe', { ...OBSERVE, dial: 'verified' }, 'dial-first'],
  ['just after a failure', { dial: 'refused', nowMs: REDIAL_AFTER_MS - 1 }, 'unread'],
  ['some seconds after a failure', { dial: 'refused', nowMs: REDIAL_AFTER_MS, view: 0 }, 'dial-first'],
  ['an address that is not allowed', { view: 0 }, 'terminate'],
  ['a foreign member', { view: VIEW.admitted | VIEW.foreign }, 'terminate'],
  ['an address with a new owner', { view: VIEW.admitted | VIEW.newOwner }, 'terminate'],
]);

t.test("unread TLS gets the cluster label before it, unless the app's own label serves", async (t) => {
  const LABELLING = { sends: 'own', takes: 'own' } as const;
  const cases: readonly [Partial<PolicySettings>, adds: boolean, needs: boolean][] = [
    [{ stage: 'observe', wire: 'own' }, false, false],
    [{ stage: 'accept' }, false, false],
    [{ stage: 'accept', wire: 'own' }, true, false],
    [{ stage: 'label' }, true, false],
    [{ stage: 'enforce' }, true, true],
    [{ stage: 'enforce', ...LABELLING }, false, false],
    [{ stage: 'enforce', ...LABELLING, takesAny: true }, true, true],
    [{ stage: 'enforce', ...LABELLING, appLabel: Buffer.from('old') }, true, true],
  ];
  for (const [change, ...expected] of cases) {
    const policy = { ...POLICY, ...change };
    t.strictSame([addsOuterLabel(policy, false), needsOuterLabel(policy)], expected, JSON.stringify(change));
    t.equal(addsOuterLabel(policy, true), policy.stage !== 'observe', 'for a peer that sends such a label');
  }
});

t.test('what a fence has learned about a peer ends when the certificates change', async (t) => {
  let credentials = CREDENTIALS;
  const peers = new PeerHandshakes(() => credentials);
  peers.noteUnknownClient(PEER, 0);
  peers.noteLabelledTls(PEER, 0);
  const known = () => [peers.isUntrusted(PEER, 1), peers.sendsLabelledTls(PEER, 1)];
  t.strictSame(known(), [true, true]);
  credentials = {} as Credentials;
  t.strictSame(known(), [false, false]);
});
