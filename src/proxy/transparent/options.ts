/** The options of a transparent data path. */

import type { HoldSettings, StreamSettings, TcpSource, WorkerOptions } from '../contract.ts';
import type { Network } from '../network.ts';
import type { Marks } from './kernel/layout.ts';

/** In transparent mode, the rules of `ringfence intercept` redirect the gossip port's traffic to `proxyPort`. */
export interface TransparentOptions {
  /** The gossip port, both local and remote. */
  readonly port: number;
  readonly proxyPort: number;
  /** The user id that the fence runs under. The rules exempt its traffic. */
  readonly uid: number;
  /** Set only on a host: the app's uid, and the packet marks to use instead of those for pods. */
  readonly appUid?: number | undefined;
  readonly marks?: Marks | undefined;
  readonly tcpSource: TcpSource;
  /** If undefined, the fence does not use the kernel fallback: it renews no lease and sends no commands. */
  readonly hold?: HoldSettings | undefined;
  readonly network: Network;
  readonly streams: StreamSettings;
  readonly worker: WorkerOptions;
}
