/**
 * Renews a fence's lease in the kernel, and reports when the fence was away. It runs in the engine's thread, so the lease
 * lapses exactly when gossip would stand still.
 */

import { wallAheadMs } from '../../../base/process/clock.ts';
import type { Absence, FenceRules, HoldSettings } from '../../contract.ts';
import type { Timers } from '../../timers.ts';
import type { HoldChannel } from './channel.ts';
import { createKernelSync } from './kernel-sync.ts';
import { factOrder, LEASE_MS, type Note, ORDER, writeOrder } from './messages.ts';

/** Waking the thread is most of what the hold costs, so the lease is renewed as seldom as possible. A renewal may still be 250 ms late. */
export const RENEW_EVERY_MS = 200;
/** A fence that has lost its lease takes it again only after it has been on time for this long, ms, because each lapse loses packets. */
export const STEADY_MS = 3_000;
/** How often a fence that runs but stays late reports that, ms. */
const REPORT_EVERY_MS = 10_000;
/** The kernel keeps the time of the last renewal in whole seconds. So a gap after another process that is shorter than this is no absence, ms. */
const NOTED_GAP_MS = 2_000;

/** Calls `tick` every RENEW_EVERY_MS, until the function that it returns is called. */
export type Renewals = (tick: () => void) => () => void;

/** One timer serves all fences of a thread, so that it wakes once for them. */
export function createRenewals(timers: Timers): Renewals {
  const ticks = new Set<() => void>();
  let isRunning = false;
  const fire = () => {
    isRunning = ticks.size > 0;
    if (isRunning) timers.set(RENEW_EVERY_MS, fire);
    for (const tick of ticks) tick();
  };
  return (tick) => {
    ticks.add(tick);
    if (!isRunning) timers.set(RENEW_EVERY_MS, fire);
    isRunning = true;
    return () => void ticks.delete(tick);
  };
}

export interface LeaseOptions {
  readonly channel: HoldChannel;
  readonly settings: HoldSettings;
  readonly renewals: Renewals;
  now(): number;
  /** The time of the last renewal is stored by the wall clock, because the next process reads it. */
  wallNow(): number;
  rules(): FenceRules;
  /** Whether gossip cannot pass the fence. It then lets its lease lapse, as if it were late, so that the kernel passes its members. */
  isBlocked(): boolean;
  /** Called at each renewal with whether the kernel's rules have the hold. */
  onRules(haveHold: boolean): void;
  onAbsence(absence: Absence): void;
  /** Gets the members' addresses from which no marks have come, whenever they change. */
  onUnmarked(addresses: readonly string[]): void;
}

/** Returns a function that stops the renewals. The lease then lapses by itself. */
export function keepLease(options: LeaseOptions): () => void {
  const { channel, renewals, now, rules, onAbsence } = options;
  const sync = createKernelSync(channel, options.settings, options.onUnmarked);
  let tickMs = now();
  let lateMs = Number.NEGATIVE_INFINITY;
  /** When this process last renewed the lease, or reported that it has lapsed. */
  let accountedMs: number | undefined;
  let hasLapsed = true;

  /** Sends an order that needs the fact `greeted`, and sets that fact first if it is missing. Returns false if the rules have no hold. */
  const giveGreeted = (order: number, number?: number): boolean => {
    if (channel.give(order, number)) return true;
    if (!channel.give(factOrder('greeted', true))) return false;
    // The rules are new to this process, so their facts and members must be sent again.
    sync.forget();
    return channel.give(order, number);
  };
  const tick = () => {
    const nowMs = now();
    if (nowMs - tickMs > LEASE_MS) lateMs = nowMs;
    tickMs = nowMs;
    // A fence that is starting needs the lease, because it learns its stage from frames. Until then the kernel keeps the last process's facts and members.
    const isSteady = (nowMs - lateMs >= STEADY_MS || rules().starting) && !options.isBlocked();
    hasLapsed ||= !isSteady || lateMs === nowMs;
    const aheadMs = wallAheadMs(options);
    const seconds = secondsOf(nowMs + aheadMs);
    // After a lapse the note must be read before it is overwritten.
    const isTaken =
      hasLapsed || secondsOf(nowMs) === secondsOf(accountedMs ?? 0)
        ? giveGreeted(isSteady ? ORDER.renew : ORDER.testGreeted)
        : giveGreeted(ORDER.renewAndNote, seconds);
    options.onRules(isTaken);
    if (!isTaken) return;
    if (!rules().starting) sync.step(rules());
    if (!isSteady && nowMs - (accountedMs ?? nowMs) < REPORT_EVERY_MS) return;
    if (hasLapsed) {
      const absence = readAbsence(channel, accountedMs, nowMs, aheadMs);
      if (absence !== undefined) onAbsence(absence);
      channel.give(writeOrder('lastRenewal'), seconds);
    }
    accountedMs = nowMs;
    hasLapsed = !isSteady;
  };
  tick();
  return renewals(tick);
}

function secondsOf(ms: number): number {
  return Math.floor(ms / 1_000);
}

/** Undefined where no fence has run before, or where another process has only just handed over. */
function readAbsence(
  channel: HoldChannel,
  accountedMs: number | undefined,
  nowMs: number,
  aheadMs: number,
): Absence | undefined {
  const noted = accountedMs === undefined ? channel.read('lastRenewal') : 0;
  const sinceMs = accountedMs ?? (noted === 0 ? 0 : 1_000 * noted - aheadMs);
  const passed = takeCount(channel, ORDER.countPassed, 'passedBefore');
  const dropped = takeCount(channel, ORDER.countDropped, 'droppedBefore');
  const isHandover = accountedMs === undefined && nowMs - sinceMs < NOTED_GAP_MS && passed + dropped === 0;
  return sinceMs === 0 || isHandover ? undefined : { endMs: nowMs, ms: Math.max(0, nowMs - sinceMs), passed, dropped };
}

/** What a counter has counted since it was last read, by this process or an earlier one. */
function takeCount(channel: HoldChannel, order: number, note: Note): number {
  channel.give(order);
  const [before, count] = [channel.read(note), channel.read('count')];
  // The order itself is counted too.
  channel.give(writeOrder(note), count + 1);
  return (count - before) >>> 0;
}
