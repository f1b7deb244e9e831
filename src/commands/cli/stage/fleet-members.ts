/** Finds the targets of `ringfence stage --fleet`: the members of a ring, and the gateways that fence them. */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import type { StepOrder } from '../../../control/adoption/manual-step.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import {
  adoptionPath,
  askAdoption,
  type Fields,
  fieldsOf,
  informedFirst,
  listOf,
  noSuchRing,
  textOf,
} from '../client/admin.ts';
import { findRing, type GatewayAt, listGateways, type RingChoice, toldGateways } from '../client/other-gateways.ts';

/**
 * The timeout for asking the API server for the list of gateways. It is short, because that list only supplements the
 * one from the leader.
 */
export const LIST_MS = 1_000;

export interface FleetFlags extends RingChoice {
  readonly fence?: string;
  readonly force?: boolean;
}

export interface Member {
  /** The escaped member name. Undefined if gossip lists no member at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** Whether gossip reports the member as dead or left. */
  readonly isGone: boolean;
  /** Whether gossip reports the member as alive or suspect. Also true if DNS or the API server lists the member. */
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
  /** The address of its admin API. */
  readonly admin: string;
  readonly fence: string;
  /**
   * The members whose fences run in the same process. Within one process, all fences of a ring change stage together,
   * so these members need no separate request.
   */
  readonly localMembers: ReadonlySet<string | undefined>;
}

export interface Fleet extends ListingFence {
  /** The key that identifies the ring in a request, in hex. */
  readonly label: string;
  /** The ring's name, as used with `--ring`. */
  readonly ring: string;
  /** The members that have, or may have, a fence in another process. */
  readonly members: readonly Member[];
  /** How many further members the fence knows but did not list. */
  readonly more: number;
  /** The sequence number and time of the ring's last stage command, as far as the process at `admin` knows. */
  readonly lastOrder: StepOrder | undefined;
  /** Undefined unless `admin` is a gateway. */
  readonly gateways: FleetGateways | undefined;
}

interface FleetGateways {
  /** The gateways on other nodes that have pods of the ring, according to the leader. */
  readonly told: readonly GatewayAt[];
  /** The gateways on all other nodes, if the API server lists them within LIST_MS. */
  readonly listed: Promise<readonly GatewayAt[]>;
}

/**
 * Finds the members and gateways of the ring that `flags` select. Rejects with a CliError on failure, for example if
 * the flags match no ring or several rings.
 */
export async function fleetOf(flags: FleetFlags): Promise<Fleet> {
  const { fence: only, ring } = flags;
  const { admin, fences } = await findRing(flags);
  const meant = fences
    .filter(({ name, cluster }) => (only === undefined || name === only) && (ring === undefined || cluster === ring))
    .sort(informedFirst);
  const [first] = meant;
  const rings = fences.map(({ cluster }) => cluster);
  if (first === undefined && ring !== undefined) throw noSuchRing(ring, rings);
  if (first === undefined) throw new CliError(EXIT.failure, [oneLine(`ringfence: no fence named ${only}`)]);
  if (meant.some((fence) => keyOf(fence) !== keyOf(first))) {
    const names = [...new Set(rings)].join(', ');
    throw new CliError(EXIT.failure, [
      oneLine(`ringfence: this process has several rings; choose one with --ring: ${names}`),
    ]);
  }
  const localMembers = new Set(
    fences.filter((fence) => keyOf(fence) === keyOf(first)).map(({ member }) => nameOf(member)),
  );
  const source = { admin, fence: String(first['name']), localMembers };
  const { answer, ...listing } = await membersAt(flags, source);
  const { node } = answer;
  const list = () => listGateways(admin, node, LIST_MS).then((found) => (typeof found === 'string' ? [] : found));
  return {
    ...source,
    ...listing,
    label: keyOf(first),
    ring: textOf(first['cluster']) ?? '',
    gateways: node === undefined ? undefined : { told: toldGateways(admin, answer, first['cluster']), listed: list() },
  };
}

/** Asks one fence for the ring's current members. Rejects with a CliError on failure. */
export async function membersAt(
  flags: FleetFlags,
  { admin, fence: fenceName, localMembers }: ListingFence,
  timeoutMs?: number,
): Promise<Pick<Fleet, 'members' | 'more' | 'lastOrder'> & { readonly answer: Fields }> {
  const token = admin === flags.admin ? flags.token : undefined;
  const { answer, fences } = await askAdoption({ admin, token, path: adoptionPath(fenceName), timeoutMs });
  const [fence = {}] = fences;
  const rows = listOf(fence['members']).map(fieldsOf);
  const total = fence['membersTotal'];
  const members = rows
    .concat(listOf(fence['labelledPeers']).map((address) => ({ address, foreignLabel: null })))
    .filter(({ address }) => typeof address === 'string')
    .map(({ name, address, state, inDns, foreignLabel, quarantined, whySkipped }) => ({
      name: textOf(name),
      address: String(address),
      isGone: state === 'dead' || state === 'left',
      isExpected: state === 'alive' || state === 'suspect' || inDns === true,
      isForeign: foreignLabel !== null,
      isQuarantined: quarantined === true,
      whySkipped: textOf(whySkipped),
    }));
  return {
    answer,
    members: members.filter(({ name, isForeign }) => isForeign || name === undefined || !localMembers.has(name)),
    more: typeof total === 'number' ? total - rows.length : 0,
    lastOrder: lastOrderIn(fence),
  };
}

/**
 * Returns the key that identifies a fence's ring in a stage request. Older Ringfence releases use the cluster label as
 * the key.
 */
export function keyOf({ ringKey, label }: Readonly<Record<string, unknown>>): string {
  return String(ringKey ?? label);
}

/**
 * Returns the sequence number and time of the fence's last stage command. Older Ringfence releases do not report them.
 */
export function lastOrderIn({ lastOrder }: Readonly<Record<string, unknown>>): StepOrder | undefined {
  const { sequence, atMs } = fieldsOf(lastOrder);
  const isWhole = Number.isSafeInteger(sequence) && Number.isSafeInteger(atMs);
  return isWhole ? { sequence: Number(sequence), atMs: Number(atMs) } : undefined;
}

/** Converts the `member` field of a fence's response to the format of `Member.name`. */
export function nameOf(member: unknown): string | undefined {
  return typeof member === 'string' ? textOf(escapeText(member)) : undefined;
}
