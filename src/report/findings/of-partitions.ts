/** The findings about dskit's partition rings, and about key-value entries in gossip that the fences do not read. */

import { wallTime } from '../../base/process/clock.ts';
import { isPresent } from '../../control/ring/members.ts';
import { checkPartitions, type PartitionProblems, type UnownedPartition } from '../../control/ring/partitions.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type Finding, found } from './finding.ts';
import type { RingReading } from './reading.ts';
import type { UnownedFacts } from './table.ts';

export function partitionFindings(reading: RingReading): (Finding | false)[] {
  const { unowned, foreignOwners } = judge(reading);
  const { unreadRings, otherKeys } = reading.partitions;
  // An owner in the other half of a split ring looks dead. That is so even if `wrong_address` replaces `split`.
  const reported = reading.split === undefined ? unowned : [];
  const failing = reported.filter(({ failsQueries }) => failsQueries);
  const inactive = reported.filter(({ failsQueries }) => !failsQueries);
  return [
    failing.length > 0 && found('partition_without_owner', { ring: reading.cluster, ...unownedFacts(failing) }),
    inactive.length > 0 && found('inactive_partition_without_owner', unownedFacts(inactive)),
    foreignOwners.length > 0 &&
      found('foreign_partition_owners', {
        who: foreignOwners.map(({ id }) => escapeText(id)),
        keys: keysOf(foreignOwners),
      }),
    unreadRings.length > 0 &&
      found(
        'partition_ring_unread',
        { keys: keysOf(unreadRings), reasons: unreadRings.map(({ reason }) => reason) },
        '',
      ),
    otherKeys.length > 0 &&
      found('codec_unread', otherKeys.map(({ key, codec }) => `${escapeText(key)} (${escapeText(codec)})`).sort()),
  ];
}

function judge({ partitions: { rings, instances }, members, pods, clock, nowMs }: RingReading): PartitionProblems {
  if (rings.length === 0) return { unowned: [], foreignOwners: [] };
  return checkPartitions(rings, {
    instances,
    members: members
      .filter(isPresent)
      .map(({ member, ownership }) => ({ name: member.name, isForeign: ownership.is === 'foreign' })),
    pods: pods(),
    nowS: wallTime(clock, nowMs) / 1_000,
  });
}

function unownedFacts(partitions: readonly UnownedPartition[]): UnownedFacts {
  return {
    ids: partitions.map(({ id }) => String(id)),
    keys: keysOf(partitions),
    pods: partitions.flatMap(({ pod }) => (pod === undefined ? [] : escapeText(pod))),
    deadOwners: partitions.flatMap(({ deadOwners }) => deadOwners.map((id) => escapeText(id))),
  };
}

function keysOf(rows: readonly { readonly key: string }[]): string[] {
  return rows.map(({ key }) => escapeText(key)).sort();
}
