/** Derives the symptoms of running members from the history of failures. No I/O. */
import type { FailureKind } from '../../core/gossip/history/kinds.ts';
import type { FailureSeries, PeerHistory } from '../../core/gossip/history/peer-history.ts';
import { isAliveOrSuspect, type Member, REAPED_MS } from '../../core/gossip/members.ts';
import type { AffectedMember, FlappingMember, Symptoms } from './symptoms.ts';

/** An unhealthy app suspects another member within this time. */
const NEXT_SUSPICION_MS = 60_000;

type MemberByName = (name: string) => Member | undefined;

export function memberSymptoms(
  history: PeerHistory,
  memberByName: MemberByName,
  nowMs: number,
): Omit<Symptoms, 'absent' | 'recurringAbsences' | 'justReturned' | 'failedJoins' | 'blocked'> {
  // A rolling restart makes one member after another refuse or reset connections, so only stalls are combined.
  const failing = history.lastingTogether('exchange', ({ detail }) => detail.result === 'stalled');
  return {
    unmerged: membersOf(history.lasting('unmerged'), () => ({})),
    repeatedJoins: membersOf(history.lasting('repeatedJoin'), () => ({})),
    flapping: history.lasting('suspicion').flatMap((series) => flappingOf(series, memberByName, nowMs) ?? []),
    wronglySuspected: wronglySuspected(history, nowMs),
    unreachable: membersOf(history.lasting('dial'), ({ cause }) => ({ result: 'unreachable' as const, cause })),
    failingPeers: membersOf(failing, ({ result }) => ({ result })),
    retriedPings: membersOf(history.lasting('retriedPing'), () => ({})),
    withoutDatagrams: membersOf(history.lastingTogether('lostDatagram'), () => ({})),
  };
}

function membersOf<Kind extends FailureKind, More>(
  all: readonly FailureSeries<Kind>[],
  describe: (detail: FailureSeries<Kind>['detail']) => More,
): (AffectedMember & More)[] {
  return all.flatMap(({ member, firstMs, detail }) => {
    if (member === undefined) return [];
    return { name: member.name, address: member.address, port: member.port, sinceMs: firstMs, ...describe(detail) };
  });
}

function flappingOf(
  series: FailureSeries<'suspicion'>,
  memberByName: MemberByName,
  nowMs: number,
): FlappingMember | undefined {
  const { incarnation, previousMs, accusers, unknownAccuser } = series.detail;
  const member = series.member && memberByName(series.member.name);
  if (member === undefined) return undefined;
  const mayReturn = member.state === 'dead' && nowMs - member.stateSinceMs <= REAPED_MS;
  // The last suspicion may be right, so it counts only once the member has refuted it.
  const isRefuted = member.incarnation > incarnation;
  if (!(isAliveOrSuspect(member) || mayReturn) || (!isRefuted && series.lastingMs === series.lastMs)) return undefined;
  return {
    name: member.name,
    address: member.address,
    port: member.port,
    sinceMs: series.firstMs,
    count: isRefuted ? series.count : series.count - 1,
    lastMs: isRefuted ? series.lastMs : previousMs,
    accusers: [...accusers].sort(),
    hasUnknownAccuser: unknownAccuser !== undefined && memberByName(unknownAccuser) === undefined,
  };
}

/** An app whose pings get no acks probes rarely, and accuses one member at a time. So none of them flaps. */
function wronglySuspected(history: PeerHistory, nowMs: number): readonly AffectedMember[] {
  const latestMs = Math.max(...history.all('suspicionByApp').map(({ lastMs }) => lastMs));
  if (nowMs - latestMs > NEXT_SUSPICION_MS) return [];
  // The refutation of the last suspicion may arrive only with the next push/pull.
  const isWrong = ({ member, detail, lastMs }: FailureSeries<'suspicionByApp'>) =>
    member !== undefined &&
    isAliveOrSuspect(member) &&
    (member.incarnation > detail.incarnation || lastMs === latestMs);
  return membersOf(history.lastingTogether('suspicionByApp', isWrong).filter(isWrong), () => ({}));
}
