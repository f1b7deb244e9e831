/** Symptoms that no detector explains, for tests of the surfaces that show signals. */
import type { FenceState } from '../../../src/control/fence/state.ts';
import { STALE_AFTER_MS } from '../../../src/control/health/stale-sources.ts';
import { changed, type StateChange } from '../../control/fence/state-kit.ts';
import { type Trouble, troubledFence } from './scenes.ts';

export const NOW_MS = troubledFence('enforce', []).context.now();
export const PEER = { name: 'prod-2', address: '10.0.0.2', port: 7946, sinceMs: NOW_MS - 60_000 };
const GONE = { name: 'prod-9', address: '10.0.0.9' };
const DNS = { kind: 'dns', name: 'ring.test', addresses: 3, problem: 'timeout' } as const;

export const absentFor = (ms: number): StateChange => ({
  symptoms: { absent: [{ ...GONE, sinceMs: NOW_MS - ms }] },
  adoption: { missing: () => [{ ...GONE, isApart: false }] },
});
export const dnsFailingFor = (ms: number): StateChange => ({
  adoption: { admission: { sources: () => [{ ...DNS, lastSuccessMs: NOW_MS - ms }] } },
});
export const STALLS: StateChange = { symptoms: { failingPeers: [{ ...PEER, result: 'stalled' }] } };
export const blocked = (isMember: boolean): StateChange => ({
  symptoms: { blocked: [{ ...PEER, reason: 'label_missing', isMember }] },
});

const SYMPTOMS = {
  none: {},
  absent: absentFor(60_000),
  appDown: { path: { appUp: () => false } },
  stalls: STALLS,
  blockedMember: blocked(true),
  blockedJoiner: blocked(false),
  bypass: { path: { whyTaken: () => 'a mesh intercepts the port' } },
  staleDns: dnsFailingFor(STALE_AFTER_MS),
  kernelPath: { adoption: { kernelPath: { state: () => ({ whyClosed: undefined }) } } },
} satisfies Record<string, StateChange>;

export type Symptom = keyof typeof SYMPTOMS;
export const ALL_SYMPTOMS = Object.keys(SYMPTOMS) as Symptom[];

export function fenceWithSymptoms(
  symptoms: readonly Symptom[],
  troubles: readonly Trouble[] = [],
  app = 0,
): FenceState {
  const fence = troubledFence('enforce', troubles, app);
  return symptoms.reduce((state: FenceState, symptom) => changed(state, SYMPTOMS[symptom]), fence);
}
