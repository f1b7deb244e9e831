/** What a fence reports about gossip that it cannot read. */
import t from 'tap';
import type { Situation } from '../../../src/control/adoption/readiness/situation.ts';
import { currentGossip } from '../../../src/control/fence/current-gossip.ts';
import { type UnreadProtection, unreadProtectionOf } from '../../../src/control/fence/unread-protection.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { situation } from '../adoption/readiness/evidence-rows.ts';
import { configOf } from './config-kit.ts';
import { fenceState, type StateChange } from './state-kit.ts';

const ENCRYPTED = { sealedWithoutKeys: true };
const TLS = { tlsWithoutCertificates: () => true };

function fenceIn(facts: Partial<Situation>, change: StateChange) {
  const evidence = { situation: () => situation([], { stage: 'accept', ...facts }) };
  return fenceState({ ...change, adoption: { evidence } }).fence;
}

t.test('unreadable gossip is protected by the allowlist, or by a label that the fence can require', async (t) => {
  const open = { cidrs: [] };
  const dns = configOf({ admit: { dns: ['ring.test'] } });
  const labelModes = { ...dns.labelModes, appLabel: Buffer.from('its-own') };
  const cases: readonly [string, Partial<Situation>, Partial<FenceConfig>, UnreadProtection | undefined][] = [
    ['readable gossip', {}, {}, undefined],
    ['at observe', { ...ENCRYPTED, stage: 'observe' }, {}, undefined],
    ['encrypted, with a CIDR', ENCRYPTED, {}, 'address'],
    ['encrypted, with a DNS name', ENCRYPTED, dns, 'address'],
    ['encrypted, without an allowlist', ENCRYPTED, open, 'none'],
    ['the same at enforce', { ...ENCRYPTED, stage: 'enforce' }, open, undefined],
    ["the same with the app's own label", { ...ENCRYPTED, stage: 'enforce', labelModes }, open, 'none'],
    ['the wrong keys', { hasWrongKeys: true }, {}, undefined],
    ['TLS', TLS, {}, 'address'],
    ['TLS at enforce, without an allowlist', { ...TLS, stage: 'enforce' }, open, 'none'],
    ['TLS with the wrong certificates', { ...TLS, whyTlsUnread: () => 'they have expired' }, {}, undefined],
    ['TLS that the fence rejects', TLS, { unterminatedTls: 'reject' }, undefined],
    ['encrypted, while the fence rejects only TLS', ENCRYPTED, { unterminatedTls: 'reject' }, 'address'],
  ];
  for (const [what, facts, config, expected] of cases)
    t.equal(unreadProtectionOf(fenceIn(facts, { config })), expected, what);
});

t.test('a member table is reported only while gossip keeps it up to date', async (t) => {
  const isReported = (facts: Partial<Situation>, { tableMs = 100, mismatchMs = 0, isAppUp = true } = {}) => {
    const inspection = { gossip: { tableMs: () => tableMs } as GossipView, lastKeysMismatchMs: () => mismatchMs };
    return currentGossip(fenceIn(facts, { inspection, path: { appUp: () => isAppUp } })) !== undefined;
  };
  t.equal(isReported({}), true);
  t.equal(isReported(ENCRYPTED), false);
  t.equal(isReported({}, { isAppUp: false }), false);
  t.equal(isReported({}, { mismatchMs: 101 }), false, 'the fence had the wrong keys after the last table');
  t.equal(isReported({}, { mismatchMs: 100 }), true);
  t.equal(isReported({}, { mismatchMs: 101, tableMs: 0 }), true, 'there is no table that could be outdated');
});
