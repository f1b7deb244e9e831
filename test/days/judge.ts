/** What must hold of a fenced ring beside its twin, by the members' own tables. Pure. */
import type { RingStatus } from '../../src/modes/leader/status.ts';
import { changesMembers, type Kind, type RingName, type Round } from './draw.ts';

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
  /** The members that still run, and that another one has declared dead in this round, once for each time. */
  readonly givenUp: readonly string[];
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
  readonly ring: RingName;
  readonly round: Round;
  /** Whether what lasts for the round, such as a missing image, has been taken back. */
  readonly isUndone: boolean;
  /** Whether the ring began this round at `observe`, or was sent there. */
  readonly wasOpen: boolean;
  readonly hasTls: boolean;
  /** Whether the gateways lack the ring's present key. */
  readonly lacksKey: boolean;
}

/** What is not counted as a fault. A run says how often it met each. */
export const EXCEPTIONS = {
  powerCut: 'what a power cut leaves behind',
  neverMet: 'members that never met',
  beforeFence: 'serf remembers whom a pod met before its fence',
  briefLoss: 'a member was given up and came back, within a named limit',
  newBesideHold: 'a new member is cut off until the gateway of the others starts',
  twinBroken: 'the twin is not whole either',
} as const;

export interface Judgement {
  /** Each begins with the promise that is broken: LOST, FOREIGN or VERDICT. */
  readonly faults: readonly string[];
  readonly exceptions: readonly string[];
  readonly isWhole: boolean;
  /** The ring has lost a member beside a whole twin, and does not say "cut off". */
  readonly isLossUntold: boolean;
  /** The loss is an allowed one, the ring says "cut off", and it is not for `auto` to end it. */
  readonly needsRemedy: boolean;
}

const GATEWAY_AWAY: readonly Kind[] = ['lose-gateway', 'lose-image', 'lose-api', 'cut-power'];

export function judge(sight: Sight, circumstances: Circumstances): Judgement {
  const { fenced, twin, status, freshFromS } = sight;
  const { isUndone, hasTls, wasOpen } = circumstances;
  const has = (...kinds: readonly Kind[]) => happened(circumstances, kinds);
  const faults: string[] = [];
  const exceptions: string[] = [];
  const gaps = gapsIn(fenced, freshFromS);
  const isCutOff = status?.verdict === 'CutOff';
  const isTwinWhole = gapsIn(twin, freshFromS).length === 0;
  // The remedy is to start the gateway, which the round's end does. The ring must be whole after that.
  const awaitsGateway =
    isCutOff &&
    has('lose-image') &&
    hasNewPods(circumstances) &&
    !isUndone &&
    /is down, and the kernel fallback/.test(readyOf(status)?.message ?? '');

  if (gaps.length > 0) {
    if (!isTwinWhole) exceptions.push(EXCEPTIONS.twinBroken);
    else if (awaitsGateway) exceptions.push(EXCEPTIONS.newBesideHold);
    else if (has('restart') && !isCutOff && haveNeverMet(fenced)) exceptions.push(EXCEPTIONS.neverMet);
    else faults.push(`LOST: ${gaps.join('; ')}`);
  }

  const { living, remains } = foreignersIn(fenced, freshFromS);
  const lacksFence = has('lose-image') && hasNewPods(circumstances) && !isUndone;
  if (living.length + remains.length > 0 && !wasOpen && !lacksFence) {
    const isSerf = fenced.tables.every(({ heartbeats }) => heartbeats === undefined);
    if (living.length === 0 && has('cut-power')) exceptions.push(EXCEPTIONS.powerCut);
    else if (living.length === 0 && isSerf && has(...GATEWAY_AWAY) && hasNewPods(circumstances))
      exceptions.push(EXCEPTIONS.beforeFence);
    else faults.push(`FOREIGN: the ring has ${[...living, ...remains].join(', ')}`);
  }

  if (status?.stage === 'observe' && !wasOpen) faults.push('FOREIGN: the ring is open, and nobody has opened it');

  faults.push(...idleFaultsIn(sight, circumstances));

  const isSuspected = status?.findings?.code === 'merge_suspected';
  if (isSuspected && living.length + remains.length === 0)
    faults.push('VERDICT: it suspects a merge, and no table has a foreigner');

  const isLost = faults.some((fault) => fault.startsWith('LOST'));
  const ofWaiting = (fenced.waiting ?? []).length > 0 ? ['PodsWaiting'] : [];
  const fitting = isLost ? ['CutOff'] : [...fittingVerdicts(sight, circumstances), ...ofWaiting];
  if (!fitting.includes(status?.verdict ?? ''))
    faults.push(`VERDICT: it is ${status?.verdict}, and the members' tables say ${fitting.join(' or ')}`);
  const ready = readyOf(status);
  if (isCutOff && (ready?.status !== 'False' || ready.reason !== 'CutOff' || !ready.message.includes('cut off')))
    faults.push(`VERDICT: it is CutOff, but Ready is ${ready?.status} (${ready?.reason}): ${ready?.message}`);

  const isAuto = status?.configured?.stage === 'auto' && status.heldAt === undefined;
  // It stops at accept, which does not help where the fences replace the app's own label.
  const stepsDown = isAuto && remedyIn(ready?.message ?? '')?.command?.[1] !== 'observe';
  const isAllowed = hasTls || (!isUndone && (has('lower') || (has('lose-image') && !stepsDown)));
  return {
    faults,
    exceptions,
    isWhole: gaps.length === 0,
    isLossUntold: isLost && !isCutOff,
    needsRemedy: isLost && isCutOff && isAllowed,
  };
}

/** A ring that is whole again may have lost a member on the way. Waiting does not change that, so it is judged once, at the round's end. */
export function judgeGivenUp(
  { fenced, twin }: Sight,
  circumstances: Circumstances,
): Pick<Judgement, 'faults' | 'exceptions'> {
  if (fenced.givenUp.length === 0 || twin.givenUp.length > 0) return { faults: [], exceptions: [] };
  // After a power cut, the node's members start at new addresses, so they are new to the kernel fallback too.
  const restartsDuringOutage = happened(circumstances, ['cut-power']) && happened(circumstances, ['lose-gateway']);
  // The kernel fallback does not know a member that starts while a fence is down, and fences that are forced two stages
  // apart cut each other off.
  const isNamedLimit =
    circumstances.hasTls ||
    restartsDuringOutage ||
    (happened(circumstances, GATEWAY_AWAY) && hasNewPods(circumstances)) ||
    circumstances.round.some(
      ({ kind, ring, words }) =>
        kind === 'lower' && ring === circumstances.ring && words[0] !== 'label' && words[1] !== 'fleet',
    );
  return isNamedLimit
    ? { faults: [], exceptions: [EXCEPTIONS.briefLoss] }
    : { faults: [`LOST: ${[...new Set(fenced.givenUp)].join(', ')} ran, and was declared dead`], exceptions: [] };
}

/** Findings that say that a pod should be in the ring. */
const MISSING_MEMBER_CODES = ['cut_off', 'split', 'never_met', 'members_missing'];

/** An idle pod is in no table, and the ring does not miss it. Only the pod's own fence can confirm that, if it runs and is near the ring's stage. */
function idleFaultsIn({ fenced, status }: Sight, circumstances: Circumstances): readonly string[] {
  const isUnconfirmed =
    happened(circumstances, ['lower']) || (happened(circumstances, ['lose-image']) && !circumstances.isUndone);
  const findings = isUnconfirmed ? [] : (status?.allFindings ?? []);
  return fenced.idle.flatMap((pod) => {
    if (fenced.tables.some(({ alive }) => alive.some((name) => name.startsWith(`${pod}-`))))
      return `FOREIGN: the ring has the idle pod ${pod}`;
    const missing = findings.find(({ code, text }) => MISSING_MEMBER_CODES.includes(code) && text.includes(pod));
    return missing === undefined ? [] : `VERDICT: it takes the idle pod ${pod} for a member: ${missing.text}`;
  });
}

function fittingVerdicts({ fenced, freshFromS }: Sight, circumstances: Circumstances): readonly string[] {
  const { hasTls, lacksKey, isUndone } = circumstances;
  const isBlind =
    hasTls || lacksKey || fenced.tables.length === 1 || (happened(circumstances, ['lose-image']) && !isUndone);
  const { living, remains } = foreignersIn(fenced, freshFromS);
  const dead = deadInstancesIn(fenced, freshFromS).length > 0 ? ['DeadInstance'] : [];
  const hasGaps = gapsIn(fenced, freshFromS).length > 0;
  // `cut_off` takes precedence over `merged` (docs/oncall/findings.md).
  if (living.length > 0) return ['Merged', 'Unsure', ...(hasGaps ? ['CutOff'] : []), ...dead];
  if (hasGaps) return ['CutOff', 'Split', 'Unsure', 'NoMergeSeen', ...dead];
  if (remains.length > 0 && fenced.tables.some(({ heartbeats }) => heartbeats))
    return ['Merged', 'Unsure', 'NoMergeSeen', ...dead];
  return ['Isolated', 'NoMergeSeen', ...dead, ...(isBlind || remains.length > 0 ? ['Unsure'] : [])];
}

const happened = ({ round, ring }: Circumstances, kinds: readonly Kind[]): boolean =>
  round.some((one) => kinds.includes(one.kind) && (one.ring ?? ring) === ring);

const hasNewPods = ({ round, ring }: Circumstances): boolean =>
  round.some((one) => one.ring === ring && changesMembers(one) && one.kind !== 'rotate-key');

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

/** Whether no member has a trace of those that it lacks. */
function haveNeverMet({ tables }: Side): boolean {
  const hasTrace = ({ gone, heartbeats = {} }: Table, other: Table) =>
    gone.includes(other.name) || other.pod in heartbeats;
  const apart = tables.flatMap((one) =>
    tables.filter(({ name }) => !one.alive.includes(name)).map((other) => hasTrace(one, other)),
  );
  return apart.length > 0 && !apart.includes(true);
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
  readonly spec?: object;
  /** Whether the members are to be restarted afterwards. */
  readonly restarts?: boolean;
}

/** What a reader of the message would do. Undefined if it names nothing that can be done. */
export function remedyIn(message: string): Remedy | undefined {
  if (message.includes('tls.unterminated: pass'))
    return { spec: { tls: { unterminated: 'pass' } }, restarts: /restart/i.test(message) };
  const command = /"(?:kubectl exec -n \S+ \S+ -- )?ringfence ((?:stage|rejoin) [^"]+)"/.exec(message)?.[1];
  return command === undefined ? undefined : { command: command.split(' ') };
}
