/** What gateways report, for the tests of the leader. */
import type { ReportedFence, ReportedRing } from '../../../src/modes/leader/messages.ts';
import { digestOf } from '../../../src/modes/leader/status/status.ts';

export const ISOLATED = { kind: 'own', head: 'tempo is isolated', text: '', short: 'Isolated' };

export function reportedFence(address: string, change: Partial<ReportedFence> = {}): ReportedFence {
  return {
    ...{
      name: `traces/${address}`,
      addresses: [address],
      label: Buffer.from('tempo').toString('hex'),
      member: `member-${address}`,
      stage: 'observe',
    },
    ...{ starting: false, auto: false, isHeld: false, floor: 'observe', isSafe: true, settleMs: 0 },
    ...change,
  };
}

export function reportedRing(fences: ReportedFence[], change: Partial<ReportedRing> = {}): ReportedRing {
  const next = { to: 'accept' as const, isUnsafe: false, against: [], objections: [], againstTotal: 0 };
  return {
    ring: 'tempo',
    fences,
    settings: digestOf({}),
    verdict: ISOLATED,
    knocks: { ...ISOLATED, kind: 'none' },
    foreigners: [],
    foreignAddresses: [],
    hasQuarantine: false,
    outsiders: [],
    otherStages: [],
    next,
    ...change,
  };
}
