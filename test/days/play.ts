/** Plays a day round by round: does the operations, waits until each ring has settled, judges it, and replaces the rings that are spoilt. */

import { loadavg } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { stageAbove } from '../../src/control/adoption/stage-guard.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import { PATIENCE_MS, problemsAfterWaiting, sleep } from '../kubernetes/rig/nodes/cluster.ts';
import { type Day, printDay, printRound, type Round } from './draw.ts';
import { NodeHarmWatch } from './harm-watch.ts';
import { countByLimit, judgeHarms, mustEnd } from './harms.ts';
import { type Circumstances, falseAlarmsIn, isSpoilt, judge, readyOf, remedyIn, type Sight } from './judge.ts';
import { keepEvidence, look } from './look.ts';
import { perform } from './operations.ts';
import type { Pair } from './pair.ts';
import { say } from './progress.ts';
import type { AlertsSince } from './prometheus.ts';
import type { World } from './world.ts';

const EVIDENCE = join(import.meta.dirname, '..', '..', 'build', 'days');
const POLL_MS = 2_500;
/** A ring has settled when nothing was wrong for this long: serf gives a silent member up sooner, and the leader has had two rounds. */
const STEADY_MS = 10_000;
/** A ring with an excused gap is watched for longer, as both twins may only be slow. */
const STEADY_BROKEN_MS = 45_000;
/** The longest promise is that `auto` makes a ring whole within two minutes. */
const SETTLE_MS = 130_000;
/** A lost member must be called "cut off" within a minute, even if the ring becomes whole afterwards. */
const TOLD_WITHIN_MS = 60_000;

/** What is known of one pair in one round. */
interface Watch {
  readonly pair: Pair;
  /** Whether the ring has settled with a gap that a limit excuses. */
  wasBroken: boolean;
  isUndone: boolean;
  hasFailed: boolean;
  sight?: Sight;
}

const newWatch = (pair: Pair): Watch => ({ pair, wasBroken: false, isUndone: false, hasFailed: false });

export class Player {
  readonly #t: Test;
  readonly #world: World;
  readonly #played: Round[] = [];
  readonly #harms: NodeHarmWatch;
  /** The name of the limit that has excused each harm. */
  readonly #excused: string[] = [];
  readonly #alertsSince: AlertsSince | undefined;
  #findings = 0;
  /** The rings whose members had a problem in the last round. Their alerts may take a moment to clear. */
  #impairedRings: readonly string[] = [];

  constructor(t: Test, world: World, alertsSince?: AlertsSince) {
    this.#alertsSince = alertsSince;
    this.#t = t;
    this.#world = world;
    this.#harms = new NodeHarmWatch(world);
  }

  /** Every day begins with new rings and the same values, so that it can be replayed without the days before it. */
  async begin(): Promise<void> {
    await this.#world.setValues({ stage: 'auto', stageOfRing: {} });
    await this.#renew(this.#world.pairs);
    const watching = this.#harms.run().catch((error: Error) => void this.#t.error(error));
    this.#t.teardown(() => {
      this.#harms.stop();
      return watching;
    });
  }

  async play(round: Round): Promise<void> {
    const world = this.#world;
    this.#played.push(round);
    say(`round ${this.#played.length}, load ${loadavg()[0]?.toFixed(1)}: ${printRound(round)}`);
    const startedMs = Date.now();
    const watches = await this.#startRound();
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
    await this.#judgeHarms(watches);
    const spoilt = watches.filter(({ hasFailed, sight }) => hasFailed || sight === undefined || isSpoilt(sight));
    await this.#judgeAlerts(startedMs, round, [...spoilt, ...watches.filter(({ wasBroken }) => wasBroken)]);
    await this.#renew(spoilt.map(({ pair }) => pair));
  }

  async #judgeHarms(watches: readonly Watch[]): Promise<void> {
    const { faults, excused } = judgeHarms(this.#harms.recorder.take(), this.#world.faults.all);
    this.#excused.push(...excused);
    for (const line of countByLimit(excused)) say(line);
    for (const watch of watches) {
      const own = faults.filter((fault) => fault.startsWith(`${watch.pair.name}: `));
      watch.hasFailed ||= own.length > 0;
      await this.#report(`harms of ${watch.pair.name}`, own, watch.sight);
    }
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
    await this.#judgeHarms(this.#world.pairs.map(newWatch));
    const summary = `${this.#t.name}: ${this.#played.flat().length} operations, ${this.#findings} findings`;
    for (const line of [summary, ...countByLimit(this.#excused)]) say(line);
  }

  /** A round does not wait for a ring to advance, so the ring may still be at a stage that an earlier round has asked for. */
  async #startRound(): Promise<readonly Watch[]> {
    const { pairs, faults } = this.#world;
    for (const pair of pairs) pair.model.startRound((await pair.status())?.stage);
    faults.endRound();
    for (const pair of pairs) pair.recordFaults();
    return pairs.map(newWatch);
  }

  #circumstancesOf({ pair, isUndone }: Watch): Circumstances {
    const { faults } = this.#world;
    const { recorder } = this.#harms;
    return {
      ring: pair.name,
      injected: faults.all,
      harms: recorder.present,
      recentDeaths: recorder.recentDeathsIn(pair.name),
      isUndone,
      lacksKey: pair.lacksKey,
    };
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
      const sight = await look(this.#world, watch.pair, sinceMs).catch(String);
      if (typeof sight === 'string') {
        faults = [sight];
        continue;
      }
      watch.sight = sight;
      // If a fence rejects the members' gossip, their simultaneous start is no excuse.
      if (sight.status?.verdict === 'CutOff') this.#world.faults.endEarly('joint_start', watch.pair.name);
      const { isWhole, needsRemedy, isLossUntold, ...judged } = judge(sight, this.#circumstancesOf(watch));
      faults = [...judged.faults, ...falseAlarmsIn(sight)];
      if (faults.length > judged.faults.length) break;
      untoldSinceMs = isLossUntold ? (untoldSinceMs ?? Date.now()) : undefined;
      if (untoldSinceMs !== undefined && Date.now() - untoldSinceMs > TOLD_WITHIN_MS) break;
      const deaths = mustEnd(watch.pair.name, this.#harms.recorder.deathsIn(watch.pair.name), this.#world.faults.all);
      const state = `${faults.length} ${isWhole} ${deaths.length}`;
      if (state !== steady.state) steady = { state, sinceMs: Date.now() };
      if (faults.length === 0 && Date.now() - steady.sinceMs >= (isWhole ? STEADY_MS : STEADY_BROKEN_MS)) {
        watch.wasBroken ||= !isWhole;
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
    if (remedy.command?.[0] === 'stage') {
      pair.model.recordPossibleStep({ direction: 'down', stage: remedy.command[1] as Stage });
      pair.recordFaults();
    }
    if (remedy.command) say(`  it prints: ${await this.#world.ringfence(remedy.command)}`);
    return true;
  }

  async #finish(watch: Watch, hasUndone: boolean): Promise<void> {
    const { pair } = watch;
    watch.isUndone = true;
    if (hasUndone && !watch.hasFailed) await this.#settle(watch);
    if (!watch.hasFailed) await this.#releaseHold(pair);
  }

  /** Takes a step down by hand back, if that is safe by now. */
  async #releaseHold(pair: Pair): Promise<void> {
    const heldAt = (await pair.status())?.heldAt;
    if (heldAt === undefined) return;
    const stage = stageAbove(heldAt) ?? heldAt;
    const output = await this.#world.ringfence(['stage', stage, '--fleet', '--ring', pair.ring]);
    if (!output.startsWith('Error')) pair.model.recordFleetStep({ direction: 'up', stage });
  }

  /** All end before any starts, so that no old member infects a new ring. */
  async #renew(pairs: readonly Pair[]): Promise<void> {
    if (pairs.length === 0) return;
    say(`  new rings: ${pairs.map(({ name }) => name).join(', ')}`);
    await Promise.all(pairs.map((pair) => pair.remove()));
    const removedMs = Date.now();
    await Promise.all(pairs.map((pair) => pair.create()));
    this.#harms.recorder.forget(
      pairs.map(({ name }) => name),
      // Creation times are rounded down to a second.
      removedMs - 1_000,
    );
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
    await keepEvidence(this.#world, folder, {
      faults,
      replay,
      load: loadavg(),
      sight,
      injected: this.#world.faults.all,
    });
    this.#t.fail(`${title}: ${faults.join('; ')}`, { diagnostic: false });
  }
}

export async function playDay(t: Test, world: World, day: Day, alertsSince?: AlertsSince): Promise<void> {
  const player = new Player(t, world, alertsSince);
  await player.begin();
  for (const round of day) await player.play(round);
  await player.end();
}
