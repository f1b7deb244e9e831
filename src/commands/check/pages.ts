/**
 * Parses the members' HTTP status pages. Each parser returns undefined if the text is not the expected page. No I/O.
 */

import { parse } from 'yaml';
import { groups } from '../../base/process/group-by.ts';
import { isRecord, parseJson } from '../../base/process/json.ts';
import type { ListedInstance } from '../../control/ring/orphans.ts';
import { hostOf } from '../../core/gossip/gossip.ts';
import {
  OWNER_DELETED,
  PARTITION_RING_CODEC,
  PARTITION_STATES,
  type Partition,
  type PartitionOwner,
  type PartitionRingDesc,
} from '../../core/protocol/dskit-partitions.ts';
import { INSTANCE_STATES, RING_CODEC } from '../../core/protocol/dskit-ring.ts';
import { RING_ENTRIES_MAX } from '../../core/protocol/limits.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { readAddress } from '../../inputs/kubernetes/pod.ts';
import type { Endpoint } from '../../proxy/contract.ts';

/** A member that another member lists as alive. */
export interface ListedMember extends Endpoint {
  readonly name: string;
}

/** An instance of a hash ring, with the endpoint that it has registered. */
export interface Instance extends ListedInstance {
  /** The instance's `ip` if it has one, otherwise its host name. */
  readonly address: string;
  /** 0 if the instance has not registered a port. */
  readonly port: number;
}

export interface MemberList {
  readonly members: readonly ListedMember[];
  /** The app's own member name, if the page includes it. */
  readonly ownName?: string;
  readonly store?: StoreIndex;
}

/** An index of dskit's key-value store. */
export interface StoreIndex {
  /** The keys that may hold a hash ring. */
  readonly keys: readonly string[];
  readonly partitionKeys: readonly string[];
  /**
   * One sample key for each codec other than those of hash rings and partition rings. The index does not keep every
   * such key, because Mimir's HA tracker alone can have thousands.
   */
  readonly otherKeys: readonly { readonly key: string; readonly codec: string }[];
  /** The app's time, in Unix seconds. */
  readonly nowS: number;
}

export interface LabelSettings {
  /** Empty if the app sets no cluster label. */
  readonly label: string;
  readonly isVerified: boolean;
}

/** How many characters of a configuration's `memberlist` section are parsed. A real section has about 2,000. */
const SECTION_MAX_CHARS = 65_536;

/** Parses the JSON form of dskit's `/memberlist` page. Returns `off` if the app runs without memberlist. */
export function readDskitMembers(text: string): MemberList | 'off' | undefined {
  if (/^This \w+( \w+)? doesn't use memberlist/.test(text)) return 'off';
  const { SortedMembers, Store, Now } = fieldsOf(parseJson(text));
  const members = readList(SortedMembers, ({ Name, Addr, Port }) => [Name, Addr, Port]);
  if (members === undefined || Store === undefined) return members && { members };
  const entries = Object.entries(fieldsOf(Store)).flatMap(([key, value]) => {
    const { CodecID: codec, Deleted: isDeleted } = fieldsOf(value);
    // Cortex does not report a key's codec. Its HA tracker stores a key for each pair of Prometheus replicas, and those
    // keys are not hash rings, so skip them by name.
    if (isDeleted === true || (codec === undefined && key.includes('ha-tracker/'))) return [];
    return { key, codec: codec === undefined ? RING_CODEC : textOf(codec) };
  });
  const keysWith = (codec: string) => entries.filter((one) => one.codec === codec).map(({ key }) => key);
  const others = entries.filter(({ codec }) => codec !== RING_CODEC && codec !== PARTITION_RING_CODEC);
  const store = {
    keys: keysWith(RING_CODEC),
    partitionKeys: keysWith(PARTITION_RING_CODEC),
    otherKeys: groups(others, ({ codec }) => codec).map(([first]) => first),
    nowS: Date.parse(textOf(Now)) / 1_000,
  };
  return { members, store };
}

/**
 * Parses one key of dskit's store, from `/memberlist?viewKey=KEY&format=json`. A value that is not a hash ring yields
 * no instances.
 */
export function readHashRing(text: string): readonly Instance[] | undefined {
  const value = parseJson(text);
  // Some dskit versions cannot show a single key, and return the member list instead.
  if (typeof value !== 'object' || 'SortedMembers' in fieldsOf(value)) return undefined;
  const instances: Instance[] = [];
  for (const [id, instance] of Object.entries(fieldsOf(fieldsOf(value)['ingesters']))) {
    // Go omits zero-valued fields. The state is a name or a number, depending on the dskit version.
    const { addr = '', timestamp = 0, state: written = 0 } = fieldsOf(instance);
    if (typeof addr !== 'string' || typeof timestamp !== 'number') return undefined;
    const state = typeof written === 'number' ? INSTANCE_STATES[written] : written;
    if (state === 'LEFT') continue;
    const ip = hostOf(addr);
    const [, host = addr, port = 0] = /^(.*):(\d{1,5})$/.exec(addr) ?? [];
    const isLeaving = state === 'LEAVING';
    instances.push({ id, ip, address: ip ?? host, port: Number(port), heartbeatS: timestamp, isLeaving });
  }
  return instances;
}

/**
 * Parses a partition ring, from the same page as `readHashRing`. Go omits zero-valued fields, and encodes an empty map
 * as null.
 */
export function readPartitionRing(text: string): PartitionRingDesc | undefined {
  const value = fieldsOf(parseJson(text));
  const partitionEntries = entriesOf(value['partitions']);
  const ownerEntries = entriesOf(value['owners']);
  if (partitionEntries === undefined || ownerEntries === undefined) return undefined;
  if (partitionEntries.length + ownerEntries.length > RING_ENTRIES_MAX) return undefined;
  const partitions: Partition[] = [];
  for (const [id, { state = 0, stateTimestamp = 0 }] of partitionEntries) {
    if (!/^-?\d{1,10}$/.test(id) || typeof state !== 'number' || typeof stateTimestamp !== 'number') return undefined;
    partitions.push({ id: Number(id), state: PARTITION_STATES[state] ?? 'unknown', stateChangedS: stateTimestamp });
  }
  const owners: PartitionOwner[] = [];
  for (const [id, { ownedPartition: partition = 0, state = 0, updatedTimestamp: updatedS = 0 }] of ownerEntries) {
    if (typeof partition !== 'number' || typeof state !== 'number' || typeof updatedS !== 'number') return undefined;
    owners.push({ id, partition, isDeleted: state === OWNER_DELETED, updatedS });
  }
  return { partitions, owners };
}

/** The entries of a Go map of structs. */
function entriesOf(map: unknown): readonly (readonly [string, Readonly<Record<string, unknown>>])[] | undefined {
  if (map === null) return [];
  const entries = Object.entries(fieldsOf(map));
  if (!isRecord(map) || !entries.every(([, value]) => isRecord(value))) return undefined;
  return entries.map(([key, value]) => [key, fieldsOf(value)]);
}

/** Returns the instance IDs from the JSON form of a hash ring's page, such as `/ingester/ring`. */
export function readRingPage(text: string): readonly string[] | undefined {
  const { shards } = fieldsOf(parseJson(text));
  return Array.isArray(shards) ? shards.map((one) => textOf(fieldsOf(one)['id'])) : undefined;
}

/** Parses Alertmanager's `/api/v2/status`. */
export function readAlertmanagerMembers(text: string): MemberList | 'off' | undefined {
  const { status, peers, name: ownName } = fieldsOf(fieldsOf(parseJson(text))['cluster']);
  if (status === 'disabled') return 'off';
  const members = readList(peers, ({ name, address }) => {
    const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(textOf(address)) ?? [];
    return [name, host, Number(port)];
  });
  return members && { members, ...(typeof ownName === 'string' && { ownName }) };
}

/**
 * Parses `/multitenant_alertmanager/status` of Cortex and Mimir, which is available only as HTML. The page shows only
 * the app's own port, not those of other members. Mimir's Alertmanager has no gossip of its own, and its page shows
 * only a state.
 */
export function readCortexAlertmanagerMembers(text: string): MemberList | 'off' | undefined {
  if (/gossip-based clustering is disabled|<h1>Alertmanager Status: /.test(text)) return 'off';
  const field = (name: string) => RegExp(`<dt>${name}</dt><dd>([^<]*)</dd>`).exec(text)?.[1];
  const ownName = field('Name');
  const port = Number(field('Port'));
  if (ownName === undefined || !Number.isInteger(port)) return undefined;
  const rows = [...text.matchAll(/<tr><td>(?<name>[^<]*)<\/td><td>(?<host>[^<]*)<\/td><\/tr>/g)].map(
    (row) => row.groups,
  );
  const members = readList(rows, ({ name, host }) => [name, host, port]);
  return members && { members, ownName };
}

/**
 * Reads the label settings from the `memberlist` section of a dskit app's configuration, which may be complete or a
 * diff from the defaults.
 */
export function readDskitLabel(text: string): LabelSettings | undefined {
  const start = text.search(/^memberlist:$/m);
  if (start < 0) return undefined;
  const [section = ''] = text.slice(start, start + SECTION_MAX_CHARS).split(/\n(?=\S)/, 1);
  try {
    // The failsafe schema keeps every scalar as a string, so that a label such as 007 is preserved.
    const { memberlist } = fieldsOf(parse(section, { schema: 'failsafe', logLevel: 'error' }));
    if (typeof memberlist !== 'object') return undefined;
    const { cluster_label: label, cluster_label_verification_disabled: isOff } = fieldsOf(memberlist);
    return { label: textOf(label), isVerified: isOff !== 'true' };
  } catch {
    return undefined;
  }
}

/** Reads a pod manifest, because the label is set by a command-line flag, and no status page shows it. */
export function readAlertmanagerLabel(text: string): LabelSettings | undefined {
  const words = listOf(fieldsOf(fieldsOf(parseJson(text))['spec'])['containers'])
    .map(fieldsOf)
    .flatMap(({ command, args }) => [...listOf(command), ...listOf(args)].map(textOf));
  // If the manifest has no --cluster flag at all, the pod may start Alertmanager from a script. That script could set a
  // cluster label, so the label is unknown.
  if (!words.some((word) => word.startsWith('--cluster.'))) return undefined;
  const flag = '--cluster.label';
  const at = words.findLastIndex((word) => word === flag || word.startsWith(`${flag}=`));
  const label = words[at] === flag ? (words[at + 1] ?? '') : (words[at]?.slice(flag.length + 1) ?? '');
  return label.includes('$(') ? undefined : { label, isVerified: true };
}

function readList(
  list: unknown,
  partsOf: (fields: Readonly<Record<string, unknown>>) => readonly unknown[],
): readonly ListedMember[] | undefined {
  if (!Array.isArray(list)) return undefined;
  const members: ListedMember[] = [];
  for (const one of list) {
    const [name, host, port] = partsOf(fieldsOf(one));
    const [address] = readAddress(host);
    // Reject the whole list if any entry is unparsable, because that entry could be the foreign member.
    if (typeof name !== 'string' || address === undefined || typeof port !== 'number') return undefined;
    members.push({ name, address, port });
  }
  return members;
}
