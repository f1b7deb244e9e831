/** The information that the leader (modes/leader) provides to the fences of a ring. Sidecars have no leader. */
import type { Stage } from '../../core/policy/stage.ts';
import type { FleetStep } from '../adoption/manual-step.ts';
import type { AdminAnswer } from '../probe/fleet.ts';

export interface GatewayAddress {
  readonly node: string;
  readonly address: string;
}

export interface RingLeader {
  /**
   * Whether the leader changes this fence's stage, together with the whole ring. `ownStage` is the stage configured for
   * this fence alone.
   */
  controlsStage(ownStage?: Stage): boolean;
  /** The ring's last known stage. It is also available while the ring has no pods or there is no leader. */
  lastKnownStage(): Stage | undefined;
  /** The ring's last `--fleet` command, as recorded in its GossipRing. */
  fleetStep(): FleetStep | undefined;
  /** The stages of the ring's fences. Empty if the leader has not reported them. */
  stages(): readonly Stage[];
  targetStage(): Stage | undefined;
  /**
   * Whether the ring is new, as it is right after installation. A ring is new until a leader has seen one of its
   * fences.
   */
  isNew(): boolean;
  /** The fences at the address, if their gateway has reported them recently. */
  fencesAt(address: string): AdminAnswer | undefined;
  /** When the leader collected what `fencesAt` returns. */
  gatheredMs(): number;
  /**
   * Returns cluster labels that the local app might be using. The fence tries them when it learns the app's label. Each
   * fence at the peer's `address` contributes the label of its own app, if known. It also contributes the labels of any
   * joins that it rejected from the ring's pods.
   */
  appLabelsAt(address: string): readonly Uint8Array[];
  /** The gateways on the nodes that have pods of the ring. The list is kept while the leader is down. */
  gateways(): readonly GatewayAddress[];
}

export const NO_LEADER: RingLeader = {
  controlsStage: () => false,
  lastKnownStage: () => undefined,
  fleetStep: () => undefined,
  stages: () => [],
  targetStage: () => undefined,
  isNew: () => false,
  fencesAt: () => undefined,
  gatheredMs: () => 0,
  appLabelsAt: () => [],
  gateways: () => [],
};
