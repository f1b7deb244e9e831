/** Whether a ring has settled, and whether its status agrees with the members' own tables. harms.ts judges the members. Pure. */
import type { RingStatus } from '../../src/modes/leader/status/status.ts';
import { type Fault, type FaultKind, type Harm, isCausedByFences, isCutOffNow, mustEnd } from './harms.ts';

/** What one member knows. */
export interface Table {
  readonly pod: string;
  readonly name: string;
  readonly alive: readonly string[];
  /** Of serf: the members that have failed or left. */
  readonly gone: readonly string[];
  /** Of dskit: the last heartbeat of each ring instance, in seconds since the epoch. */
  readonly heartbeats?: Readonly<Record<string, number>>;
  /** Of dskit: the member is no ingester, so it has no heartbeat in those tables. */
  readonly lacksInstance?: boolean;
}

export interface Side {
  /** The names of its pods are this and a number. */
  readonly name: string;
  /** Of the pods that gossip. */
  readonly tables: readonly Table[];
  /** The pods that have the members' labels and never gossip. */
  readonly idle: readonly string[];
  /** The pods whose init container is waiting for a fence. */
  readonly waiting?: readonly string[];
}

export interface Sight {
  readonly fenced: Side;
  readonly twin: Side;
  readonly status:
    | Pick<
        RingStatus,
        'verdict' | 'findings' | 'allFindings' | 'signals' | 'conditions' | 'stage' | 'goal' | 'configured' | 'heldAt'
      >
    | undefined;
  /** A heartbeat from before this second does not show that gossip arrives. */
  readonly freshFromS: number;
}

export interface Circumstances {
  readonly ring: string;
  readonly injected: readonly Fault[];
  /** The present harms of the ring and its twin. */
  readonly harms: readonly Harm[];
  /** A member that is cut off in one direction is declared dead and returns in turn, so the tables are whole at times. */
  readonly recentDeaths: readonly Harm[];
  /** Whether what lasts for the round, such as a missing image, has been taken back. */
  readonly isUndone: boolean;
  /** Whether the gateways lack the ring's present key. */
  readonly lacksKey: boolean;
}

export interface Judgement {
  /** Each begins with the promise that is broken: LOST, FOREIGN or VERDICT. */
  readonly faults: readonly string[];
  readonly isWhole: boolean;
  /** The ring has lost a member because of its fences, and does not say "cut off". */
  readonly isLossUntold: boolean;
  /** The loss is an allowed one, and the ring says "cut off". */
  readonly needsRemedy: boolean;
}

export function judge(sight: Sight, circumstances: Circumstances): Judgement {
  const { fenced, status, freshFromS } = sight;
  const { ring, harms, injected } = circumstances;
  const faults = [...mustEnd(ring, harms, injected)];
  const mustSayCutOff = isCutOffNow(ring, harms, injected);
  const isCutOff = status?.verdict === 'CutOff';
  const { living, remains } = foreignersIn(fenced, freshFromS);

  if (status?.stage === 'observe' && !has(circumstances, 'at_observe'))
    faults.push('FOREIGN: the ring is at observe, and nobody has asked for that');

  faults.push(...idleFaultsIn(sight, circumstances));

  const isSuspected = status?.findings?.code === 'merge_suspected';
  if (isSuspected && living.length + remains.length === 0)
    faults.push('VERDICT: it suspects a merge, and no table has a foreigner');

  const isLost = faults.some((fault) => fault.startsWith('LOST'));
  const ofWaiting = (fenced.waiting ?? []).length > 0 ? ['PodsWaiting'] : [];
  const ofDeath = isCausedByFences(circumstances.recentDeaths, injected) ? ['CutOff'] : [];
  const fitting = mustSayCutOff ? ['CutOff'] : [...fittingVerdicts(sight, circumstances), ...ofWaiting, ...ofDeath];
  if (!fitting.includes(status?.verdict ?? ''))
    faults.push(`VERDICT: it is ${status?.verdict}, and the members' tables say ${fitting.join(' or ')}`);
  const ready = readyOf(status);
  if (isCutOff && (ready?.status !== 'False' || ready.reason !== 'CutOff' || !ready.message.includes('cut off')))
    faults.push(`VERDICT: it is CutOff, but Ready is ${ready?.status} (${ready?.reason}): ${ready?.message}`);

  const needsHelp = has(circumstances, 'stages_apart') || has(circumstances, 'gateway_down');
  const isAllowed = needsHelp && !circumstances.isUndone;
  return {
    faults,
    isWhole: gapsIn(fenced, freshFromS).length === 0,
    isLossUntold: mustSayCutOff && !isCutOff,
    needsRemedy: isLost && isCutOff && isAllowed,
  };
}

/** Findings that say that a pod should be in the ring. */
const MISSING_MEMBER_CODES = ['cut_off', 'split', 'never_met', 'members_missing'];

/** An idle pod is in no table, and the ring does not miss it. Only the pod's own fence can confirm that, if it runs and is near the ring's stage. */
function idleFaultsIn({ fenced, status }: Sight, circumstances: Circumstances): readonly string[] {
  const isUnconfirmed = has(circumstances, 'stages_apart') || has(circumstances, 'gateway_down');
  const findings = isUnconfirmed ? [] : (status?.allFindings ?? []);
  return fenced.idle.flatMap((pod) => {
    if (fenced.tables.some(({ alive }) => alive.some((name) => name.startsWith(`${pod}-`))))
      return `FOREIGN: the ring has the idle pod ${pod}`;
    const missing = findings.find(({ code, text }) => MISSING_MEMBER_CODES.includes(code) && text.includes(pod));
    return missing === undefined ? [] : `VERDICT: it takes the idle pod ${pod} for a member: ${missing.text}`;
  });
}

function fittingVerdicts({ fenced, freshFromS }: Sight, circumstances: Circumstances): readonly string[] {
  const isUnreadable = has(circumstances, 'tls') || circumstances.lacksKey;
  const isBlind = isUnreadable || fenced.tables.length === 1 || has(circumstances, 'gateway_down');
  const { living, remains } = foreignersIn(fenced, freshFromS);
  const dead = deadInstancesIn(fenced, freshFromS).length > 0 ? ['DeadInstance'] : [];
  const hasGaps = gapsIn(fenced, freshFromS).length > 0;
  // `cut_off` takes precedence over `merged` (docs/oncall/findings.md).
  if (living.length > 0) return ['Merged', 'Unsure', ...(hasGaps ? ['CutOff'] : []), ...dead];
  if (hasGaps) return ['CutOff', 'Split', 'Unsure', 'NoMergeSeen', ...dead];
  if (remains.length > 0 && fenced.tables.some(({ heartbeats }) => heartbeats))
    return ['Merged', 'Unsure', 'NoMergeSeen', ...dead];
  const ofTls = has(circumstances, 'tls') ? ['AddressOnly'] : [];
  return ['Isolated', 'NoMergeSeen', ...ofTls, ...dead, ...(isBlind || remains.length > 0 ? ['Unsure'] : [])];
}

/** Whether such a fault touches the ring or a node, and has not ended. */
export function has({ ring, injected }: Circumstances, kind: FaultKind): boolean {
  const active = injected.filter(({ untilMs }) => untilMs === Number.POSITIVE_INFINITY);
  return active.some((fault) => fault.kind === kind && (fault.ring ?? ring) === ring);
}

export const readyOf = (status: Sight['status']) => status?.conditions.find(({ type }) => type === 'Ready');

/** Empty for a whole ring. */
export function gapsIn({ tables }: Side, freshFromS: number): readonly string[] {
  return tables.flatMap(({ pod, alive, heartbeats }) => {
    const isHeard = (other: Table) =>
      heartbeats === undefined || other.lacksInstance || (heartbeats[other.pod] ?? 0) >= freshFromS;
    return tables.flatMap((other) => {
      if (!alive.includes(other.name)) return `${pod} lacks ${other.pod}`;
      return isHeard(other) ? [] : `${pod} has no fresh heartbeat of ${other.pod}`;
    });
  });
}

/** The instances that a member of dskit lists although their heartbeats have ended. */
export function deadInstancesIn({ tables }: Side, freshFromS: number): readonly string[] {
  const running = new Set(tables.map(({ pod }) => pod));
  const instances = tables.flatMap(({ heartbeats = {} }) => Object.entries(heartbeats));
  return instances.flatMap(([id, atS]) => (atS < freshFromS && !running.has(id) ? id : []));
}

/** Findings that say that the network between members is faulty. */
export const NETWORK_CODES = ['udp_blocked', 'member_unreachable', 'member_flapping'];

/** No operation of an ordinary day causes these, so each is a false alarm, however briefly it is active. */
const NEVER_CAUSED = [
  ...NETWORK_CODES,
  'wrong_address',
  'wrong_instance_address',
  'duplicate_instance_id',
  'members_behind_nat',
  'not_gossip',
];

export function falseAlarmsIn({ status }: Sight): readonly string[] {
  const alarms = (status?.allFindings ?? []).filter(({ code }) => NEVER_CAUSED.includes(code));
  return alarms.map(({ text }) => `VERDICT: a false alarm: ${text}`);
}

/** `remains` are serf's failed members, and dskit's instances whose heartbeats no longer arrive. */
export function foreignersIn(
  { name, tables }: Side,
  freshFromS: number,
): Record<'living' | 'remains', readonly string[]> {
  const foreign = (names: readonly string[]) => [...new Set(names)].filter((one) => !one.startsWith(`${name}-`));
  const instances = tables.flatMap(({ heartbeats = {} }) => Object.entries(heartbeats));
  const beating = instances.filter(([, atS]) => atS >= freshFromS).map(([id]) => id);
  const living = foreign([...tables.flatMap(({ alive }) => alive), ...beating]);
  const known = foreign([...tables.flatMap(({ gone }) => gone), ...instances.map(([id]) => id)]);
  return { living, remains: known.filter((one) => !living.includes(one)) };
}

/** Whether what this round has left would be held against the next. A twin may keep dead foreigners, unless a power cut has brought it those of running rings. */
export function isSpoilt({ fenced, twin, freshFromS }: Sight): boolean {
  const foreigners = (side: Side) => Object.values(foreignersIn(side, freshFromS)).flat();
  const isBroken = [fenced, twin].some((side) => gapsIn(side, freshFromS).length > 0);
  const hasLeftovers = foreigners(fenced).length + deadInstancesIn(fenced, freshFromS).length > 0;
  return isBroken || hasLeftovers || foreigners(twin).some((name) => !name.startsWith('heir-'));
}

export interface Remedy {
  /** The arguments of `ringfence`. */
  readonly command?: readonly string[];
}

/** What a reader of the message would do. Undefined if it names nothing that can be done. */
export function remedyIn(message: string): Remedy | undefined {
  const command = /"(?:kubectl exec -n \S+ \S+ -- )?ringfence ((?:stage|rejoin) [^"]+)"/.exec(message)?.[1];
  return command === undefined ? undefined : { command: command.split(' ') };
}
