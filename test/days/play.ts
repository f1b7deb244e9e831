/** Plays a day round by round: does the operations, waits until each ring has settled, judges it, and replaces the rings that are spoilt. */

import { loadavg } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { stageAbove } from '../../src/control/adoption/stage-guard.ts';
import { PATIENCE_MS, problemsAfterWaiting, sleep } from '../kubernetes/rig/nodes/cluster.ts';
import { type Day, printDay, printRound, type Round } from './draw.ts';
import {
  type Circumstances,
  falseAlarmsIn,
  isSpoilt,
  judge,
  judgeGivenUp,
  readyOf,
  remedyIn,
  type Sight,
} from './judge.ts';
import { keepEvidence, type LogMarks, look, markLogs } from './look.ts';
import { perform } from './operations.ts';
import type { Pair } from './pair.ts';
import { say } from './progress.ts';
import type { AlertsSince } from './prometheus.ts';
import type { World } from './world.ts';

const EVIDENCE = join(import.meta.dirname, '..', '..', 'build', 'days');
const POLL_MS = 2_500;
/** A ring has settled when nothing was wrong for this long: serf gives a silent member up sooner, and the leader has had two rounds. */
const STEADY_MS = 10_000;
/** A ring that is not whole by an exception is watched for longer, as both twins may only be slow. */
const STEADY_BROKEN_MS = 45_000;
/** The longest promise is that `auto` makes a ring whole within two minutes. */
const SETTLE_MS = 130_000;
/** A lost member must be called "cut off" within a minute, even if the ring becomes whole afterwards. */
const TOLD_WITHIN_MS = 60_000;

/** What is known of one pair in one round. */
interface Watch {
  readonly pair: Pair;
  readonly round: Round;
  readonly marks: LogMarks;
  readonly exceptions: Set<string>;
  wasOpen: boolean;
  isUndone: boolean;
  hasFailed: boolean;
  sight?: Sight;
}

const circumstancesOf = ({ pair, round, wasOpen, isUndone }: Watch): Circumstances => ({
  ring: pair.name,
  round,
  wasOpen,
  isUndone,
  hasTls: pair.hasTls,
  lacksKey: pair.lacksKey,
});

export class Player {
  readonly #t: Test;
  readonly #world: World;
  readonly #played: Round[] = [];
  readonly #exceptions = new Map<string, number>();
  readonly #alertsSince: AlertsSince | undefined;
  #findings = 0;
  /** The rings whose members had a problem in the last round. Their alerts may take a moment to clear. */
  #impairedRings: readonly string[] = [];

  constructor(t: Test, world: World, alertsSince?: AlertsSince) {
    this.#alertsSince = alertsSince;
    this.#t = t;
    this.#world = world;
  }

  /** Every day begins with new rings and the same values, so that it can be replayed without the days before it. */
  async begin(): Promise<void> {
    await this.#world.setValues({ stage: 'auto', stageOfRing: {} });
    await this.#renew(this.#world.pairs);
  }

  async play(round: Round): Promise<void> {
    const world = this.#world;
    this.#played.push(round);
    say(`round ${this.#played.length}, load ${loadavg()[0]?.toFixed(1)}: ${printRound(round)}`);
    const startedMs = Date.now();
    const watches = await this.#watch(world.pairs, round);
    const undos = await perform(world, round).catch(async (error: Error) => {
      await this.#report('operations', [error.message], undefined);
      throw error;
    });
    await Promise.all(watches.map((watch) => this.#settle(watch)));
    await Promise.all(undos.map((undo) => undo()));
    await Promise.all(watches.map((watch) => this.#finish(watch, undos.length > 0)));
    say(
      `  ${watches.map(({ pair, sight }) => `${pair.name} ${sight?.status?.stage} ${sight?.status?.verdict}`).join(', ')}`,
    );
    const spoilt = watches.filter(({ hasFailed, sight }) => hasFailed || sight === undefined || isSpoilt(sight));
    await this.#judgeAlerts(startedMs, round, [...spoilt, ...watches.filter(({ exceptions }) => exceptions.size > 0)]);
    await this.#renew(spoilt.map(({ pair }) => pair));
  }

  /** An alert may fire only for a ring whose members had a problem, or for a gateway that cannot start. */
  async #judgeAlerts(sinceMs: number, round: Round, impaired: readonly Watch[]): Promise<void> {
    if (this.#alertsSince === undefined) return;
    const rings = impaired.map(({ pair }) => pair.ring);
    const excused = [...this.#impairedRings, ...rings];
    this.#impairedRings = rings;
    const alerts = await this.#alertsSince(sinceMs);
    for (const { alertname, alertstate, ring = 'a gateway' } of alerts)
      say(`  ${alertname} was ${alertstate} for ${ring}`);
    const lacksGateway = round.some(({ kind }) => kind === 'lose-image');
    const faults = alerts
      .filter(({ alertstate, ring }) => alertstate === 'firing' && !(ring ? excused.includes(ring) : lacksGateway))
      .map(({ alertname, ring = 'a gateway' }) => `VERDICT: a false alert: ${alertname} fired for ${ring}`);
    await this.#report('alerts', faults, undefined);
  }

  /** With all faults over, every ring whose members the fences can know reaches its goal. */
  async end(): Promise<void> {
    const arrive = async (pair: Pair) => {
      const faults = await problemsAfterWaiting(async () => {
        await this.#releaseHold(pair);
        const ready = readyOf(await pair.status());
        return ready?.status === 'True' ? [] : [`VERDICT: the ring does not become Ready: ${ready?.message}`];
      }, PATIENCE_MS);
      await this.#report(pair.name, faults, undefined);
    };
    await Promise.all(this.#world.pairs.filter(({ hasTls, size }) => !hasTls && size > 1).map(arrive));
    const exceptions = [...this.#exceptions].map(([what, count]) => `${what} (${count})`).join('; ') || 'none';
    say(
      `${this.#t.name}: ${this.#played.flat().length} operations, ${this.#findings} findings; exceptions: ${exceptions}`,
    );
  }

  #watch(pairs: readonly Pair[], round: Round): Promise<Watch[]> {
    const shared = { round, marks: markLogs(this.#world), isUndone: false, hasFailed: false };
    return Promise.all(
      pairs.map(async (pair) => {
        const opens = round.some(({ ring = pair.name, words }) => ring === pair.name && words[0] === 'observe');
        return {
          ...shared,
          pair,
          exceptions: new Set<string>(),
          wasOpen: opens || (await pair.status())?.stage === 'observe',
        };
      }),
    );
  }

  /** Looks until the ring has settled or the time is over. Where a loss is allowed and the ring says "cut off", follows each printed remedy once. */
  async #settle(watch: Watch): Promise<void> {
    const followed = new Set<string>();
    let sinceMs = Date.now();
    let steady = { state: '', sinceMs };
    let faults: readonly string[] = [];
    let untoldSinceMs: number | undefined;
    while (Date.now() - sinceMs < SETTLE_MS + (faults.length === 0 ? STEADY_BROKEN_MS : 0)) {
      await sleep(POLL_MS);
      const sight = await look(this.#world, watch.pair, watch.marks, sinceMs).catch(String);
      if (typeof sight === 'string') {
        faults = [sight];
        continue;
      }
      watch.sight = sight;
      watch.wasOpen ||= sight.status?.goal === 'observe';
      const { isWhole, exceptions, needsRemedy, isLossUntold, ...judged } = judge(sight, circumstancesOf(watch));
      faults = [...judged.faults, ...falseAlarmsIn(sight)];
      if (faults.length > judged.faults.length) break;
      untoldSinceMs = isLossUntold ? (untoldSinceMs ?? Date.now()) : undefined;
      if (untoldSinceMs !== undefined && Date.now() - untoldSinceMs > TOLD_WITHIN_MS) break;
      const state = `${faults.length} ${isWhole} ${sight.fenced.givenUp.length}`;
      if (state !== steady.state) steady = { state, sinceMs: Date.now() };
      if (faults.length === 0 && Date.now() - steady.sinceMs >= (isWhole ? STEADY_MS : STEADY_BROKEN_MS)) {
        for (const exception of exceptions) watch.exceptions.add(exception);
        return;
      }
      if (needsRemedy && (await this.#followRemedy(watch.pair, readyOf(sight.status)?.message ?? '', followed)))
        sinceMs = Date.now();
    }
    watch.hasFailed = true;
    await this.#report(
      watch.pair.name,
      faults.length > 0 ? faults : ['LOST: the ring does not come to rest'],
      watch.sight,
    );
  }

  /** Resolves with whether there was a new remedy to follow. */
  async #followRemedy(pair: Pair, message: string, followed: Set<string>): Promise<boolean> {
    const remedy = remedyIn(message);
    if (remedy === undefined || followed.has(JSON.stringify(remedy))) return false;
    followed.add(JSON.stringify(remedy));
    say(`  ${pair.name} follows its remedy: ${message}`);
    if (remedy.spec) await pair.setSpec(remedy.spec);
    if (remedy.command) say(`  it prints: ${await this.#world.ringfence(remedy.command)}`);
    if (remedy.restarts) await sleep(STEADY_MS).then(() => pair.roll());
    return true;
  }

  async #finish(watch: Watch, hasUndone: boolean): Promise<void> {
    const { pair } = watch;
    watch.isUndone = true;
    if (hasUndone && !watch.hasFailed) await this.#settle(watch);
    if (watch.hasFailed || watch.sight === undefined) return;
    const { faults, exceptions } = judgeGivenUp(watch.sight, circumstancesOf(watch));
    await this.#report(pair.name, faults, watch.sight);
    for (const exception of [...watch.exceptions, ...exceptions]) {
      this.#exceptions.set(exception, (this.#exceptions.get(exception) ?? 0) + 1);
      say(`  ${pair.name}, an exception: ${exception}`);
    }
    await this.#releaseHold(pair);
  }

  /** Takes a step down by hand back, if that is safe by now. */
  async #releaseHold(pair: Pair): Promise<void> {
    const heldAt = (await pair.status())?.heldAt;
    if (heldAt) await this.#world.ringfence(['stage', stageAbove(heldAt) ?? heldAt, '--fleet', '--ring', pair.ring]);
  }

  /** All end before any starts, so that no old member infects a new ring. */
  async #renew(pairs: readonly Pair[]): Promise<void> {
    if (pairs.length === 0) return;
    say(`  new rings: ${pairs.map(({ name }) => name).join(', ')}`);
    await Promise.all(pairs.map((pair) => pair.remove()));
    await Promise.all(pairs.map((pair) => pair.create()));
  }

  async #report(subject: string, faults: readonly string[], sight: Sight | undefined): Promise<void> {
    const title = `round ${this.#played.length}, ${subject}`;
    if (faults.length === 0) return void this.#t.pass(title);
    this.#findings++;
    const replay = `DAY='${printDay(this.#played)}' npm run soak -- days`;
    const folder = join(EVIDENCE, `${this.#t.name} ${title}`.replace(/\W+/g, '-'));
    for (const line of [
      ...faults,
      `it says: ${readyOf(sight?.status)?.message}`,
      `replay: ${replay}`,
      `evidence: ${folder}`,
    ])
      say(`  FINDING in ${subject}: ${line}`);
    await keepEvidence(this.#world, folder, { faults, replay, load: loadavg(), sight });
    this.#t.fail(`${title}: ${faults.join('; ')}`, { diagnostic: false });
  }
}

export async function playDay(t: Test, world: World, day: Day, alertsSince?: AlertsSince): Promise<void> {
  const player = new Player(t, world, alertsSince);
  await player.begin();
  for (const round of day) await player.play(round);
  await player.end();
}
