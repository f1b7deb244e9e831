/**
 * Formats the problems that control/ring/partitions.ts finds in dskit's partition rings. Also lists the KV keys that
 * the check did not read. No I/O.
 */

import { groups } from '../../base/process/group-by.ts';
import { checkPartitions, type UnownedPartition } from '../../control/ring/partitions.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { UNOWNED_PARTITION_ADVICE } from '../../report/findings/table.ts';
import { sentences } from '../../report/findings/words.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import type { InstanceFacts } from './instances.ts';
import type { ListedMember } from './pages.ts';
import { someOf } from './some-of.ts';

const SEE_MANUAL = 'See docs/oncall/partition-rings.md.';

/** `foreignMembers` is the subset of `facts.members` that is known to belong to another ring. */
export function partitionVerdict(
  facts: InstanceFacts,
  foreignMembers: ReadonlySet<ListedMember>,
): { readonly findings: readonly CheckFinding[]; readonly notes: readonly string[] } {
  const { partitionRings, whyPartitionsUnread, otherKeys, areMembersWrong } = facts;
  const instances =
    partitionRings.length === 0 ? [] : facts.rings.flatMap((ring) => (ring.isUnused ? [] : ring.instances));
  const problems = checkPartitions(partitionRings, {
    instances: instances.map((instance) => ({
      id: instance.id,
      heartbeatS: instance.heartbeatS,
      hasLeft: false,
      isForeign: facts.ownerOf(instance) !== undefined,
    })),
    members: facts.members.map((member) => ({ name: member.name, isForeign: foreignMembers.has(member) })),
    pods: facts.pods,
    nowS: facts.nowS,
  });
  // A partition's owner can look dead merely because it is cut off, or because the ring has split in two. In those
  // cases, do not report that a partition has no owner.
  const unowned = areMembersWrong ? [] : problems.unowned;
  const failing = unowned.filter(({ failsQueries }) => failsQueries);
  const inactive = unowned.filter(({ failsQueries }) => !failsQueries);
  const foreign = problems.foreignOwners.map(({ id, key }) => `${escapeText(id)} in ${escapeText(key)}`);
  const others = otherKeys.map(({ key, codec }) => `${escapeText(key)} (${escapeText(codec)})`);
  const findings = [
    ...groups(failing, ({ key }) => key).map(unownedFinding),
    foreign.length > 0 &&
      findingOf(
        'foreign_partition_owners',
        `Its partition rings have owners from another cluster: ${someOf(foreign)}. Forgetting an instance does not remove it as a partition owner. Check that one of your own instances also owns each partition. ${SEE_MANUAL}`,
      ),
    whyPartitionsUnread !== undefined &&
      findingOf('partition_ring_unread', `Some of its partition rings could not be read: ${whyPartitionsUnread}.`),
  ];
  const notes = [
    ...groups(inactive, ({ key }) => key).map(
      (same) =>
        `${unownedText(same)}. That is normal for an inactive partition after a scale-down. However, the app still queries a partition for a lookback period after it becomes inactive, and those queries fail.`,
    ),
    others.length > 0 &&
      `The check skipped KV keys that hold neither a hash ring nor a partition ring: ${someOf(others)}.`,
  ];
  return { findings: findings.filter((one) => one !== false), notes: notes.filter((one) => one !== false) };
}

/** Partitions that have no live owner. All of them are stored under the same KV key. */
type Unowned = readonly [UnownedPartition, ...UnownedPartition[]];

function unownedText(partitions: Unowned): string {
  const ids = someOf(partitions.map(({ id }) => String(id)));
  const where = `in ${escapeText(partitions[0].key)}`;
  return partitions.length === 1
    ? `Partition ${ids} ${where} has no live owner`
    : `Partitions ${ids} ${where} have no live owner`;
}

/** This finding offers no command, because no request to the app would fix the failing queries. */
function unownedFinding(partitions: Unowned): CheckFinding {
  const pods = partitions.flatMap(({ pod }) => pod ?? []);
  const podless = partitions.filter(({ pod }) => pod === undefined);
  const deadOwners = podless.flatMap((one) => one.deadOwners.map((id) => escapeText(id)));
  return findingOf(
    'partition_without_owner',
    sentences(
      `${unownedText(partitions)}, so queries for recent data fail.`,
      pods.length > 0 && `Find out why ${someOf(pods)} ${pods.length === 1 ? 'has' : 'have'} not joined.`,
      podless.length > 0 && UNOWNED_PARTITION_ADVICE,
      deadOwners.length > 0 &&
        `A partition cannot be deleted while a dead owner is still registered: ${someOf(deadOwners)}.`,
      SEE_MANUAL,
    ),
  );
}
