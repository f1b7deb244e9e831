/**
 * Queries the admin APIs at the members' addresses, to learn each fence's stage and the name of its app.
 *
 * The queries need no token. Our fence queries members that are on the allowlist. It also queries known pods that are
 * not on the allowlist, for example because DNS does not list them yet. A response is trusted only if it comes from a
 * fence of our ring (`isOfRing`), and has the member name that gossip lists for that address.
 */

import { randomUUID } from 'node:crypto';
import { type IncomingMessage, request } from 'node:http';
import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod';
import type { Clock } from '../../base/process/clock.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { parseJson } from '../../base/process/json.ts';
import { PEER_PORTS_MAX } from '../../core/gossip/other-ports.ts';
import { readPodRef } from '../../core/policy/allowances.ts';
import { REJECT_REASONS, type RejectReason } from '../../core/policy/reason.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { formatAddress, parseAddress } from '../../core/protocol/address.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import type { Network } from '../../proxy/network.ts';
import { STEP_KINDS } from '../adoption/manual-step.ts';
import { REPORTED_SETTINGS, type ReportedCommand } from '../adoption/missed-command.ts';
import type { Evidence, FenceProblem, FenceReport } from '../adoption/readiness/evidence.ts';
import type { PeerStage } from '../adoption/start/peer-stages.ts';
import { BRIEF_ADOPTION_PATH, type PeerFence, peerFenceSchema } from '../api/peer-fence.ts';
import { evidenceOf, isComplete, readResponse } from '../api/read.ts';
import { ANSWER_SIGNATURE_HEADER, isAnswerSigned } from './answer-signature.ts';
import { ProbeRotation } from './rotation.ts';
import { createRounds, ROUND_TARGETS_MAX, visitNow } from './rounds.ts';
import { createSingleFlight, noSharing, type Share } from './shared-answers.ts';

export const FLEET_IN_FLIGHT_MAX = 16;

export const STARTUP_QUERIES_MAX = 8;
export const STARTUP_WAIT_MS = 2_000;

/**
 * Used instead of STARTUP_WAIT_MS if the leader has reported the ring's stages. Direct responses from the other fences
 * are more recent than the leader's report, but a NetworkPolicy may block them.
 */
export const STARTUP_WAIT_WITH_LEADER_MS = 200;

/**
 * All fences of a ring change stage within this time of each other. So if a peer's fence is queried less than this long
 * after our own stage change, it may still report the old stage.
 */
export const STEP_SPREAD_MS = 2_000;

/**
 * The limits of `recheck`, which queries the other fences again before the status is shown: how many addresses it
 * queries, how long it waits, and the maximum age of a cached response that it accepts instead of a query.
 */
export const RECHECK = { addresses: 64, waitMs: 500, freshMs: 200 } as const;

type OwnRing = Pick<FenceConfig, 'cluster' | 'installation' | 'label' | 'isLabelShared' | 'takesAppLabel'>;

type Member = Pick<Evidence, 'address'> & Partial<Pick<Evidence, 'name' | 'state' | 'changedMs' | 'listed'>>;

interface FleetOptions {
  readonly clock: Clock;
  /**
   * `intervalMs`, `quota` and `responseTtlMs` set the pace of the periodic queries (fence/pace.ts). The queries run in
   * rounds, and each round takes `intervalMs`. A round queries every address whose member has changed, or all addresses
   * if our own stage has changed. It also queries up to `quota` other addresses. A response stays valid for
   * `responseTtlMs`.
   */
  intervalMs(): number;
  quota(): number;
  responseTtlMs(): number;
  canPostponeRound?(sinceMs: number): boolean;
  /** Called when a response differs from the previous one. */
  onChange?(): void;
  stage(): Stage;
  /** When our own fence entered that stage. */
  stageSinceMs(): number;
  /** The address of a member that blocks the next stage. It is queried in every round. */
  firstBlocker?(): string | undefined;
  /** Queries the admin API at an address. Has a timeout and never rejects. */
  ask(address: string): Promise<AdminAnswer>;
  /**
   * What the leader has collected about the ring's fences. This data replaces the periodic queries. Our fence also
   * falls back to it when it cannot reach another fence.
   */
  readonly leader?: {
    stages(): readonly Stage[];
    fencesAt(address: string): AdminAnswer | undefined;
    gatheredMs(): number;
  };
  /**
   * If true, a starting fence waits only STARTUP_WAIT_WITH_LEADER_MS for responses, even if the leader has not reported
   * any stage.
   */
  isHurried?(): boolean;
  /** Whether the ring may have fences that the leader does not know of. Defaults to false. */
  mayHaveOtherFences?(): boolean;
  /** Shares responses with the ring's other fences in this process. */
  readonly share?: Share;
  /**
   * Like `share`, but for the queries that `recheck` sends before the status is shown. Our fence reuses a response only
   * if it is younger than RECHECK.freshMs and newer than our last stage change.
   */
  readonly shareFresh?: Share;
  ring(): OwnRing;
  /** Returns the other members. It is called at the start of each round, and once a second while there are none. */
  targets(): readonly Member[];
  /** Whether our fence may query the address now. No other address is queried. */
  admits(address: string): boolean;
}

export interface Fleet {
  /**
   * Returns the last response from the fence of member `name` at `address`. Returns undefined if that fence has not
   * been queried within `responseTtlMs`, or if `targets` no longer lists the address.
   */
  report(address: string, name: string | undefined): FenceReport | undefined;
  /** Whether a query to `address` has completed, however long ago. False once `targets` no longer lists the address. */
  asked(address: string): boolean;
  /**
   * Returns the stages of our ring's fences at `addresses`. A fence calls this while it starts. The method queries the
   * first STARTUP_QUERIES_MAX allowed addresses, and resolves within STARTUP_WAIT_MS. It does not check member names.
   * A caller that cannot wait for the slowest response can pass `onAnswer`, which is called as each response arrives.
   */
  queryStages(
    addresses: readonly string[],
    onAnswer?: (answers: readonly PeerStage[]) => void,
  ): Promise<readonly PeerStage[]>;
  /**
   * Queries up to FLEET_IN_FLIGHT_MAX new addresses. An address is new if it has never been queried, or if a member has
   * become alive there since the last query. Resolves once the addresses have responded. Never rejects.
   */
  queryNewMembers(members: readonly Member[]): Promise<void>;
  /** Whether a fence of the ring at `address` last reported that its app is isolated. */
  isIsolatedAt(address: string): boolean;
  /**
   * The stages of the ring's other fences, each listed once. A fence counts only if it has our label, knows its stage,
   * and has a gossip port that is in use.
   */
  gossipingStages(): readonly Stage[];
  /** Whether one of those fences intercepts `port`. A fence that does not report its ports counts too. */
  isGossipPort(port: number): boolean;
  /** The apps of the other fences, according to each fence's last response. */
  fencedMembers(): readonly FencedMember[];
  /**
   * Repeats the queries to two groups of addresses: those where a fence responded last time, and those whose last
   * result is older than two rounds. Resolves when all queries are done, or after REFRESH_WAIT_MS. Never rejects.
   */
  refresh(): Promise<void>;
  /**
   * Refreshes the data before the status is shown. It queries an address if the last response showed no fence there, or
   * a fence at a different stage than ours. So it sends nothing if every member has a fence at our stage. Resolves
   * within RECHECK.waitMs to whether any response was stored since the previous call, also by a periodic query. If so,
   * the caller must discard what it has cached from earlier responses. Never rejects.
   */
  recheck(): Promise<boolean>;
  start(): void;
  stop(): void;
}

export interface FencedMember {
  readonly member: string;
  readonly address: string;
  /** The label of the member's ring. Undefined for our own ring. */
  readonly label: Uint8Array | undefined;
  readonly atMs: number;
}

interface DatedAnswer {
  readonly answer: AdminAnswer;
  /**
   * When the query was sent. If the response came through the leader or another fence, this can be long before our
   * fence received it.
   */
  readonly askedMs: number;
}

interface Answered extends DatedAnswer {
  /** When our own fence received the response. */
  readonly atMs: number;
  /** Whether the latest query to the address timed out, so that this older response was kept instead. */
  readonly missed: boolean;
}

/** Creates the periodic queries to the other fences. At most ROUND_TARGETS_MAX responses are kept. */
export function createFleet(options: FleetOptions): Fleet {
  const { clock, intervalMs, ask, leader, share = noSharing, shareFresh = noSharing, ring, targets, admits } = options;
  const answers = new Map<string, Answered>();
  const turns = new ProbeRotation();
  /** Whether a response was stored since the last `recheck`. */
  let hasNewAnswers = false;
  const keep = (address: string, answered: Answered): void => {
    answers.set(address, answered);
    hasNewAnswers = true;
  };
  /**
   * Returns the stage of our ring's fence in a response. Returns undefined if that fence is still starting. Also
   * returns undefined if that fence's app has opened the gossip port, but the fence does not know the app's member name
   * yet.
   */
  const stageIn = (answer: AdminAnswer | undefined): Stage | undefined =>
    fencesOfRing(answer, ring()).find((one) => !one.starting && (one.member !== null || one.isUnused))?.stage;

  /**
   * Whether a peer's fence may report a different stage than ours only because its response is out of date. This
   * applies if the query was sent before our own stage change, or less than STEP_SPREAD_MS after it.
   */
  const isOutdated = ({ askedMs }: DatedAnswer, stage: Stage): boolean =>
    stage !== options.stage() && askedMs < options.stageSinceMs() + STEP_SPREAD_MS;

  /**
   * Returns the leader's data about the fences at the address, or undefined if the leader has none. If our fence has a
   * newer response from those fences than the leader does, returns that response instead.
   */
  const fromRoster = (address: string): DatedAnswer | undefined => {
    const answer = leader?.fencesAt(address);
    if (leader === undefined || answer === undefined) return undefined;
    const last = answers.get(address);
    const askedMs = leader.gatheredMs();
    return last?.answer.outcome === 'fences' && last.askedMs > askedMs ? last : { answer, askedMs };
  };

  const askFence = (address: string, through: Share): Promise<DatedAnswer> =>
    through(`fence ${address}`, async () => {
      const askedMs = clock.now();
      return { answer: await ask(address), askedMs };
    });

  const visit = async (address: string, through: Share = noSharing): Promise<void> => {
    // The allowlist may have changed since the round began.
    if (!admits(address)) return;
    const asked = await askFence(address, through);
    store(address, asked.answer.outcome === 'fences' ? asked : (fromRoster(address) ?? asked));
  };

  const store = (address: string, { answer, askedMs }: DatedAnswer): void => {
    const before = answers.get(address);
    if (!isDeepStrictEqual(answer, before?.answer)) options.onChange?.();
    // A ring's fences change stage together. So if the responding fence was at the same stage as ours and is now at a
    // different one, the other fences may have changed stage too. Query them all again.
    if (stageIn(before?.answer) === options.stage() && (stageIn(answer) ?? options.stage()) !== options.stage())
      turns.reset();
    const late = answer.outcome === 'unknown' && answer.problem === 'timeout';
    // A query to a busy machine may time out once. So keep the last response, with its original age, until a second
    // consecutive timeout.
    const keeps = late && before?.answer.outcome === 'fences' && !before.missed;
    keep(address, keeps ? { ...before, missed: true } : { answer, askedMs, atMs: clock.now(), missed: false });
  };

  /** Stores the leader's data about the address in `answers`. Returns false if the leader has none. */
  const copyRoster = (address: string): boolean => {
    const roster = fromRoster(address);
    if (roster !== undefined) keep(address, { atMs: clock.now(), missed: false, ...roster });
    return roster !== undefined;
  };

  /**
   * Whether to query an address again before the status is shown. An address is skipped if its last query had the
   * outcome `unknown`, such as a timeout. That address may have no fence at all, and another query may hang.
   */
  const needsRecheck = ({ answer, askedMs }: Answered): boolean => {
    const isFresh = askedMs > options.stageSinceMs() && clock.now() - askedMs < RECHECK.freshMs;
    return answer.outcome !== 'unknown' && stageIn(answer) !== options.stage() && !isFresh;
  };

  const recheck = async (): Promise<boolean> => {
    const due = [...answers]
      .filter(([, answered]) => needsRecheck(answered))
      .sort(([, a], [, b]) => a.askedMs - b.askedMs)
      .slice(0, RECHECK.addresses)
      .map(([address]) => address);
    if (due.length > 0) {
      await visitNow(due, {
        clock,
        inFlightMax: FLEET_IN_FLIGHT_MAX,
        waitMs: RECHECK.waitMs,
        visit: (address) => visit(address, shareFresh),
      });
    }
    const result = hasNewAnswers;
    hasNewAnswers = false;
    return result;
  };
  const once = createSingleFlight<boolean>();

  const rounds = createRounds<string>({
    clock,
    intervalMs,
    canPostponeRound: options.canPostponeRound,
    inFlightMax: FLEET_IN_FLIGHT_MAX,
    begin() {
      const admitted = targets().filter(({ address }) => admits(address));
      const members = groupBy(admitted.slice(0, ROUND_TARGETS_MAX), ({ address }) => address);
      for (const address of answers.keys()) if (!members.has(address)) answers.delete(address);
      const stage = options.stage();
      const blocker = options.firstBlocker?.();
      const candidates = [...members].flatMap(([address, here]) => {
        if (copyRoster(address)) return [];
        const last = answers.get(address);
        const known = `${stage} ${here.map(({ name, changedMs, listed }) => `${name} ${changedMs} ${listed}`)}`;
        return {
          key: address,
          known,
          isDue: address === blocker,
          isAsExpected: stageIn(last?.answer) === stage && !last?.missed,
        };
      });
      const asked = [...turns.next(candidates, options.quota())];
      return asked.length === 0 && members.size > 0 ? undefined : asked;
    },
    async visit(address) {
      const roster = fromRoster(address);
      if (roster === undefined) await visit(address, share);
      else if (admits(address)) store(address, roster);
    },
  });

  /** The leader only repeats what its own fences report, and `observe` may be their default. */
  const stagesFromLeader = (): readonly PeerStage[] => {
    const stages = leader?.stages() ?? [];
    if (stages.includes('observe') && options.mayHaveOtherFences?.())
      return [{ stage: 'observe', status: 'provisional' }];
    return stages.map((stage) => ({ stage, status: 'known' }));
  };

  const gossipingFences = (): readonly AnsweredFence[] => {
    const label = hexOf(ring().label);
    return [...answers.values()]
      .filter(({ atMs }) => clock.now() - atMs <= options.responseTtlMs())
      .flatMap(({ answer }) => fencesOfRing(answer, ring()))
      .filter((fence) => fence.label === label && !fence.starting && !fence.isUnused);
  };

  return {
    report(address, name) {
      const answered = answers.get(address);
      // If many addresses hang, a round takes minutes, so a response can expire before it is renewed.
      if (answered === undefined || clock.now() - answered.atMs > options.responseTtlMs()) return undefined;
      const { answer, atMs } = answered;
      if (answer.outcome !== 'fences') return { atMs, ...answer };
      const found = fenceOf(answer.fences, ring(), name);
      // A bypassed fence may never learn its member's name, so any fence of the ring at this address counts.
      const isBypassed = fencesOfRing(answer, ring()).some((fence) => fence.isBypassed);
      const common = { atMs, ...(isBypassed && { isBypassed }) };
      if ('problem' in found) return { outcome: 'unknown', ...found, ...common };
      // The leader's data omits the installation, because it covers only our own.
      const { stage, starting, podUid, installation = ring().installation } = found.fence;
      return {
        outcome: 'fence',
        stage,
        starting,
        ...common,
        ...(podUid !== undefined && installation === ring().installation && { isOwnGateway: true }),
        ...(found.fence.ports && { ports: found.fence.ports }),
        ...(isOutdated(answered, stage) && { isOutdated: true }),
      };
    },
    asked: (address) => answers.has(address),
    queryStages(addresses, onAnswer) {
      const asked = [...new Set(addresses)].filter(admits).slice(0, STARTUP_QUERIES_MAX);
      const stages: PeerStage[] = [];
      const roster = stagesFromLeader();
      return new Promise((resolve) => {
        const end = () =>
          resolve(stages.some(({ status }) => status === 'known') ? [...stages] : [...stages, ...roster]);
        const cancel = clock.after(
          roster.length > 0 || options.isHurried?.() ? STARTUP_WAIT_WITH_LEADER_MS : STARTUP_WAIT_MS,
          end,
        );
        const each = asked.map(async (address) => {
          // Limit the fences of one address, because the caller keeps them all.
          const ours = fencesOfRing(await ask(address), ring()).slice(0, STARTUP_QUERIES_MAX);
          const answered = ours.map((fence) => peerStageOf(fence, address));
          stages.push(...answered);
          onAnswer?.(answered);
        });
        void Promise.allSettled(each).then(() => {
          cancel();
          end();
        });
      });
    },
    async queryNewMembers(members) {
      const isNew = ({ address, state, changedMs = 0 }: Member): boolean =>
        (answers.get(address)?.atMs ?? -1) < (state === 'alive' ? changedMs : 0);
      const fresh = [...new Set(members.filter(isNew).map(({ address }) => address))].filter(admits);
      // Addresses that were never queried come first. When a network partition ends, a hundred known members may return
      // at once, and their queries must not delay the detection of a foreign member.
      fresh.sort((a, b) => Number(answers.has(a)) - Number(answers.has(b)));
      await Promise.all(fresh.slice(0, FLEET_IN_FLIGHT_MAX).map((address) => visit(address)));
    },
    isIsolatedAt(address) {
      const answer = leader?.fencesAt(address) ?? answers.get(address)?.answer;
      return fencesOfRing(answer, ring()).some((fence) => fence.isAppAlone);
    },
    gossipingStages() {
      const fences = gossipingFences();
      return STAGES.filter((stage) => fences.some((fence) => fence.stage === stage));
    },
    isGossipPort: (port) => gossipingFences().some(({ ports }) => ports?.includes(port) ?? true),
    fencedMembers() {
      return [...answers].flatMap(([address, { answer, atMs }]) =>
        answer.outcome === 'fences' ? guardedBy(answer.fences, ring()).map((row) => ({ address, atMs, ...row })) : [],
      );
    },
    refresh() {
      const due = [...answers]
        .filter(([, { answer, atMs }]) => answer.outcome === 'fences' || clock.now() - atMs > 2 * intervalMs())
        // Addresses that may hang are queried last. If time runs out before an address is queried, it keeps its last
        // result.
        .sort(
          ([, a], [, b]) =>
            Number(a.answer.outcome === 'unknown') - Number(b.answer.outcome === 'unknown') || a.atMs - b.atMs,
        )
        .map(([address]) => address);
      return visitNow(due, { clock, inFlightMax: FLEET_IN_FLIGHT_MAX, visit });
    },
    recheck: () => once('', recheck),
    start: () => rounds.start(),
    stop: () => rounds.stop(),
  };
}

/** The origins of a stage that a fence has not copied from other fences or from its state file. */
const STEP_ORIGINS: readonly (string | undefined)[] = ['api', 'auto', 'config', 'ring'];

function peerStageOf(fence: AnsweredFence, address: string): PeerStage {
  const { stage, starting, origin, since = '', isProvisional = origin === 'default' } = fence;
  const steppedAtMs = (STEP_ORIGINS.includes(origin) && Date.parse(since)) || undefined;
  if (starting) return { stage, status: 'starting', address };
  const status = isProvisional ? 'provisional' : 'known';
  return { stage, status, address, steppedAtMs, ...(origin === 'state_file' && { isRestored: true }) };
}

/** The maximum size of a response. It is twice what 64 fences with the longest names need. */
export const ADMIN_ANSWER_MAX_BYTES = 256 * 1024;

/** The maximum number of fences in one response. It is higher than a configuration allows. */
const FENCES_MAX = 1_024;

const peerFencesSchema = z.object({ fences: z.array(peerFenceSchema) });
const PEER_FENCE_KEYS = peerFenceSchema.keyof().options;

/** What a fence reports about itself, without the refusals whose reason this release does not know. */
export interface AnsweredFence extends Omit<PeerFence, 'refusals' | 'command'> {
  /** Set only if the response was signed with the write token. */
  readonly command?: ReportedCommand;
  readonly refusals?: readonly { readonly address: string; readonly reason: RejectReason; readonly isApp: boolean }[];
}

export const REFUSALS_MAX = 8;

export type AdminAnswer =
  | { readonly outcome: 'fences'; readonly fences: readonly AnsweredFence[] }
  /** The connection was refused. */
  | { readonly outcome: 'none' }
  | { readonly outcome: 'unknown'; readonly problem: FenceProblem };

/** Parses the body of a 200 response. The sender may be any program, so every field is validated. */
export function readAdminAnswer(body: string, isSigned = false): AdminAnswer {
  const value = parseJson(body);
  if (value === undefined) return { outcome: 'unknown', problem: 'not_json' };
  const { fences = [] } = readResponse(peerFencesSchema, value) ?? {};
  if (fences.length === 0 || fences.length > FENCES_MAX || !isComplete(fences)) return NOT_A_FENCE;
  const read = fences.map((fence) => readFence(fence, isSigned)).filter((fence) => fence !== undefined);
  return read.length === fences.length ? { outcome: 'fences', fences: read } : NOT_A_FENCE;
}

const NOT_A_FENCE: AdminAnswer = { outcome: 'unknown', problem: 'not_a_fence' };

/** Returns undefined if a field is invalid or the stage is unknown. The result is stored, so its size is limited. */
function readFence(fence: PeerFence, isSigned: boolean): AnsweredFence | undefined {
  const evidence = evidenceOf(fence, PEER_FENCE_KEYS);
  if (evidence === undefined || !STAGES.includes(evidence.stage)) return undefined;
  const { cluster, podUid, podNamespace, podName, ports, refusals, command: reported, ...others } = evidence;
  const command = isSigned && reported !== undefined ? knownCommand(reported) : undefined;
  const pod = readPodRef({ uid: podUid, namespace: podNamespace, name: podName });
  return {
    ...others,
    ...(cluster && { cluster }),
    ...(command && { command }),
    ...(pod && { podUid: pod.uid }),
    ...(pod?.name !== undefined && { podNamespace: pod.namespace, podName: pod.name }),
    ...(ports && ports.length <= PEER_PORTS_MAX + 1 && { ports }),
    ...(refusals && { refusals: knownRefusals(refusals) }),
  };
}

function knownCommand({
  stage,
  sequence,
  atMs,
  ...rest
}: NonNullable<PeerFence['command']>): ReportedCommand | undefined {
  const kind = STEP_KINDS.find((known) => known === rest.kind);
  const setting = REPORTED_SETTINGS.find((known) => known === rest.setting);
  return kind && setting && STAGES.includes(stage) ? { kind, stage, sequence, atMs, setting } : undefined;
}

function knownRefusals(refusals: NonNullable<PeerFence['refusals']>): NonNullable<AnsweredFence['refusals']> {
  return refusals.slice(0, REFUSALS_MAX).flatMap(({ address, reason: code, isApp }) => {
    const reason = REJECT_REASONS.find((known) => known === code);
    const bytes = parseAddress(address);
    return reason && bytes ? { address: formatAddress(bytes), reason, isApp } : [];
  });
}

/**
 * Whether the fence belongs to `ring`. A matching ring name is enough, even while the ring's label is changing. The
 * fence may know the ring by another name, so a matching label also counts, but only if no other ring shares that
 * label.
 */
export function isOfRing({ cluster, label }: AnsweredFence, ring: OwnRing): boolean {
  // If two rings share a cluster label, the label does not show which of them a fence belongs to. A sidecar that takes
  // its label from its app never relies on the label either. Another ring may have copied that label, and only gateways
  // have a leader that detects shared labels.
  const goesByLabel = !ring.isLabelShared && !ring.takesAppLabel;
  return cluster === ringIdOf(ring) || (goesByLabel && label === hexOf(ring.label));
}

/** Returns the ring's fences in a response. Empty if no fence responded. */
export function fencesOfRing(answer: AdminAnswer | undefined, ring: OwnRing): readonly AnsweredFence[] {
  return answer?.outcome === 'fences' ? answer.fences.filter((fence) => isOfRing(fence, ring)) : [];
}

type NoFenceOfMember = Omit<Extract<FenceReport, { outcome: 'unknown' }>, 'outcome' | 'atMs'>;

/** Finds the fence of member `name` in one response, or returns why it cannot be identified. */
function fenceOf(
  fences: readonly AnsweredFence[],
  ring: OwnRing,
  name: string | undefined,
): { readonly fence: AnsweredFence } | NoFenceOfMember {
  const ours = fences.filter((fence) => isOfRing(fence, ring));
  const [first] = ours;
  if (first === undefined) return { problem: 'other_cluster', otherRing: fences[0]?.cluster };
  const { stage, starting, ports, member, advertises } = first;
  if (ours.every(({ isUnused }) => isUnused))
    return { problem: 'member_unknown', unused: { stage, starting }, ...(ports && ours.length === 1 && { ports }) };
  const [fence, ...more] = ours.filter((one) => one.member !== null && one.member === name);
  if (fence === undefined) {
    const mayBe = name === undefined || ours.some((one) => one.member === null);
    const problem = mayBe ? 'member_unknown' : 'other_member';
    if (ours.length > 1 || !member) return { problem };
    return { problem, member, ...(advertises !== undefined && { advertises }) };
  }
  // If two fences of one app disagree, the response is forged or broken.
  const agree = more.every((one) => one.stage === fence.stage && one.starting === fence.starting);
  return agree ? { fence } : { problem: 'not_a_fence' };
}

/**
 * Returns the members that one response reports. For a member of another ring, `label` is that ring's cluster label.
 * For a member of our ring, `label` is undefined. If one of our fences and a foreign fence report the same member, the
 * member counts as ours.
 */
function guardedBy(
  fences: readonly AnsweredFence[],
  ring: OwnRing,
): readonly { readonly member: string; readonly label: Uint8Array | undefined }[] {
  const ours = new Set(fences.filter((fence) => isOfRing(fence, ring)).map(({ member }) => member));
  return fences.flatMap((fence) => {
    const { member, cluster } = fence;
    const isOurs = isOfRing(fence, ring);
    if (member === null || (!isOurs && ours.has(member))) return [];
    const label = Buffer.from(fence.label, 'hex');
    // If the other ring has the same label as ours, show its name instead, so that users can tell the two apart.
    const shown = cluster !== undefined && label.equals(ring.label) ? Buffer.from(cluster) : label;
    return [{ member, label: isOurs ? undefined : shown }];
  });
}

/** The timeout from dialling to the last byte of the response. */
const QUERY_TIMEOUT_MS = 2_000;

const HEADERS_MAX_BYTES = 8 * 1024;

interface AdminClientOptions {
  readonly network: Network;
  /** The peers' admin port, which is the same as our own. */
  readonly port: number;
  readonly clock: Clock;
  /** The token that verifies signed responses. It is never sent. */
  readonly writeToken?: string | undefined;
  /** Tests use a shorter timeout. */
  readonly timeoutMs?: number;
}

/**
 * Returns a function that queries the admin API at one address, and never rejects. The address must have no IPv6 zone.
 * Whoever has the address may respond. So the client limits time, bytes and headers, follows no redirects, and sends no
 * secret.
 */
export function createAdminClient({
  network,
  port,
  clock,
  writeToken,
  timeoutMs = QUERY_TIMEOUT_MS,
}: AdminClientOptions): (address: string) => Promise<AdminAnswer> {
  return (address) =>
    new Promise((resolve) => {
      const socket = network.connect({ address, port });
      const settle = (answer: AdminAnswer) => {
        cancelTimeout();
        resolve(answer);
        socket.destroy();
      };
      const unknown = (problem: FenceProblem) => settle({ outcome: 'unknown', problem });
      const cancelTimeout = clock.after(timeoutMs, () => unknown('timeout'));
      const fail = ({ code = '' }: NodeJS.ErrnoException) =>
        code === 'ECONNREFUSED' ? settle({ outcome: 'none' }) : unknown(problemOf(code));
      socket.on('error', fail);
      // Build the HTTP request only once connected. Most members have no fence yet and refuse the connection. Building
      // a request for each of them would cost more than the connection attempt itself.
      socket.once('connect', () => {
        const nonce = randomUUID();
        const read = (body: string, signature: string) =>
          settle(readAdminAnswer(body, !!writeToken && isAnswerSigned(writeToken, nonce, body, signature)));
        const asked = request({
          host: address,
          port,
          path: writeToken ? `${BRIEF_ADOPTION_PATH}&nonce=${nonce}` : BRIEF_ADOPTION_PATH,
          headers: { accept: 'application/json', connection: 'close' },
          maxHeaderSize: HEADERS_MAX_BYTES,
          createConnection: () => socket,
        });
        asked.on('error', fail);
        asked.on('response', (response) => receiveAnswer(response, read, unknown));
        // The server may respond with a protocol upgrade (101), which hands the raw connection to us. Treat that as an
        // error.
        asked.on('upgrade', () => unknown('http_error'));
        asked.end();
      });
    });
}

function receiveAnswer(
  response: IncomingMessage,
  read: (body: string, signature: string) => void,
  unknown: (problem: FenceProblem) => void,
): void {
  const status = response.statusCode ?? 0;
  if (status !== 200) {
    unknown(status >= 300 && status < 400 ? 'redirected' : 'http_error');
    return;
  }
  const chunks: Buffer[] = [];
  let size = 0;
  response.on('data', (chunk: Buffer) => {
    size += chunk.length;
    if (size > ADMIN_ANSWER_MAX_BYTES) unknown('too_large');
    else chunks.push(chunk);
  });
  response.on('end', () =>
    read(Buffer.concat(chunks).toString('utf8'), String(response.headers[ANSWER_SIGNATURE_HEADER])),
  );
  // The response was truncated.
  response.on('error', () => unknown('http_error'));
}

function problemOf(code: string): FenceProblem {
  if (code === 'ETIMEDOUT') return 'timeout';
  if (code === 'HPE_HEADER_OVERFLOW') return 'too_large';
  // These codes mean that the peer was reached, but uses another protocol or closed the connection.
  return code === 'ECONNRESET' || code === 'EPIPE' || code.startsWith('HPE_') ? 'http_error' : 'unreachable';
}
