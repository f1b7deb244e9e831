/**
 * A fence's lease is an expiring entry in an nftables set, which shows the kernel that the fence is running. When the
 * lease expires, the kernel fallback (rules.ts) forwards gossip in place of the fence.
 *
 * This file renews the lease, and reports each period without a lease (an "absence"). It runs in the thread that
 * forwards gossip, so the lease expires exactly when forwarding stalls.
 */

import { wallAheadMs } from '../../../base/process/clock.ts';
import type { Absence, FenceRules, HoldSettings } from '../../contract.ts';
import type { Timers } from '../../timers.ts';
import type { HoldChannel } from './channel.ts';
import { createKernelSync } from './kernel-sync.ts';
import { factOrder, type KernelNote, LEASE_MS, ORDER, writeOrder } from './messages.ts';
import { type ProofSchedule, provesMembership } from './proof-schedule.ts';

/**
 * Each renewal wakes the thread, which is the main cost of the kernel fallback, so renewals are as rare as possible.
 * With this interval, a renewal can still be 250 ms late before the lease expires.
 */
export const RENEW_EVERY_MS = 200;
/**
 * Each takeover by the kernel fallback loses some packets. So after a stall that let the lease expire, the fence renews
 * it again only once it has run this long without another one.
 */
export const STEADY_MS = 3_000;
/** How often a fence that keeps stalling (STEADY_MS) reports that it has been without a lease. */
const REPORT_EVERY_MS = 10_000;
/**
 * A new process measures the time since the previous process last renewed the fence's lease in the kernel. A gap of at
 * least this length means that the fence was down (an `Absence`). The kernel stores the renewal time in whole seconds,
 * so shorter gaps cannot be measured.
 */
const NOTED_GAP_MS = 2_000;

/** Calls `tick` every RENEW_EVERY_MS, until the returned function is called. */
export type Renewals = (tick: () => void) => () => void;

/** One timer serves all fences of a thread, so that the thread wakes only once for them. */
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
  readonly proofs: Pick<ProofSchedule, 'step' | 'hasPods'>;
  now(): number;
  /** The kernel stores the time of the last renewal for the next process, so it must come from the wall clock. */
  wallNow(): number;
  rules(): FenceRules;
  /** Whether a fault keeps gossip from getting through the fence, which then lets its lease expire. */
  isBlocked(): boolean;
  /** Called at each renewal, with whether the installed rules include the kernel fallback. */
  onRules(haveHold: boolean): void;
  onAbsence(absence: Absence): void;
  /** Receives the members from which no DSCP-marked gossip has arrived, whenever that list changes. */
  onUnmarked(addresses: readonly string[]): void;
}

export interface KeptLease {
  /** Renews the lease and updates the kernel now, ahead of the next renewal. */
  renew(): void;
  /** Stops the renewals. The lease then expires automatically. */
  stop(): void;
}

export function keepLease(options: LeaseOptions): KeptLease {
  const { channel, renewals, now, rules, onAbsence } = options;
  const sync = createKernelSync(channel, options.settings, options.onUnmarked);
  let tickMs = now();
  let lateMs = Number.NEGATIVE_INFINITY;
  /** When this process last renewed the lease, or last reported a period without a lease. */
  let accountedMs: number | undefined;
  let hasLapsed = true;
  /** Whether the rules have no flags from a previous process. */
  let areRulesNew = false;

  /**
   * Sends a command to the nftables rules. The rules acknowledge it only if a fence has set their `greeted` flag, which
   * is unset in newly installed rules. So if the command fails, this function sets the flag and retries. Returns false
   * if the rules do not include the kernel fallback.
   */
  const giveGreeted = (order: number, number?: number): boolean => {
    if (channel.give(order, number)) return true;
    if (!channel.give(factOrder('greeted', true))) return false;
    // These rules are new to this process, so make `sync` resend the flags and the member list.
    sync.forget();
    areRulesNew = true;
    return channel.give(order, number);
  };
  const tick = () => {
    const nowMs = now();
    if (nowMs - tickMs > LEASE_MS) lateMs = nowMs;
    tickMs = nowMs;
    // A starting fence learns its stage from the frames that it receives. If its lease expired, the kernel fallback
    // would take over, and those frames could bypass the fence. So a starting fence renews the lease even after a
    // stall. Until the fence has a stage, the kernel fallback keeps the flags and the member list from the previous
    // process.
    const isSteady = (nowMs - lateMs >= STEADY_MS || rules().starting) && !options.isBlocked();
    hasLapsed ||= !isSteady || lateMs === nowMs;
    const aheadMs = wallAheadMs(options);
    const seconds = secondsOf(nowMs + aheadMs);
    // Once a second, the renewal also stores the current time in the kernel as `lastRenewal`. If the lease has expired,
    // do not overwrite `lastRenewal` yet. `readAbsence` needs the old value to measure how long the fence had no lease.
    const isTaken =
      hasLapsed || secondsOf(nowMs) === secondsOf(accountedMs ?? 0)
        ? giveGreeted(isSteady ? ORDER.renew : ORDER.testGreeted)
        : giveGreeted(ORDER.renewAndNote, seconds);
    options.onRules(isTaken);
    if (!isTaken) return;
    const isProving = options.proofs.hasPods() && provesMembership(rules(), options.settings);
    // A new pod's fence learns its stage only from the app's first join, and the proofs must precede that join. So
    // until then, new rules get the fence's placeholder, which is the ring's last known stage.
    if (!rules().starting || (isProving && areRulesNew)) sync.step(rules());
    if (isProving) options.proofs.step(nowMs, sync.hasSent);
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
  return { renew: tick, stop: renewals(tick) };
}

function secondsOf(ms: number): number {
  return Math.floor(ms / 1_000);
}

/**
 * Returns the latest period during which the fence had no lease, up to `nowMs`. Returns undefined in two cases:
 * - No fence has run before.
 * - This process has just taken over from another, and the kernel fallback handled no frames in between.
 */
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

/**
 * Returns how much a kernel counter has increased since it was last read. The last read may have been by a previous
 * process.
 */
function takeCount(channel: HoldChannel, order: number, note: KernelNote): number {
  channel.give(order);
  const before = channel.read(note);
  const count = channel.read('count');
  // Reading the counter also increments it, so store `count + 1` as the baseline for the next read.
  channel.give(writeOrder(note), count + 1);
  return (count - before) >>> 0;
}
