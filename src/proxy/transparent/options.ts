/** What a transparent data path is created with. */

import type { HoldSettings, StreamSettings, TcpSource, WorkerOptions } from '../contract.ts';
import type { Network } from '../network.ts';
import type { Marks } from './kernel/layout.ts';

/** The transparent path: traffic of the gossip port reaches `proxyPort` by the rules of `ringfence intercept`. */
export interface TransparentOptions {
  /** The gossip port, on either side. */
  readonly port: number;
  readonly proxyPort: number;
  /** The user id that the fence runs under: the rules let its own traffic through. */
  readonly uid: number;
  /** On a host: the user id of the app, and the packet marks in place of a pod's. */
  readonly appUid?: number | undefined;
  readonly marks?: Marks | undefined;
  readonly tcpSource: TcpSource;
  /** Undefined: the fence keeps no lease, and tells the kernel nothing. */
  readonly hold?: HoldSettings | undefined;
  /** Where the app is. */
  readonly network: Network;
  readonly streams: StreamSettings;
  readonly worker: WorkerOptions;
}
