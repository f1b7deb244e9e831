/** Joins as a gossip view reads them from the wire. */

import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { createStreamInspection } from '../../../src/core/gossip/read-gossip.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { encodePushPull, type PushPullNode } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { frame, row } from './frames.ts';

export const BALANCER = '10.0.1.254';
export const APP = row('app', 'alive', '10.0.0.100');
export const ONE = row('one', 'alive', '10.0.0.1');

export function pushPull(
  ring: GossipView,
  address: string,
  nodes: PushPullNode[],
  change: Partial<FrameSource> = {},
  join = true,
): void {
  const source = frame({ kind: 'stream', labelState: 'none', peer: { address, port: 7946 }, ...change });
  const inspection = createStreamInspection(ring, source, undefined);
  finish(inspection.push(encodePushPull({ join, nodes, userState: new Uint8Array(0) })));
  finish(inspection.end(true));
}

/** The app has just started, and finds the member `one` behind the address. */
export function appJoins(ring: GossipView, address: string, atMs: number): void {
  pushPull(ring, address, [APP], { direction: 'outbound', atMs });
  pushPull(ring, address, [ONE], { direction: 'outbound', answer: true, atMs });
}
