/** Whose an address is by what the API server told of all pods, and which rings may be several: words for the log and the status. */
import type { Pod } from '../kubernetes/pod.ts';
import { canonicalAddress } from '../policy/admission.ts';
import { escapeText } from '../protocol/codec/text.ts';
import type { OtherPods } from '../ring/merge/other-pods.ts';
import type { GatewayState } from '../telemetry/gateway-state.ts';
import type { Log } from '../telemetry/log/log.ts';
import type { PeerText } from '../telemetry/peer-text.ts';
import type { Membership } from './membership.ts';
import { doubtOf, nameOf } from './survey.ts';

interface CensusMember {
  readonly pod: Pick<Pod, 'namespace' | 'name' | 'addresses' | 'labels' | 'finished'>;
  /** As in PodPlan. */
  readonly rings: readonly Pick<Membership, 'cluster'>[] | undefined;
}

export interface Census {
  /** Takes all pods of now. */
  take(members: readonly CensusMember[]): void;
  /** "10.0.0.3 is default/loki-0 of the ring loki.default", escaped. */
  readonly peerText: PeerText;
  readonly podAt: GatewayState['podAt'];
  /** Whether a pod of a ring has the address. */
  isPod(address: string): boolean;
  /** The pods that are members of rings, but not of the one called `cluster`. The same object until they change. */
  podsOfOtherRings(cluster: string): OtherPods;
  /** Whether `take` was called. */
  isKnown(): boolean;
  /** What makes it doubtful that a ring is one, in one line, by its name. */
  doubts(): ReadonlyMap<string, string>;
}

export function createCensus(log: Pick<Log, 'warn'>): Census {
  let owners: ReadonlyMap<string, readonly CensusMember[]> = new Map();
  let doubts: ReadonlyMap<string, string> = new Map();
  let isKnown = false;
  /** The living members, and what was made of them for each ring that asked. */
  let ringPods: {
    readonly text: string;
    readonly all: readonly CensusMember[];
    readonly others: Map<string, OtherPods>;
  } = { text: '', all: [], others: new Map() };
  return {
    take(members) {
      isKnown = true;
      // The addresses of a finished pod may be another's by now.
      const living = members.filter(({ pod }) => !pod.finished);
      owners = groupBy(living, ({ pod }) => pod.addresses);
      const text = JSON.stringify(
        living.map(({ pod, rings }) => [pod.name, pod.addresses, rings?.map(({ cluster }) => cluster)]),
      );
      if (text !== ringPods.text) ringPods = { text, all: living, others: new Map() };
      const before = doubts;
      const rings = groupBy(living, (member) => (member.rings ?? []).map(({ cluster }) => cluster));
      doubts = new Map(
        [...rings].flatMap(([cluster, ours]) => {
          const doubt = doubtOf(ours.map(({ pod }) => pod));
          return doubt === undefined ? [] : [[cluster, escapeText(doubt, DOUBT_BYTES)] as const];
        }),
      );
      for (const [cluster, doubt] of doubts) {
        if (before.get(cluster) !== doubt) log.warn({}, `the ring ${escapeText(cluster)} may be several: ${doubt}`);
      }
    },
    peerText({ peer, unlisted }) {
      const [first, ...others] = owners.get(canonicalAddress(peer.address) ?? '') ?? [];
      if (first === undefined) return unlisted === true ? `${peer.address} is no pod that is known yet` : undefined;
      const more = others.length === 0 ? '' : `, or one of ${others.length} more pods with this address`;
      return `${peer.address} is ${escapeText(nameOf(first.pod))}${ringText(first.rings)}${more}`;
    },
    podAt(address) {
      const [only, ...others] = owners.get(address) ?? [];
      if (only === undefined || others.length > 0) return undefined;
      return { name: escapeText(only.pod.name), rings: (only.rings ?? []).map(({ cluster }) => escapeText(cluster)) };
    },
    podsOfOtherRings(cluster) {
      const known = ringPods.others.get(cluster) ?? otherPodsOf(cluster, ringPods.all);
      ringPods.others.set(cluster, known);
      return known;
    },
    isKnown: () => isKnown,
    isPod: (address) => owners.has(address),
    doubts: () => doubts,
  };
}

const DOUBT_BYTES = 500;

function otherPodsOf(cluster: string, all: readonly CensusMember[]): OtherPods {
  const others = all.filter(({ rings = [] }) => rings.length > 0 && rings.every((ring) => ring.cluster !== cluster));
  const byName = groupBy(others, ({ pod }) => [pod.name]);
  return new Map([...byName].map(([name, pods]) => [name, pods.flatMap(({ pod }) => pod.addresses)]));
}

function ringText(rings: CensusMember['rings']): string {
  const names = (rings ?? []).map(({ cluster }) => escapeText(cluster));
  if (names.length === 0) return ', whose ring is not known';
  return ` of the ring${names.length === 1 ? '' : 's'} ${names.join(' and ')}`;
}

function groupBy<T>(all: readonly T[], keysOf: (one: T) => readonly string[]): ReadonlyMap<string, readonly T[]> {
  const groups = new Map<string, T[]>();
  for (const one of all) {
    for (const key of keysOf(one)) {
      const group = groups.get(key);
      if (group === undefined) groups.set(key, [one]);
      else group.push(one);
    }
  }
  return groups;
}
