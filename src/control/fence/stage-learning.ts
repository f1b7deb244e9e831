/**
 * Connects a fence to the ways in which it learns its stage from other fences. While its stage is provisional, it takes
 * the stage of a fence that knows it. After a restart, it catches up with a ring that has advanced meanwhile. At any
 * time, it follows a signed `--fleet` command that it has missed.
 */

import { wallTime } from '../../base/process/clock.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { isBelow } from '../../core/policy/stage.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import { isBehind, type ManualStep } from '../adoption/manual-step.ts';
import { catchUpWith, stageSettingOf } from '../adoption/missed-command.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isForeignMember } from '../adoption/readiness/ownership.ts';
import { areFarApart } from '../adoption/stage-guard.ts';
import type { OwnedStageMachine } from '../adoption/stages.ts';
import { type FirstStage, firstStage } from '../adoption/start/first-stage.ts';
import { type PeerStage, usableAnswers } from '../adoption/start/peer-stages.ts';
import { type ContactedPeer, StageSearch } from '../adoption/start/stage-search.ts';
import { createStarter, type Starter, startFrom } from '../adoption/start/starter.ts';
import { type AdminAnswer, type Fleet, fencesOfRing } from '../probe/fleet.ts';
import type { FenceEvidence } from './evidence.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';

/** The search for a missed command is urgent for this long after the start, and while the app has no members. */
export const COMMAND_SEARCH_MS = 30_000;

/** How long a fence repairs its app's member table after it was at a stage that cut the app off. */
const RECOVERY_MS = 120_000;

/** Collects the facts for `firstStage` and calls it. `peers` is undefined until their fences have been queried. */
export function firstStageOf(
  { settings, ring, env }: Pick<FenceParts, 'ring' | 'env' | 'settings'>,
  peers?: readonly PeerStage[],
): FirstStage {
  const config = settings.incoming;
  return firstStage(config, {
    ...env.starts?.get(config.cluster),
    stateFile: env.stateFile,
    ranUnfenced: env.ranUnfenced,
    reached: ring.leader.lastKnownStage(),
    loweredTo: ring.loweredStage(),
    peers,
  });
}

type Parts = Pick<FenceParts, 'ring' | 'env' | 'settings' | 'context' | 'firstStage'>;

interface Collaborators {
  readonly machine: OwnedStageMachine;
  readonly admission: FenceAdmission;
  readonly evidence: FenceEvidence;
  readonly fleet: Fleet;
  readonly own: OwnAddresses;
  /** The addresses of the members before the fence restarted. */
  readonly remembered: readonly string[];
}

export class StageLearning {
  readonly #parts: Parts;
  readonly #with: Collaborators;
  readonly #starter: Starter | undefined;
  readonly #search: StageSearch;
  readonly #startedMs: number;
  readonly #startedAtMs: number;
  readonly #firstSetting: ReturnType<typeof stageSettingOf>;
  /** The fence's record of a command that its setting has tentatively ended (missed-command.ts). */
  #tentative: ManualStep | undefined;
  #hasReleasedFrames = false;
  /** Whether the ring has shown that the stage from the state file is still good enough to gossip. */
  #isStoredStageConfirmed = false;
  #recoversUntilMs = 0;
  #isStopped = false;

  constructor(parts: Parts, collaborators: Collaborators) {
    this.#parts = parts;
    this.#with = collaborators;
    const { env, settings } = parts;
    const { clock } = env;
    const { machine, admission, fleet, own, remembered } = collaborators;
    this.#startedMs = clock.now();
    this.#startedAtMs = clock.wallNow();
    this.#firstSetting = stageSettingOf(settings.current);
    const mayQuery = (address: string) => !own.has(address) && parts.context.admission().admits(address);
    if (parts.firstStage.starting) {
      this.#starter = createStarter({
        clock,
        waitMs: settings.current.adoption.strangerWaitMs,
        foundRunning: env.foundRunning ?? false,
        placeholder: parts.firstStage.stage,
        choose: (peers) => firstStageOf(parts, peers),
        listed: () => admission.expected(),
        mayQuery,
        queryStages: fleet.queryStages,
        begin: (...first) => this.#recoverAfter(() => machine.begin(...first)),
      });
    }
    this.#search = new StageSearch({
      clock,
      isPaused: machine.starting,
      isNeeded: () => machine.isProvisional() || this.#mayBeBehindRing() || Boolean(env.commandToken),
      isUrgent: () => machine.isProvisional() || this.#isNewcomer(),
      listed: () => admission.expected(),
      earlier: () => [...remembered, ...(this.#starter?.peers() ?? [])],
      contacted: () => this.#contacted(),
      members: () => this.#members().map(({ address }) => address),
      mayQuery,
      query: (addresses) => this.#query(addresses),
    });
  }

  start(): void {
    if (this.#parts.env.adminPort !== 0) this.#search.start();
  }

  stop(): void {
    this.#isStopped = true;
    this.#starter?.stop();
    this.#search.stop();
  }

  /** Call it when DNS or the API server may have listed new addresses. */
  querySources(): void {
    this.#starter?.querySources();
  }

  /** Records that the fence is buffering a frame. See `Starter.noteWaitingFrame`. */
  async noteWaitingFrame(peer: Pick<UnclearPeer, 'address' | 'reached'>): Promise<boolean> {
    const { machine } = this.#with;
    // An app that advanced as the only member may still be about to dial its ring.
    const mayTakeStage = machine.starting() || (machine.advancedAsSingleMember() && this.#members().length === 0);
    if (this.#starter === undefined || !mayTakeStage) return false;
    const isEarly = await this.#starter.noteWaitingFrame(peer);
    this.#hasReleasedFrames ||= isEarly;
    return isEarly;
  }

  /** Whether the fence may recently have cut its app off, because its stage differed from the ring's. */
  isRecovering(): boolean {
    return this.#parts.env.clock.now() < this.#recoversUntilMs;
  }

  /** Follows the `--fleet` command in another fence's response, if this fence has missed it. Never rejects. */
  async noteAnswer(answer: AdminAnswer): Promise<void> {
    const { settings, firstStage } = this.#parts;
    const { machine } = this.#with;
    const command = fencesOfRing(answer, settings.current).find((fence) => fence.command !== undefined)?.command;
    if (command === undefined || this.#isStopped) return;
    const setting = stageSettingOf(settings.current);
    const isNew = firstStage.isNewlyConfigured && setting === this.#firstSetting;
    const own = machine.manualStep();
    const isTentative =
      isNew &&
      own?.kind === 'ended' &&
      this.#tentative !== undefined &&
      !isBehind(this.#tentative, own) &&
      !isBehind(command, own);
    const stage = machine.stage();
    const next = catchUpWith(command, {
      stage,
      isProvisional: machine.isProvisional(),
      own: isTentative ? undefined : own,
      setting,
      configuredAtMs: isNew ? this.#startedAtMs : undefined,
      isJoining: isNew && machine.origin() === 'config' && this.#isNewcomer(),
      enteredAtMs: this.#enteredAtMs(),
    });
    if (next === undefined || (isTentative && next.isTentative && !isBehind(own, command))) return;
    this.#tentative = next.isTentative && next.manualStep;
    await this.#recoverAfter(() => machine.catchUp(next));
  }

  #enteredAtMs(): number {
    const { env, settings } = this.#parts;
    const { machine } = this.#with;
    const stored = machine.origin() === 'state_file' ? env.stateFile?.stepsOfRing(settings.current.cluster) : undefined;
    return wallTime(env.clock, stored?.at(-1)?.storedMs ?? machine.sinceMs());
  }

  async #query(addresses: readonly string[]): Promise<void> {
    const answers = await this.#with.fleet.queryStages(addresses);
    if (this.#isStopped || answers.length === 0) return;
    if (this.#with.machine.isProvisional()) await this.#adopt(answers, addresses.length);
    else if (this.#mayBeBehindRing()) await this.#catchUpWithRing(answers, addresses.length);
  }

  /** Whether `auto` may have advanced the ring so far, while this fence was down, that the app cannot rejoin. */
  #mayBeBehindRing(): boolean {
    const { env, settings } = this.#parts;
    const { machine } = this.#with;
    if (this.#isStoredStageConfirmed || env.podUid !== undefined || machine.origin() !== 'state_file') return false;
    if (settings.current.stage !== undefined || machine.manualStep()?.kind === 'down') return false;
    this.#isStoredStageConfirmed = !this.#isNewcomer();
    return !this.#isStoredStageConfirmed;
  }

  /** The responses are unsigned, so they can only raise the stage. */
  async #catchUpWithRing(answers: readonly PeerStage[], asked: number): Promise<void> {
    const { machine } = this.#with;
    const stage = machine.stage();
    const known = answers.filter(({ status }) => status === 'known');
    const ahead = known.filter((answer) => isBelow(stage, answer.stage) && areFarApart([stage, answer.stage]));
    if (ahead.length === 0) this.#isStoredStageConfirmed = known.some(({ isRestored }) => !isRestored);
    else if (!this.#members().some((member) => mayBeUnfenced(member, known))) {
      const found = startFrom(ahead, asked, { choose: (peers) => firstStageOf(this.#parts, peers) });
      await this.#recoverAfter(() => machine.follow(found.stage, `${found.by} (the stored stage was outdated)`));
    }
  }

  async #adopt(answers: readonly PeerStage[], asked: number): Promise<void> {
    const { machine } = this.#with;
    const members = this.#members();
    const stage = machine.stage();
    const hasJoined = members.length > 0;
    const usable = usableAnswers(
      {
        stage,
        startedAtMs: this.#startedAtMs,
        hasJoined,
        isChecked: hasJoined && machine.origin() !== 'default' && !machine.advancedAsSingleMember(),
        hasUnfencedMember: members.some(isUnfenced),
      },
      answers,
    );
    if (usable === 'confirmed') return machine.confirm();
    const found = startFrom(usable, asked, { choose: (peers) => firstStageOf(this.#parts, peers) });
    // A provisional stage is worth matching only if the two fences would cut each other off.
    if (found.origin === 'default' && !areFarApart([stage, found.stage])) return;
    await this.#recoverAfter(() => machine.begin(found.stage, found.origin, `${found.by} (queried after startup)`));
  }

  async #recoverAfter(change: () => Promise<void>): Promise<void> {
    const { machine } = this.#with;
    const before = machine.stage();
    const wasInEffect = !machine.starting() || this.#hasReleasedFrames;
    await change();
    if (wasInEffect && areFarApart([before, machine.stage()]))
      this.#recoversUntilMs = this.#parts.env.clock.now() + RECOVERY_MS;
  }

  #isNewcomer(): boolean {
    return this.#parts.env.clock.now() - this.#startedMs < COMMAND_SEARCH_MS || this.#members().length === 0;
  }

  #members(): readonly Evidence[] {
    return this.#with.evidence.evidence().filter((row) => isAliveOrSuspect(row) && !isForeignMember(row));
  }

  #contacted(): readonly ContactedPeer[] {
    const { context, env } = this.#parts;
    return context.peers
      .records(env.clock.now())
      .map(({ address, lastSentMs, lastOwnMs }) => ({
        address,
        lastMs: Math.max(lastSentMs, lastOwnMs),
        sendsLabel: lastOwnMs > 0,
      }))
      .filter(({ lastMs }) => lastMs > 0);
  }
}

function isUnfenced({ fence, ownMs }: Evidence): boolean {
  return ownMs === 0 && (fence?.outcome === 'none' || (fence?.outcome === 'unknown' && fence.problem === 'timeout'));
}

/** Soon after a restart, most members have not been queried yet. Those of a ring that is far ahead send the label. */
function mayBeUnfenced({ address, fence, ownMs }: Evidence, answers: readonly PeerStage[]): boolean {
  return ownMs === 0 && fence?.outcome !== 'fence' && !answers.some((answer) => answer.address === address);
}
