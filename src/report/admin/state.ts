/** What the admin API reads of the running process. */

import type { FenceState } from '../../control/fence/state.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { FindingSources } from '../findings/of-process.ts';
import type { AdminResponse } from './http.ts';

export interface ProcessState extends FindingSources {
  readonly version: string;
  readonly rings: Pick<Rings, 'list' | 'reports'>;
  /** The fences that this API answers for: all of the process, or at a pod's address those of that pod. */
  readonly fences: readonly FenceState[];
  /** A gateway's probes ask this in place of both, because an app that is down is no fault of the gateway. */
  readonly gatewayNotReady?: () => Promise<readonly string[]>;
  metrics(): Promise<{ readonly contentType: string; readonly body: string }>;
  /** Answers the question of the elected gateway, and signs with the token that the question was signed with. Only a gateway of the chart has it. */
  readonly report?: ((question: string, token: string) => Promise<AdminResponse>) | undefined;
  /** Makes a gateway remove all of its rules for good. Resolves with what could not be removed, in one line each. */
  readonly retire?: () => Promise<readonly string[]>;
}
