/** What the elected gateway tells the fences of a ring (leader/). Sidecars have no leader. */
import type { Stage } from '../../core/policy/stage.ts';
import type { FleetStep } from '../adoption/manual-step.ts';
import type { AdminAnswer } from '../probe/fleet.ts';

export interface GatewayAddress {
  readonly node: string;
  readonly address: string;
}

export interface RingLeader {
  /** Whether the leader takes a fence's steps, for the whole ring at once. `ownStage` is as in FenceConfig. */
  decides(ownStage?: Stage): boolean;
  /** The stage that the ring was last known to have, also while it has no pods or no gateway leads. */
  reached(): Stage | undefined;
  /** The ring's last `--fleet` command, as its GossipRing has it. */
  fleetStep(): FleetStep | undefined;
  /** The stages at which the ring has fences. Empty where the leader has not said so. */
  stages(): readonly Stage[];
  /** The stage that the leader takes the ring to. Undefined where it has none. */
  goal(): Stage | undefined;
  /** Whether no leader has ever seen a fence of the ring, as at the install. */
  isNew(): boolean;
  /** The fences at the address, if their gateway has lately reported them. */
  fencesAt(address: string): AdminAnswer | undefined;
  /** When the leader collected what `fencesAt` returns. */
  gatheredMs(): number;
  /** The labels that the apps at the address were found to have, and those of the joins that their fences have refused from the ring's pods. */
  appLabelsAt(address: string): readonly Uint8Array[];
  /** The gateways of the nodes that have pods of the ring. They stay known while the leader is away. */
  gateways(): readonly GatewayAddress[];
}

export const NO_LEADER: RingLeader = {
  decides: () => false,
  reached: () => undefined,
  fleetStep: () => undefined,
  stages: () => [],
  goal: () => undefined,
  isNew: () => false,
  fencesAt: () => undefined,
  gatheredMs: () => 0,
  appLabelsAt: () => [],
  gateways: () => [],
};
