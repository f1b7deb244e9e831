/** Finds the targets of `ringfence stage --fleet`: the members of a ring, and the gateways that fence them. */

import { oneLine } from '../../../base/process/exit.ts';
import type { StepOrder } from '../../../control/adoption/manual-step.ts';
import type { Adoption, AdoptionMember, BriefFence } from '../../../control/api/adoption.ts';
import { evidenceOf, isComplete } from '../../../control/api/read.ts';
import { NoFenceError, noSuchRing, severalRings } from '../client/admin.ts';
import { adoptionPath, askAdoption, informedFirst, invalidAdoption, memberNameOf } from '../client/adoption.ts';
import { findRing, type GatewayAt, listGateways, reportedGateways } from '../client/other-gateways.ts';
import type { AdminFlags } from '../client/overview.ts';

/** The API server's list of gateways has a short timeout, because it only supplements the leader's. */
export const LIST_MS = 1_000;

export interface FleetFlags extends AdminFlags {
  readonly force?: boolean;
  readonly json?: boolean;
}

export interface FleetMember {
  /** The escaped member name. Undefined if gossip lists no member at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** Whether gossip reports the member as dead or left. */
  readonly isGone: boolean;
  /** Whether DNS or the API server lists the member's address. */
  readonly isListed: boolean;
  /** Whether the member is listed, or gossip reports it as alive or suspect. */
  readonly isExpected: boolean;
  /** Whether the member has sent another ring's cluster label. */
  readonly isForeign: boolean;
  readonly isQuarantined: boolean;
  /**
   * The reason why the gateways run no fence for the member's pod. In messages, this text follows the pod's name. The
   * pod may still run its own fence.
   */
  readonly whySkipped: string | undefined;
}

/** The fence whose list of members the command uses. */
interface ListingFence {
  readonly admin: string;
  readonly fence: string;
  /**
   * The members whose fences run in the same process. Within one process, all fences of a ring change stage together,
   * so these members need no separate request.
   */
  readonly localMembers: ReadonlySet<string | undefined>;
}

export interface FleetRing extends ListingFence {
  /** The key that identifies the ring in a request, in hex. */
  readonly label: string;
  /** The ring's name, as used with `--ring`. */
  readonly ring: string;
  /** The members that have, or may have, a fence in another process. */
  readonly members: readonly FleetMember[];
  /** How many further members the fence knows, but did not list or listed with an invalid field. */
  readonly more: number;
  /** The sequence number and time of the ring's last stage command, as far as the process at `admin` knows. */
  readonly lastOrder: StepOrder | undefined;
  /** Undefined unless `admin` is a gateway. */
  readonly gateways: FleetGateways | undefined;
}

interface FleetGateways {
  /** The node of the gateway at `admin`. */
  readonly node: string;
  /** The gateways on other nodes that have pods of the ring, according to the leader. */
  readonly reported: readonly GatewayAt[];
  /** All other gateways, if the API server lists them within LIST_MS. */
  readonly listed: Promise<readonly GatewayAt[]>;
}

/**
 * Finds the members and gateways of the ring that `flags` select. Rejects with a CliError on failure, for example if
 * the flags match no ring or several rings.
 */
export async function fleetOf(flags: FleetFlags): Promise<FleetRing> {
  const { fence: only, ring } = flags;
  const { admin, fences } = await findRing(flags);
  if (!isComplete(fences)) throw invalidAdoption();
  const meant = fences
    .filter(({ name, cluster }) => (only === undefined || name === only) && (ring === undefined || cluster === ring))
    .sort(informedFirst);
  const [first] = meant;
  const rings = fences.map(({ cluster }) => cluster);
  if (first === undefined && ring !== undefined) throw noSuchRing(ring, rings);
  if (first === undefined)
    throw new NoFenceError(only === undefined ? 'this process has no fence yet' : `no fence named ${only}`);
  const label = requestKeyOf(first);
  if (meant.some((fence) => requestKeyOf(fence) !== label)) throw severalRings(rings);
  const localMembers = new Set(fences.filter((fence) => requestKeyOf(fence) === label).map(memberNameOf));
  const source = { admin, fence: first.name, localMembers };
  const { adoption, ...listing } = await membersAt(flags, source);
  return { ...source, ...listing, label, ring: first.cluster, gateways: gatewaysOf(admin, adoption, first.cluster) };
}

function gatewaysOf(admin: string, adoption: Adoption, ring: string): FleetGateways | undefined {
  if (adoption.node === undefined) return undefined;
  const listed = listGateways(admin, adoption.node, LIST_MS).then((found) => (typeof found === 'string' ? [] : found));
  return { node: adoption.node, reported: reportedGateways(admin, adoption, ring), listed };
}

/** Asks one fence for the ring's current members. Rejects with a CliError on failure. */
export async function membersAt(
  flags: FleetFlags,
  { admin, fence: fenceName, localMembers }: ListingFence,
  timeoutMs?: number,
): Promise<Pick<FleetRing, 'members' | 'more' | 'lastOrder'> & { readonly adoption: Adoption }> {
  const call = { admin, token: flags.token, isDiscovered: admin !== flags.admin };
  const adoption = await askAdoption({ ...call, path: adoptionPath(fenceName), timeoutMs });
  const [fence] = adoption.fences;
  const evidence = fence && evidenceOf(fence, ['membersTotal', 'labelledPeers']);
  if (fence === undefined || evidence === undefined) throw invalidAdoption();
  const listed = fence.members.flatMap((row) => memberOf(row) ?? []);
  const members = [...listed, ...(evidence.labelledPeers ?? []).map(unlistedMemberAt)];
  return {
    adoption,
    members: members.filter(({ name, isForeign }) => isForeign || name === undefined || !localMembers.has(name)),
    more: evidence.membersTotal - listed.length,
    lastOrder: fence.lastOrder,
  };
}

/** Returns undefined if it is not known whether the member must be contacted. */
function memberOf(row: AdoptionMember): FleetMember | undefined {
  const evidence = evidenceOf(row, ['name', 'address', 'state', 'inDns', 'foreignLabel', 'quarantined']);
  if (evidence === undefined) return undefined;
  const { name, address, state, inDns, foreignLabel, quarantined = false } = evidence;
  const isGone = state === 'dead' || state === 'left';
  return {
    name: name === null ? undefined : oneLine(name),
    address,
    isGone,
    isListed: inDns,
    // A state that this release does not know counts as alive.
    isExpected: inDns || (state !== null && !isGone),
    isForeign: foreignLabel !== null,
    isQuarantined: quarantined,
    whySkipped: row.whySkipped,
  };
}

function unlistedMemberAt(address: string): FleetMember {
  return {
    name: undefined,
    address,
    isGone: false,
    isListed: false,
    isExpected: false,
    isForeign: false,
    isQuarantined: false,
    whySkipped: undefined,
  };
}

/** Returns the key that identifies a fence's ring in a stage request. Throws a CliError if the response lacks it. */
export function requestKeyOf(fence: BriefFence): string {
  if (fence.ringKey === undefined) throw invalidAdoption();
  return fence.ringKey;
}
