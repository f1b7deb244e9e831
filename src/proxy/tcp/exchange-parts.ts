/** The dependencies of a TCP exchange: streams.ts creates them, and exchange.ts and its helpers use them. */
import type { AppHealth } from '../app.ts';
import type { FenceContext, StreamSettings } from '../contract.ts';
import type { Timers } from '../timers.ts';
import type { StreamBudgets } from './budget.ts';
import type { Md5 } from './packet-scan.ts';
import type { PeerCache } from './peer-cache.ts';

/** Shared by all exchanges of one fence and direction. */
export interface ExchangeParts {
  readonly context: FenceContext;
  readonly settings: StreamSettings;
  readonly health: AppHealth;
  /** The ring's label, encoded by `encodeLabelHeader`. */
  readonly labelHeader: Uint8Array;
  readonly budgets: StreamBudgets;
  readonly peers: PeerCache;
  readonly timers: Timers;
  readonly md5: Md5;
}
