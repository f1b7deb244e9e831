/** Finds whom `ringfence stage --fleet` has to ask: the members of a ring, and the gateways that guard them. */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import type { StepOrder } from '../../../control/adoption/manual-step.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { adoptionPath, askAdoption, fieldsOf, informedFirst, listOf, noSuchRing, textOf } from '../client/admin.ts';
import { findRing, type GatewayAt, listGateways, type RingChoice, toldGateways } from '../client/other-gateways.ts';

/** How long the API server may take to list the gateways, in ms. The list only adds to those that the elected gateway told. */
export const LIST_MS = 1_000;

export interface FleetFlags extends RingChoice {
  readonly fence?: string;
  readonly force?: boolean;
}

export interface Member {
  /** Escaped; undefined where gossip names nobody at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** Gossip says that it is dead or has left. */
  readonly isGone: boolean;
  /** Gossip calls it alive or suspect, or DNS or the API server lists it. */
  readonly isExpected: boolean;
  /** It has shown the label of another cluster. */
  readonly isForeign: boolean;
  readonly isQuarantined: boolean;
  /** Why gateways give its pod no fence, as words that follow the pod's name. It may still run a fence of its own. */
  readonly whySkipped: string | undefined;
}

export interface Fleet {
  /** The admin API that listed the members. */
  readonly admin: string;
  /** What a request calls the ring, hex. */
  readonly label: string;
  /** What `--ring` calls it. */
  readonly ring: string;
  /** The members that have, or may have, a fence in another process. */
  readonly members: readonly Member[];
  /** How many further members the fence knows but did not list. */
  readonly more: number;
  /** The order of the last command that `admin` knows for the ring. */
  readonly lastOrder: StepOrder | undefined;
  /** Undefined unless `admin` is a gateway. */
  readonly gateways: FleetGateways | undefined;
}

interface FleetGateways {
  /** Those of the other nodes that have pods of the ring. */
  readonly told: readonly GatewayAt[];
  /** Those of all other nodes, if the API server lists them within LIST_MS. */
  readonly listed: Promise<readonly GatewayAt[]>;
}

/** Rejects with a CliError. */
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
      oneLine(`ringfence: this process guards several rings; choose one with --ring: ${names}`),
    ]);
  }
  // Members whose fences are in the same process change with this one.
  const here = new Set(fences.filter((fence) => keyOf(fence) === keyOf(first)).map(({ member }) => nameOf(member)));
  const token = admin === flags.admin ? flags.token : undefined;
  const { answer, fences: full } = await askAdoption({ admin, token, path: adoptionPath(String(first['name'])) });
  const [fence = {}] = full;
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
  const { node } = answer;
  const list = () => listGateways(admin, node, LIST_MS).then((found) => (typeof found === 'string' ? [] : found));
  return {
    admin,
    label: keyOf(first),
    ring: textOf(first['cluster']) ?? '',
    members: members.filter(({ name, isForeign }) => isForeign || name === undefined || !here.has(name)),
    more: typeof total === 'number' ? total - rows.length : 0,
    lastOrder: lastOrderIn(fence),
    gateways: node === undefined ? undefined : { told: toldGateways(admin, answer, first['cluster']), listed: list() },
  };
}

/** What a request for a stage calls the ring of a fence's answer. Earlier releases go by the label. */
export function keyOf({ ringKey, label }: Readonly<Record<string, unknown>>): string {
  return String(ringKey ?? label);
}

/** Undefined in the answer of an earlier release. */
export function lastOrderIn({ lastOrder }: Readonly<Record<string, unknown>>): StepOrder | undefined {
  const { sequence, atMs } = fieldsOf(lastOrder);
  const isWhole = Number.isSafeInteger(sequence) && Number.isSafeInteger(atMs);
  return isWhole ? { sequence: Number(sequence), atMs: Number(atMs) } : undefined;
}

/** The `member` of a fence's answer, as `Member.name` has it. */
export function nameOf(member: unknown): string | undefined {
  return typeof member === 'string' ? textOf(escapeText(member)) : undefined;
}
