/** What a gateway knows besides its fences, as the metrics and the admin API read it. */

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
