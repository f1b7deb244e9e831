/** Asks the admin APIs at the members' addresses what their fences guard, and at which stage they are. */

import { type IncomingMessage, request } from 'node:http';
import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { REJECT_REASONS, type RejectReason } from '../../core/policy/reason.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { formatAddress, parseAddress } from '../../core/protocol/address.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import type { Network } from '../../proxy/network.ts';
import type { Evidence, FenceProblem, FenceReport, UnusedFence } from '../adoption/readiness/evidence.ts';
import { createRounds, ROUND_TARGETS_MAX, visitNow } from './rounds.ts';
import { askAlone, type Share, shareAnswers } from './shared-answers.ts';
import { Turns } from './turns.ts';

/** Addresses that are asked at the same time. */
export const FLEET_IN_FLIGHT_MAX = 16;

/** Addresses that a starting fence asks at once. */
export const FIRST_ASKED_MAX = 8;
/** How long a starting fence waits for them, ms. */
export const FIRST_WAIT_MS = 2_000;

/** The same where the leader has told the ring's stages, ms. The fences' own answers are newer, but a NetworkPolicy may block them. */
export const FIRST_WAIT_LED_MS = 200;

/** The fences of a ring take a step within this time of each other, ms. An earlier answer may have come just before the other fence's step. */
export const STEP_SPREAD_MS = 2_000;

/** Limits of `recheck`: how many addresses it asks, how long it waits for them, and how recent an answer it accepts instead, ms. */
export const RECHECK = { addresses: 64, waitMs: 500, freshMs: 200 } as const;

type OwnRing = Pick<FenceConfig, 'cluster' | 'label' | 'isLabelShared' | 'takesAppLabel'>;

type Member = Pick<Evidence, 'address'> & Partial<Pick<Evidence, 'name' | 'state' | 'changedMs' | 'listed'>>;

interface FleetOptions {
  readonly clock: Clock;
  /** How long a round takes, how many addresses without news it asks, and how long an answer counts (fence/pace.ts). */
  intervalMs(): number;
  quota(): number;
  keptMs(): number;
  canWait?(sinceMs: number): boolean;
  /** Called when an answer differs from the one before. */
  onNews?(): void;
  /** The stage of our own fence. */
  stage(): Stage;
  /** When our own fence entered that stage. */
  stageSinceMs(): number;
  /** An address that is asked in every round. */
  firstObjector?(): string | undefined;
  /** Asks the admin API at an address. Ends within a bound and never rejects. */
  ask(address: string): Promise<AdminAnswer>;
  /** What the elected gateway has gathered. It spares the periodic questions, and stands in for a fence that cannot be reached. */
  readonly leader?: {
    stages(): readonly Stage[];
    fencesAt(address: string): AdminAnswer | undefined;
    gatheredMs(): number;
  };
  /** Whether a starting fence must not wait long for answers, although the leader has told no stage. */
  isHurried?(): boolean;
  /** Without it every member's fence is asked for this one alone. */
  readonly share?: Share;
  /** The same for `recheck`. It shares only answers that are younger than RECHECK.freshMs, and than our own stage. */
  readonly shareFresh?: Share;
  ring(): OwnRing;
  /** The other members; asked for at the start of a round, once a second while there are none. */
  targets(): readonly Member[];
  /** Whether the address is admitted now. Nobody else is asked. */
  admits(address: string): boolean;
}

export interface Fleet {
  /** What the fence of `name` at `address` last said. Undefined where it was not asked, not lately (`keptMs`), or is no target any more. */
  report(address: string, name: string | undefined): FenceReport | undefined;
  /** Whether `address` was asked and the question has ended, however long ago. False once it is no target any more. */
  asked(address: string): boolean;
  /**
   * For a fence that starts: the stages of our cluster's fences at `addresses`, without those that are starting themselves, within FIRST_WAIT_MS. It
   * asks the first FIRST_ASKED_MAX that are admitted, and does not check the members' names. `onAnswer` gets each address's stages
   * at once, for a caller that cannot wait for the slowest.
   */
  first(addresses: readonly string[], onAnswer?: (stages: readonly Stage[]) => void): Promise<readonly Stage[]>;
  /** Asks the addresses that were not asked yet, or not since a member came to life there, at most FLEET_IN_FLIGHT_MAX. Resolves when they have answered. Never rejects. */
  meet(members: readonly Member[]): Promise<void>;
  /** Whether a fence of the ring at `address` last said that its app is alone. */
  isAloneAt(address: string): boolean;
  /** The stages of the ring's fences that have our label, know their stage, and whose gossip port is in use. Each stage is listed once. */
  gossipingStages(): readonly Stage[];
  /** The members that the fences guard, by their last answers. */
  guarded(): readonly Guarded[];
  /** Asks all addresses again where a fence answered, or the answer is older than two rounds. Resolves when that is done, or after REFRESH_WAIT_MS. Never rejects. */
  refresh(): Promise<void>;
  /**
   * For someone who is about to read the status: asks again where the last answer was another stage than ours, or that there is no fence. It asks nobody
   * in a ring whose fences are all at one stage. Resolves within RECHECK.waitMs, with whether it has asked anybody. Never rejects.
   */
  recheck(): Promise<boolean>;
  start(): void;
  stop(): void;
}

/** A member behind a fence, as its fence says. */
export interface Guarded {
  readonly member: string;
  readonly address: string;
  /** The label of its cluster; undefined for our own. */
  readonly label: Uint8Array | undefined;
  readonly atMs: number;
}

interface DatedAnswer {
  readonly answer: AdminAnswer;
  /** When its question was sent. That is well before `atMs` for the leader's roster, and for an answer that another fence has shared. */
  readonly askedMs: number;
}

interface Answered extends DatedAnswer {
  /** When this fence got the answer. */
  readonly atMs: number;
  /** The next question got no answer in time. */
  readonly missed: boolean;
}

/** Keeps at most ROUND_TARGETS_MAX answers. */
export function createFleet(options: FleetOptions): Fleet {
  const { clock, intervalMs, ask, leader, share = askAlone, shareFresh = askAlone, ring, targets, admits } = options;
  const answers = new Map<string, Answered>();
  const turns = new Turns();
  /** The stage of the ring's fence in an answer, once that fence knows its stage, and its member or that it has none. */
  const stageIn = (answer: AdminAnswer | undefined): Stage | undefined =>
    fencesOfRing(answer, ring()).find((one) => !one.starting && (one.member !== null || one.isUnused))?.stage;

  /** Whether the answer names another stage than ours, and may be from before a step that both fences took. */
  const isOutdated = ({ askedMs }: DatedAnswer, stage: Stage): boolean =>
    stage !== options.stage() && askedMs < options.stageSinceMs() + STEP_SPREAD_MS;

  /** What the leader's roster says, or the fence's own answer if that is newer. Undefined where the roster lacks the address. */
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

  const visit = async (address: string, through: Share = askAlone): Promise<void> => {
    // The rules may have changed since the round began.
    if (!admits(address)) return;
    const asked = await askFence(address, through);
    store(address, asked.answer.outcome === 'fences' ? asked : (fromRoster(address) ?? asked));
  };

  const store = (address: string, { answer, askedMs }: DatedAnswer): void => {
    const before = answers.get(address);
    if (!isDeepStrictEqual(answer, before?.answer)) options.onNews?.();
    // Fences take their steps together, so the others may have left our stage too.
    if (stageIn(before?.answer) === options.stage() && (stageIn(answer) ?? options.stage()) !== options.stage())
      turns.reset();
    const late = answer.outcome === 'unknown' && answer.problem === 'timeout';
    // A busy machine may be late once. Until a second loss in a row, the last answer stays, with its age.
    const keeps = late && before?.answer.outcome === 'fences' && !before.missed;
    answers.set(address, keeps ? { ...before, missed: true } : { answer, askedMs, atMs: clock.now(), missed: false });
  };

  /** Copies what the roster says of the address. Returns whether the roster has it. */
  const copyRoster = (address: string): boolean => {
    const told = fromRoster(address);
    if (told !== undefined) answers.set(address, { atMs: clock.now(), missed: false, ...told });
    return told !== undefined;
  };

  /** An address whose last answer was an error is left out, because nothing is concluded from it, and it may hang. */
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
    if (due.length === 0) return false;
    await visitNow(due, {
      clock,
      inFlightMax: FLEET_IN_FLIGHT_MAX,
      waitMs: RECHECK.waitMs,
      visit: (address) => visit(address, shareFresh),
    });
    return true;
  };
  const once = shareAnswers<boolean>();

  const rounds = createRounds<string>({
    clock,
    intervalMs,
    canWait: options.canWait,
    inFlightMax: FLEET_IN_FLIGHT_MAX,
    begin() {
      const admitted = targets().filter(({ address }) => admits(address));
      const members = groupBy(admitted.slice(0, ROUND_TARGETS_MAX), ({ address }) => address);
      for (const address of answers.keys()) if (!members.has(address)) answers.delete(address);
      const [stage, objector] = [options.stage(), options.firstObjector?.()];
      const candidates = [...members].flatMap(([address, here]) => {
        if (copyRoster(address)) return [];
        const last = answers.get(address);
        const known = `${stage} ${here.map(({ name, changedMs, listed }) => `${name} ${changedMs} ${listed}`)}`;
        return {
          key: address,
          known,
          isDue: address === objector,
          isAsExpected: stageIn(last?.answer) === stage && !last?.missed,
        };
      });
      const asked = [...turns.next(candidates, options.quota())];
      return asked.length === 0 && members.size > 0 ? undefined : asked;
    },
    async visit(address) {
      const told = fromRoster(address);
      if (told === undefined) await visit(address, share);
      else if (admits(address)) store(address, told);
    },
    end() {},
  });

  return {
    report(address, name) {
      const answered = answers.get(address);
      // Where many addresses hang, a round takes minutes, and an old answer proves nothing of now.
      if (answered === undefined || clock.now() - answered.atMs > options.keptMs()) return undefined;
      const { answer, atMs } = answered;
      if (answer.outcome !== 'fences') return { atMs, ...answer };
      const found = fenceOf(answer.fences, ring(), name);
      if ('problem' in found) return { outcome: 'unknown', ...found, atMs };
      const { stage, starting } = found.fence;
      return { outcome: 'fence', stage, starting, atMs, ...(isOutdated(answered, stage) && { isOutdated: true }) };
    },
    asked: (address) => answers.has(address),
    first(addresses, onAnswer) {
      const asked = [...new Set(addresses)].filter(admits).slice(0, FIRST_ASKED_MAX);
      const stages: Stage[] = [];
      const told = leader?.stages() ?? [];
      return new Promise((resolve) => {
        const end = () => resolve(stages.length > 0 ? [...stages] : told);
        const cancel = clock.after(told.length > 0 || options.isHurried?.() ? FIRST_WAIT_LED_MS : FIRST_WAIT_MS, end);
        const each = asked.map(async (address) => {
          const answer = await ask(address);
          if (answer.outcome !== 'fences') return;
          const ours = answer.fences.filter((fence) => isOfRing(fence, ring()) && !fence.starting);
          const answered = ours.map(({ stage }) => stage);
          stages.push(...answered);
          onAnswer?.(answered);
        });
        void Promise.allSettled(each).then(() => {
          cancel();
          end();
        });
      });
    },
    async meet(members) {
      const isNew = ({ address, state, changedMs = 0 }: Member): boolean =>
        (answers.get(address)?.atMs ?? -1) < (state === 'alive' ? changedMs : 0);
      const fresh = [...new Set(members.filter(isNew).map(({ address }) => address))].filter(admits);
      // A foreigner must not wait behind a hundred members that come back from a partition.
      fresh.sort((a, b) => Number(answers.has(a)) - Number(answers.has(b)));
      await Promise.all(fresh.slice(0, FLEET_IN_FLIGHT_MAX).map((address) => visit(address)));
    },
    isAloneAt(address) {
      const answer = leader?.fencesAt(address) ?? answers.get(address)?.answer;
      return fencesOfRing(answer, ring()).some((fence) => fence.isAppAlone);
    },
    gossipingStages() {
      const label = hexOf(ring().label);
      const fences = [...answers.values()]
        .filter(({ atMs }) => clock.now() - atMs <= options.keptMs())
        .flatMap(({ answer }) => fencesOfRing(answer, ring()))
        .filter((fence) => fence.label === label && !fence.starting && !fence.isUnused);
      return STAGES.filter((stage) => fences.some((fence) => fence.stage === stage));
    },
    guarded() {
      return [...answers].flatMap(([address, { answer, atMs }]) =>
        answer.outcome === 'fences' ? guardedBy(answer.fences, ring()).map((row) => ({ address, atMs, ...row })) : [],
      );
    },
    refresh() {
      const due = [...answers]
        .filter(([, { answer, atMs }]) => answer.outcome === 'fences' || clock.now() - atMs > 2 * intervalMs())
        // Addresses that may hang come last. One that is not reached in time keeps its last answer.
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

/** The question to an admin API. The answer: `{version, fences: [{cluster, label (hex), member (string or null), stage, starting, …}]}`. */
export const ADOPTION_PATH = '/api/v1/adoption?brief=true';

/** Bytes of an answer: twice what 64 fences with the longest names need. */
export const ADMIN_ANSWER_MAX_BYTES = 256 * 1024;

/** Fences of one answer; a configuration holds fewer. */
const FENCES_MAX = 1_024;

/** memberlist has no limit for names; a longer one is refused to save memory. */
const MEMBER_MAX_CHARS = 1_024;

/** What a fence says about itself. */
export interface AnsweredFence {
  /** The name of its ring, escaped. */
  readonly cluster?: string | undefined;
  /** The label's bytes in hex. */
  readonly label: string;
  /** The label that it proposes for its ring (`wantedLabelOf` in fence/state.ts). */
  readonly wantedLabel?: string | null | undefined;
  /** As in FenceConfig. */
  readonly isLabelConfirmed?: boolean | undefined;
  /** As in FenceConfig. */
  readonly installation?: string | undefined;
  /** The name of its app in gossip; null while it does not know it. */
  readonly member: string | null;
  /** The address and port that its app advertises, unless that is its own, listed address. */
  readonly advertises?: string | undefined;
  readonly stage: Stage;
  /** Whether its stage is not known yet. */
  readonly starting: boolean;
  /** Whether its app hears none of the listed members (identity/lone-app.ts). */
  readonly isAppAlone?: boolean | undefined;
  /** Whether its app has never opened the gossip port (fence/unused-port.ts). */
  readonly isUnused?: boolean | undefined;
  /** The rejections by which it cuts off its own app (`isApp`), or the member at `address`. */
  readonly refusals?: readonly { readonly address: string; readonly reason: RejectReason; readonly isApp: boolean }[];
}

/** Entries of `refusals` in one answer. */
export const REFUSALS_MAX = 8;

/** What came of asking one address. */
export type AdminAnswer =
  | { readonly outcome: 'fences'; readonly fences: readonly AnsweredFence[] }
  /** The connection was refused. */
  | { readonly outcome: 'none' }
  | { readonly outcome: 'unknown'; readonly problem: FenceProblem };

/** Reads the body of a 200. It is checked field by field, because any owner of the address may have written it. */
export function readAdminAnswer(body: string): AdminAnswer {
  let value: unknown;
  try {
    value = JSON.parse(body);
  } catch {
    return { outcome: 'unknown', problem: 'not_json' };
  }
  const { fences } = fieldsOf(value);
  if (!Array.isArray(fences) || fences.length === 0 || fences.length > FENCES_MAX) return NOT_A_FENCE;
  const read = fences.map(readFence).filter((fence) => fence !== undefined);
  return read.length === fences.length ? { outcome: 'fences', fences: read } : NOT_A_FENCE;
}

const NOT_A_FENCE: AdminAnswer = { outcome: 'unknown', problem: 'not_a_fence' };

function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {};
}

function readFence(value: unknown): AnsweredFence | undefined {
  const {
    cluster,
    label,
    wantedLabel,
    isLabelConfirmed,
    installation,
    member,
    advertises,
    stage: named,
    starting,
    isAppAlone,
    isUnused,
    refusals,
  } = fieldsOf(value);
  const stage = STAGES.find((known) => known === named);
  if (!isHexLabel(label)) return undefined;
  if (member !== null && (typeof member !== 'string' || member.length > MEMBER_MAX_CHARS)) return undefined;
  if (stage === undefined || typeof starting !== 'boolean') return undefined;
  const isNamed = typeof cluster === 'string' && cluster !== '' && cluster.length <= MEMBER_MAX_CHARS;
  const proposes = wantedLabel === null || isHexLabel(wantedLabel);
  return {
    ...(isNamed && { cluster }),
    label,
    ...(proposes && { wantedLabel }),
    ...(isLabelConfirmed === true && { isLabelConfirmed }),
    ...(typeof installation === 'string' && installation.length <= MEMBER_MAX_CHARS && { installation }),
    member,
    ...(typeof advertises === 'string' && advertises.length <= MEMBER_MAX_CHARS && { advertises }),
    stage,
    starting,
    ...(isAppAlone === true && { isAppAlone }),
    ...(isUnused === true && { isUnused }),
    ...(Array.isArray(refusals) && { refusals: refusals.slice(0, REFUSALS_MAX).flatMap(readRefusal) }),
  };
}

function readRefusal(value: unknown): NonNullable<AnsweredFence['refusals']> {
  const { address, reason: named, isApp } = fieldsOf(value);
  const reason = REJECT_REASONS.find((known) => known === named);
  const bytes = typeof address === 'string' ? parseAddress(address) : undefined;
  return reason && bytes ? [{ address: formatAddress(bytes), reason, isApp: isApp === true }] : [];
}

function isHexLabel(value: unknown): value is string {
  return typeof value === 'string' && /^(?:[0-9a-f]{2}){1,255}$/.test(value);
}

/** The ring's name says so also while its label changes. The label says so for a member whose fence has another name for the ring, unless it is shared. */
export function isOfRing({ cluster, label }: AnsweredFence, ring: OwnRing): boolean {
  // No leader tells a sidecar that its label was copied.
  const goesByLabel = !ring.isLabelShared && !ring.takesAppLabel;
  return cluster === ringIdOf(ring) || (goesByLabel && label === Buffer.from(ring.label).toString('hex'));
}

/** The ring's fences in an answer. Empty if no fence has answered. */
export function fencesOfRing(answer: AdminAnswer | undefined, ring: OwnRing): readonly AnsweredFence[] {
  return answer?.outcome === 'fences' ? answer.fences.filter((fence) => isOfRing(fence, ring)) : [];
}

interface NoFenceOfMember {
  readonly problem: FenceProblem;
  readonly member?: string;
  readonly advertises?: string;
  readonly unused?: UnusedFence;
}

/** The fence of the member `name` among those of one answer, or why none is known to be its. */
function fenceOf(
  fences: readonly AnsweredFence[],
  ring: OwnRing,
  name: string | undefined,
): { readonly fence: AnsweredFence } | NoFenceOfMember {
  const ours = fences.filter((fence) => isOfRing(fence, ring));
  const [first] = ours;
  if (first === undefined) return { problem: 'other_cluster' };
  if (ours.every(({ isUnused }) => isUnused))
    return { problem: 'member_unknown', unused: { stage: first.stage, starting: first.starting } };
  const [fence, ...more] = ours.filter(({ member }) => member !== null && member === name);
  if (fence === undefined) {
    const mayBe = name === undefined || ours.some(({ member }) => member === null);
    const problem = mayBe ? 'member_unknown' : 'other_member';
    const { member, advertises } = first;
    if (ours.length > 1 || !member) return { problem };
    return { problem, member, ...(advertises !== undefined && { advertises }) };
  }
  // Two fences of one app that disagree are made up, or broken.
  const agree = more.every(({ stage, starting }) => stage === fence.stage && starting === fence.starting);
  return agree ? { fence } : { problem: 'not_a_fence' };
}

/** The members that one answer names, each with its cluster's label; undefined for ours, which counts if two fences name the same member. */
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
    // People tell a ring with our label from ours by its name.
    const shown = cluster !== undefined && label.equals(ring.label) ? Buffer.from(cluster) : label;
    return [{ member, label: isOurs ? undefined : shown }];
  });
}

/** From dialling to the last byte of the answer, ms. */
const ASK_TIMEOUT_MS = 2_000;

const HEADERS_MAX_BYTES = 8 * 1024;

interface AskOptions {
  readonly network: Network;
  /** The admin port of the peers, which is our own. */
  readonly port: number;
  readonly clock: Clock;
  /** Shorter in tests. */
  readonly timeoutMs?: number;
}

/**
 * Makes a function that asks the admin API at one address (text, without a zone), and never rejects. Any owner of the address may answer, so time, bytes and
 * headers are limited, no redirect is followed, and nothing secret is sent.
 */
export function createAdminAsker({
  network,
  port,
  clock,
  timeoutMs = ASK_TIMEOUT_MS,
}: AskOptions): (address: string) => Promise<AdminAnswer> {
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
      const fail = (error: NodeJS.ErrnoException) => settle(answerOfError(error));
      socket.on('error', fail);
      // Most members have no fence yet, and to make a request costs more than to find nobody.
      socket.once('connect', () => {
        const asked = request({
          host: address,
          port,
          path: ADOPTION_PATH,
          headers: { accept: 'application/json', connection: 'close' },
          maxHeaderSize: HEADERS_MAX_BYTES,
          createConnection: () => socket,
        });
        asked.on('error', fail);
        asked.on('response', (response) => readResponse(response, settle, unknown));
        // After a switch of protocols we would hold the bare connection.
        asked.on('upgrade', () => unknown('http_error'));
        asked.end();
      });
    });
}

function readResponse(
  response: IncomingMessage,
  settle: (answer: AdminAnswer) => void,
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
  response.on('end', () => settle(readAdminAnswer(Buffer.concat(chunks).toString('utf8'))));
  // The answer was cut off.
  response.on('error', () => unknown('http_error'));
}

function answerOfError(error: NodeJS.ErrnoException): AdminAnswer {
  const { code = '' } = error;
  if (code === 'ECONNREFUSED') return { outcome: 'none' };
  return { outcome: 'unknown', problem: problemOf(code) };
}

function problemOf(code: string): FenceProblem {
  if (code === 'ETIMEDOUT') return 'timeout';
  if (code === 'HPE_HEADER_OVERFLOW') return 'too_large';
  // Something was reached that speaks another protocol, or hung up.
  return code === 'ECONNRESET' || code === 'EPIPE' || code.startsWith('HPE_') ? 'http_error' : 'unreachable';
}
