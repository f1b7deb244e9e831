/** A gateway on node-1 without pods, as the admin API reads it, and pods of it. */
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { readiness } from '../../../src/control/adoption/readiness/readiness.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import type { GatewayState, LocalPodState } from '../../../src/control/telemetry/gateway-state.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { adminFence, processWith, REJECTION } from './helpers.ts';

export const gatewayState = (change: Partial<GatewayState> = {}): GatewayState => ({
  node: 'node-1',
  unfencedPorts: () => [],
  pods: () => [],
  addressesOf: () => [],
  apiServer: () => ({ isKnown: true, lastAnswerMs: 5_000, problem: undefined }),
  cluster: () => ({ why: 'this gateway was not installed by the Helm chart', isStandalone: true }),
  isRetired: () => false,
  isOff: () => false,
  leaderContactMs: () => undefined,
  doubts: () => new Map(),
  podAt: () => undefined,
  podsOf: () => [],
  peerText: () => undefined,
  ...change,
});

export const podState = (change: Partial<LocalPodState> = {}): LocalPodState => ({
  ...{ name: 'default/a', rings: [], state: 'fenced', why: undefined, faults: [] },
  ...change,
});

/** A gateway that fences nothing. It may have `fences` that have yet to stop. */
export function offGateway(state: 'off' | 'retired', ...fences: ReturnType<typeof fenceOf>[]): ProcessState {
  const why = state === 'off' ? 'Ringfence is off' : 'the gateway has retired';
  const gateway = gatewayState({
    isOff: () => state === 'off',
    isRetired: () => state === 'retired',
    cluster: () => ({ why }),
    pods: () => [podState({ rings: ['tempo'], state: 'alone', why: `has no fence, because ${why}` })],
  });
  const rings = new Rings({ clock: SYSTEM_CLOCK });
  for (const fence of fences) rings.add(fence);
  return { ...processWith(rings), gateway };
}

const text = new TextEncoder();
const UNLABELLED = { ...REJECTION, label: '', reason: 'peer_not_admitted', wouldRejectAt: 'accept' } as const;

/** A member of `cluster` that knows the others by name and address. */
export function fenceOf(
  name: string,
  cluster: string,
  others: readonly (readonly [string, string])[],
  isAdmitted = true,
) {
  const rows = others.map(([other, address]) => row({ name: other, address, admitted: isAdmitted, ownMs: 0 }));
  const known = situation(rows, { stage: 'observe' });
  return adminFence(
    {
      config: { name: `default/${name}`, cluster, label: text.encode(cluster) },
      rejections: { rejections: () => [UNLABELLED] },
    },
    { stage: 'observe', situation: known, step: (to) => readiness(to, known) },
  );
}
