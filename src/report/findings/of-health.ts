/** The findings about a ring's own health: troubles that it would have without fences too. */
import { groups } from '../../base/process/group-by.ts';
import { pagePathsOf, percentEncoded, prospectOf, RESTART_MAX_S } from '../../control/ring/orphans.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type Finding, found } from './finding.ts';
import { type RingReading, whoAt } from './reading.ts';

/** How long an instance must have been without its member, ms. A member that was given up by mistake is back within the shortest of these. */
const DEAD_AFTER_MS = { stays: 45_000, may_end: RESTART_MAX_S * 1_000, has_pod: Number.POSITIVE_INFINITY } as const;

/** Of findings that explain each other only the cause is given: a wrong address loses the acks, and a member that is apart leaves its instance behind. */
export function healthFindings(reading: RingReading): (Finding | false)[] {
  const { cluster: ring, fences, split, doubt } = reading;
  const all = fences.filter(({ isAppUp }) => isAppUp !== false).map(({ ailments }) => ailments);
  const wrong = groups(
    all.flatMap(({ wrongAddresses }) => wrongAddresses),
    ({ name }) => name,
  ).map(([{ name, advertised }]) => `${escapeText(name)} (${advertised})`);
  if (wrong.length > 0) return [found('wrong_address', { ring, who: wrong.sort() })];
  const [protocol] = all.flatMap(({ otherProtocol }) => otherProtocol ?? []);
  if (protocol !== undefined) return [found('not_gossip', { ring, protocol })];
  if (split !== undefined || doubt !== undefined) return [];
  const unmet = all.flatMap(({ unmet }) => unmet.map((address) => ({ address })));
  const withoutDatagrams = all.flatMap(({ withoutDatagrams }) => withoutDatagrams);
  return [
    unmet.length > 0 && found('never_met', { ring, who: whoAt(reading, unmet) }),
    withoutDatagrams.length > 0 &&
      found('udp_blocked', { ring, who: whoAt(reading, withoutDatagrams), port: reading.lowest.port }),
    deadInstances(reading),
  ];
}

function deadInstances(reading: RingReading): Finding | false {
  const { orphans, missing, oddInstances } = reading;
  if (orphans.length === 0) return false;
  // A pod that is still listed may be starting, or be out of reach. Another ring's instances have a finding of their own.
  const spared = new Set([
    ...missing.map(({ address }) => address),
    ...oddInstances.flatMap(({ kind, ip }) => (kind === 'foreign' ? ip : [])),
  ]);
  const pods = reading.pods();
  const dead = orphans
    .filter((one) => !spared.has(one.ip) && one.silentMs >= DEAD_AFTER_MS[prospectOf(one, one.ring, pods)])
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  if (dead[0] === undefined) return false;
  const { id, ring } = dead[0];
  const [path = '/PAGE', otherPath] = pagePathsOf(ring.key);
  return found('dead_instance', {
    ring: reading.cluster,
    who: dead.map((one) => escapeText(one.id)),
    keys: dead.map((one) => escapeText(one.ring.key)).sort(),
    request: `curl -d forget=${percentEncoded(id)} http://HOST:HTTP_PORT${path}`,
    otherPath,
  });
}
