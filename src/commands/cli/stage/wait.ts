/** `ringfence stage --wait`: changes the stage one step at a time, taking each step as soon as it is safe. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type CliError, commandError, EXIT } from '../../../base/process/exit.ts';
import { paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { toned } from '../../../base/terminal/text.ts';
import { highestOrder } from '../../../control/adoption/manual-step.ts';
import { spanText } from '../../../control/adoption/readiness/texts.ts';
import { stageAbove, stageBelow } from '../../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, type Stage } from '../../../core/policy/stage.ts';
import { type CheckedStep, type CheckStep, isStarting, stagesOf } from './checked-step.ts';

/** The backoff between checks. It doubles each time, because each check makes every fence query all other members. */
const PAUSE_MS = { first: 1_000, longest: 15_000 } as const;

/** What the fences have reported in one check. */
interface Position {
  readonly lowest: Stage;
  readonly highest: Stage;
  /** The sequence number of the last `ringfence stage --fleet` command. */
  readonly sequence: number;
}

export interface WaitOptions {
  readonly check: CheckStep;
  readonly timeoutMs: number;
}

/** Rejects with a CliError on a timeout, if a step is impossible, or if someone lowers the stage. */
export function waitForStage(goal: Stage, options: WaitOptions): Promise<number> {
  return new StageWait(goal, options).run();
}

class StageWait {
  readonly #goal: Stage;
  readonly #options: WaitOptions;
  readonly #endMs: number;
  /** Undefined until a fence has reported its stage. */
  #direction: 'up' | 'down' | undefined;
  /** The lowest stage of any fence at the last check, or the stage that this command has set since then. */
  #reached: Stage | undefined;
  /**
   * The sequence number of the last stage command, as seen at the previous check. Undefined just after this command has
   * changed the stage itself, because that also changes the number.
   */
  #sequence: number | undefined;
  #pauseMs: number = PAUSE_MS.first;
  #lastReason = '';

  constructor(goal: Stage, options: WaitOptions) {
    this.#goal = goal;
    this.#options = options;
    this.#endMs = performance.now() + options.timeoutMs;
  }

  async run(): Promise<number> {
    let step = this.#goal;
    for (;;) {
      const checked = await this.#options.check(step);
      const isFinal = checked.fences.some((row) => row.final === true && !isStarting(row));
      // The list of fences is empty if the token is wrong, for example.
      if (checked.refusal !== undefined && (isFinal || checked.fences.length === 0)) throw checked.refusal;
      const position = positionOf(checked);
      if (position === undefined) {
        await this.#pause(step, 'no fence knows its stage yet, because no app has gossiped');
        continue;
      }
      this.#record(position);
      if (this.#direction === 'up' && isBelow(this.#goal, position.lowest)) {
        print([`The ring has already advanced to ${position.lowest}.`]);
        return EXIT.ok;
      }
      const next = this.#nextStep(position);
      if (next !== step) {
        step = next;
        continue;
      }
      const reason = this.#obstacle(step, position) ?? checked.reasons[0] ?? (await this.#take(step, checked));
      if (reason !== undefined) await this.#pause(step, reason);
      else if (step === this.#goal) return EXIT.ok;
    }
  }

  /**
   * Records the stages that the fences reported. Throws a CliError if someone else has lowered the stage, or has set it
   * again without changing it, since the last check.
   */
  #record({ lowest, highest, sequence }: Position): void {
    this.#direction ??= isBelow(this.#goal, highest) && !isBelow(lowest, this.#goal) ? 'down' : 'up';
    const reached = this.#reached ?? lowest;
    if (isBelow(lowest, reached)) throw stopped(`the stage was lowered from ${reached} to ${lowest}`);
    // The emergency command (`stage observe --fleet --force`) does not change the stage if the ring is already at
    // `observe`. It must still stop this wait, so detect it by its higher sequence number.
    const isOtherCommand = sequence > (this.#sequence ?? sequence) && lowest === reached;
    if (isOtherCommand) throw stopped(`another command has set the stage to ${lowest}`);
    this.#reached = lowest;
    this.#sequence = sequence;
  }

  #nextStep({ lowest, highest }: Position): Stage {
    if (this.#direction === 'down') return (isBelow(this.#goal, highest) && stageBelow(highest)) || this.#goal;
    return (isBelow(lowest, this.#goal) && stageAbove(lowest)) || this.#goal;
  }

  /**
   * A stage request sets all fences to the same stage, including fences that are already at a higher one. If the
   * command is raising the stage but some fence is already above `step`, this returns a reason to wait.
   */
  #obstacle(step: Stage, { lowest, highest }: Position): string | undefined {
    const wouldLower = this.#direction === 'up' && isBelow(step, highest);
    return wouldLower
      ? `the fences range from ${lowest} to ${highest}, and this change would lower some of them`
      : undefined;
  }

  /** Changes the stage to `step`. If a fence refuses despite the earlier check, resolves with that fence's reason. */
  async #take(step: Stage, checked: CheckedStep): Promise<string | undefined> {
    this.#sequence = undefined;
    // When lowering the stage, record the new stage before requesting it. Otherwise the next check could conclude that
    // someone else has lowered the stage.
    if (this.#direction === 'down') this.#reached = step;
    try {
      await checked.take();
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      return error.lines[0]?.replace(/^ringfence: /, '') ?? '';
    }
    this.#reached = step;
    this.#pauseMs = PAUSE_MS.first;
    return undefined;
  }

  /** Waits before the next check. Throws a CliError on a timeout. */
  async #pause(step: Stage, reason: string): Promise<void> {
    const { timeoutMs } = this.#options;
    const leftMs = this.#endMs - performance.now();
    if (leftMs <= 0) {
      const at = this.#reached === undefined ? '' : `; the stage is still ${this.#reached}`;
      const head = `ringfence: timed out after ${spanText(timeoutMs)} waiting for ${step}${at}`;
      throw new Refusal([toned('bad', head), paragraph('  ', reason, 4)]);
    }
    const gist = `${step} ${withoutFigures(reason)}`;
    if (gist !== this.#lastReason) print([paragraph('', `Waiting for ${step}: ${reason}`, 2)], process.stderr);
    this.#lastReason = gist;
    await sleep(Math.min(this.#pauseMs, leftMs));
    this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MS.longest);
  }
}

function positionOf(checked: CheckedStep): Position | undefined {
  const stages = stagesOf(checked);
  const lowest = lowestOf(stages);
  const highest = highestOf(stages);
  const { sequence } = highestOrder(checked.fences.map(({ lastOrder }) => lastOrder));
  return lowest && highest && { lowest, highest, sequence };
}

function stopped(why: string): CliError {
  return commandError(`stopped waiting, because ${why}`);
}

/** Masks counts and durations, but keeps the numbers inside names and addresses. */
function withoutFigures(text: string): string {
  return text.replace(/(?<=^|[ (])\d[\d,]*(?: (?:s|min|h)\b)?(?= |[,.;)](?!\d)|$)/g, '#');
}
