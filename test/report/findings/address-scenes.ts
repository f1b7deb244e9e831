import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { Symptoms } from '../../../src/control/health/symptoms.ts';
import type { MissingMember } from '../../../src/control/identity/missing-members.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { dnsRow } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { addressBytes, alive, appFrame, frame, ping, recordPair, suspect } from '../../core/gossip/frames.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { UNFENCED } from './scenes.ts';

/** What is true of another member. The allowlist is 10.0.0.0/16. */
export const KINDS = [
  'healthy',
  'host_port',
  'nat_without_fence',
  'advertises_loopback',
  'registers_loopback',
  'registers_docker0',
  'registers_second_interface',
  'masqueraded',
  'apart',
  'apart_with_namesake',
  'impostor',
  'unreachable',
  'flapping',
  'foreign',
] as const;
export type Kind = (typeof KINDS)[number];

/** What is true of the fence's own app, prod-0. */
export const APPS = ['plain', 'unlisted_address', 'claimed_by_other_ring', 'cut_off'] as const;
const APP_ADDRESSES = {
  plain: '10.0.0.0',
  unlisted_address: '172.17.0.1',
  claimed_by_other_ring: '10.0.0.200',
  cut_off: '10.0.0.0',
};

export interface Scene {
  readonly stage?: Stage;
  readonly app?: (typeof APPS)[number];
  readonly members: readonly Kind[];
}

export const nameOf = (i: number): string => `peer-${i}`;

/** Plays two minutes of the scene's gossip. */
export function fenceOf({ stage = 'observe', app = 'plain', members }: Scene): FenceState {
  const fence = fedFence({ stage });
  const gossip = fence.inspection.gossip as GossipView;
  const missing: MissingMember[] = [];
  const vacant: Evidence[] = [];
  const unreachable: Symptoms['unreachable'][number][] = [];
  const from = (address: string) => frame({ atMs: fence.context.now(), peer: { address, port: 7946 } });
  const appAddress = APP_ADDRESSES[app];
  const play = (kind: Kind, i: number, round: number) => {
    const [name, pod, node] = [nameOf(i), `10.0.1.${i}`, `192.168.0.${i}`];
    const advertised = { host_port: node, nat_without_fence: node, impostor: node, advertises_loopback: '127.0.0.1' };
    const address = kind in advertised ? advertised[kind as keyof typeof advertised] : pod;
    const listed = kind === 'apart_with_namesake' || kind === 'masqueraded' ? `10.0.2.${i}` : pod;
    const registered: Partial<Record<Kind, string>> = {
      registers_loopback: '127.0.0.1',
      registers_docker0: '172.18.0.1',
      registers_second_interface: `10.0.3.${i}`,
    };
    // It sends from its node's address, where a member on the host network is split off.
    if (kind === 'masqueraded')
      gossip.message(from(listed), { ...ping('prod-0', name), SourceAddr: addressBytes(pod) });
    if (round === 0 && kind === 'foreign') fence.claim(name, pod);
    if (kind !== 'apart') fence.hear(alive(name, address, { Incarnation: kind === 'flapping' ? round + 1 : 1 }));
    if (kind === 'flapping' && round < 11) fence.hear(suspect(name, round + 1, 'prod-1'));
    if (kind === 'nat_without_fence' || kind === 'advertises_loopback')
      gossip.message(from(pod), { ...ping('prod-0', name), SourceAddr: addressBytes(address) });
    if (kind !== 'apart' && kind !== 'foreign')
      recordPair(gossip, from(pod), ringPair(name, registered[kind] ?? pod, fence.context.now()));
    if (round > 0) return;
    if (address === pod && kind !== 'foreign')
      fence.reports.set(name, { outcome: 'fence', stage, starting: false, atMs: fence.context.now() });
    if (kind === 'unreachable')
      unreachable.push({ name, address, port: 7946, sinceMs: fence.context.now(), result: 'unreachable' });
    if (address !== listed || kind === 'apart') {
      const advertises = kind === 'host_port' ? `${node}:7946` : undefined;
      const guarded = kind === 'nat_without_fence' || kind === 'masqueraded' ? undefined : name;
      const report = { outcome: 'unknown', problem: 'member_unknown', member: name, atMs: 0 } as const;
      missing.push({ name: guarded, address: listed, isApart: true });
      vacant.push(
        dnsRow({
          address: listed,
          fence: guarded === undefined ? undefined : { ...report, ...(advertises && { advertises }) },
        }),
      );
    }
  };
  fence.pass(60_000);
  for (let round = 0; round < 12; round++) {
    fence.pass(10_000);
    for (const [i, kind] of members.entries()) play(kind, i, round);
    if (app === 'claimed_by_other_ring') fence.claim('prod-0', appAddress);
    gossip.message(appFrame({ atMs: fence.context.now() }), alive('prod-0', appAddress, { Incarnation: 2 }));
    recordPair(gossip, from('10.0.0.1'), ringPair('prod-0', appAddress, fence.context.now()));
  }
  return changed(fence, {
    adoption: {
      own: { has: (address) => [appAddress, '10.0.0.0', '172.18.0.1'].includes(address), port: 7946 },
      missing: () => missing,
      evidence: {
        evidence: () => [
          ...fence.adoption.evidence.evidence().map((row) => ({ ...row, listed: row.admitted })),
          ...vacant,
        ],
      },
      cutOffs: () => (app === 'cut_off' ? [UNFENCED] : []),
    },
    symptoms: { unreachable },
  });
}
