/** What a gateway knows besides its fences, as the metrics and the admin API read it; and its fences by ring. */

import type { MergeAlarm, MergeWarning } from '../gossip/merge/merged-rings.ts';
import { escapeBytes } from '../protocol/codec/text.ts';
import type { FenceState } from './fence-state.ts';
import { alarmKey, warningKey } from './log/ring-log.ts';
import type { RingTotals } from './metrics/ring-totals.ts';
import type { PeerText } from './peer-text.ts';

export interface GatewayState {
  /** The name of its node. */
  readonly node: string;
  /** The selected pods of this node. */
  pods(): readonly LocalPodState[];
  apiServer(): ApiServerState;
  /** Why it is doubtful that a ring is one, by its label, escaped. */
  doubts(): ReadonlyMap<string, string>;
  readonly peerText: PeerText;
  /** The pod that has the address now, and its rings, escaped. Undefined where none has it, or several. */
  podAt(address: string): { readonly name: string; readonly rings: readonly string[] } | undefined;
  /** What fences counted that are gone. */
  readonly totals: Pick<RingTotals, 'of'>;
}

export interface LocalPodState {
  /** `namespace/name`, escaped. */
  readonly name: string;
  readonly state: PodState;
  /** The labels of the rings that it is known to be a member of, escaped. */
  readonly rings: readonly string[];
  /** Why it has no fence, as escaped words that follow its name; undefined where it has. */
  readonly why: string | undefined;
  /** What is wrong with its settings, in the same form. */
  readonly faults: readonly string[];
}

/** Whether it has a fence, is to get one, or is left alone for good reasons or by a mistake in its settings. */
export const POD_STATES = ['fenced', 'waiting', 'alone'] as const;
export type PodState = (typeof POD_STATES)[number];

export interface ApiServerState {
  /** Whether all pods are known, by this server or by what it told the gateway before. */
  readonly isKnown: boolean;
  /** Until when all that it told is known, ms since the epoch; 0: it has told nothing yet. */
  readonly lastAnswerMs: number;
  /** Why nothing new is learned of it, in one line; undefined: all is well. */
  readonly problem: string | undefined;
}

/** The fences of this process that guard members of one ring. */
export interface LocalRing {
  /** Its label, escaped. */
  readonly cluster: string;
  /** At least one. */
  readonly fences: readonly FenceState[];
}

/** The fence's label, escaped. */
export function ringName({ config: { label } }: Pick<FenceState, 'config'>): string {
  return escapeBytes(label, label.length);
}

/** By name. */
export function ringsOf(fences: readonly FenceState[]): readonly LocalRing[] {
  const rings = new Map<string, FenceState[]>();
  for (const fence of fences) {
    const cluster = ringName(fence);
    const known = rings.get(cluster);
    if (known === undefined) rings.set(cluster, [fence]);
    else known.push(fence);
  }
  return [...rings]
    .map(([cluster, ours]) => ({ cluster, fences: ours }))
    .sort((a, b) => (a.cluster < b.cluster ? -1 : 1));
}

/** What the fences of a ring found, each finding once. Undefined where none of them looks into gossip. */
export function findingsOf(
  { fences }: Pick<LocalRing, 'fences'>,
  nowMs: number,
): { readonly alarms: readonly MergeAlarm[]; readonly warnings: readonly MergeWarning[] } | undefined {
  const rings = fences.flatMap(({ inspection }) => inspection.gossip ?? []);
  if (rings.length === 0) return undefined;
  const once = <Finding>(found: readonly Finding[], keyOf: (finding: Finding) => string) => [
    ...new Map(found.map((finding) => [keyOf(finding), finding])).values(),
  ];
  return {
    // Whoever met a foreigner first knows who brought it.
    alarms: once(
      rings.flatMap((gossip) => gossip.alarms(nowMs)).sort((a, b) => b.broughtBy.atMs - a.broughtBy.atMs),
      alarmKey,
    ),
    warnings: once(
      rings.flatMap((gossip) => gossip.warnings(nowMs)),
      warningKey,
    ),
  };
}
