/**
 * Renews a fence's lease in the kernel, tells the kernel its members, and reports when the fence was away. It runs in the engine's thread, so the lease
 * lapses exactly when gossip would stand still.
 */
import { wireDialect } from '../../../policy/stage.ts';
import type { Absence, FenceRules } from '../../engine.ts';
import type { Timers } from '../../timers.ts';
import type { HoldChannel } from './channel.ts';
import { LEASE_MS, type Note, ORDER, writeOrder } from './messages.ts';

export const RENEW_EVERY_MS = 100;
/** A fence that has lost its lease takes it again once it has been on time for so long, ms, because each lapse swallows packets. */
export const STEADY_MS = 3_000;
/** How often the members are told again, ms: the kernel forgets them after 15 minutes. */
const RETELL_EVERY_MS = 60_000;
const CHECK_MARKS_EVERY_MS = 20_000;
/** The kernel keeps the time of the last renewal in whole seconds. So a shorter gap after another process says nothing, ms. */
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
  readonly renewals: Renewals;
  /** Milliseconds since the epoch. */
  now(): number;
  rules(): FenceRules;
  onAbsence(absence: Absence): void;
  /** Gets the members' addresses from which no marks have come, whenever they change. */
  onUnmarked(addresses: readonly string[]): void;
}

/** Returns the function that ends it. The lease then lapses by itself. */
export function keepLease({ channel, renewals, now, rules, onAbsence, onUnmarked }: LeaseOptions): () => void {
  const teller = createTeller(channel);
  const checkMarks = createMarksCheck(channel, onUnmarked);
  let tickMs = now();
  let lateMs = Number.NEGATIVE_INFINITY;
  /** When this process last renewed the lease. */
  let renewedMs: number | undefined;

  /** False where the rules have no hold. */
  const renew = (): boolean => {
    if (channel.give(ORDER.renew)) return true;
    if (!channel.give(ORDER.greet)) return false;
    // The rules were laid anew, and their sets are empty.
    teller.forget();
    return channel.give(ORDER.renew);
  };
  const tick = () => {
    const nowMs = now();
    if (nowMs - tickMs > LEASE_MS) lateMs = nowMs;
    tickMs = nowMs;
    if (rules().starting || nowMs - lateMs < STEADY_MS || !renew()) return;
    checkMarks(teller.tell(rules(), nowMs), nowMs);
    if (renewedMs === undefined || nowMs - renewedMs > LEASE_MS) {
      const absence = readAbsence(channel, renewedMs, nowMs);
      if (absence !== undefined) onAbsence(absence);
    }
    if (secondsOf(nowMs) !== secondsOf(renewedMs ?? 0)) channel.give(writeOrder('lastRenewal'), secondsOf(nowMs));
    renewedMs = nowMs;
  };
  tick();
  return renewals(tick);
}

function secondsOf(ms: number): number {
  return Math.floor(ms / 1_000);
}

/** Undefined where no fence has run before, or where another process has only just handed over. */
function readAbsence(channel: HoldChannel, renewedMs: number | undefined, nowMs: number): Absence | undefined {
  const sinceMs = renewedMs ?? 1_000 * channel.read('lastRenewal');
  const passed = takeCount(channel, ORDER.countPassed, 'passedBefore');
  const dropped = takeCount(channel, ORDER.countDropped, 'droppedBefore');
  const isHandover = renewedMs === undefined && nowMs - sinceMs < NOTED_GAP_MS && passed + dropped === 0;
  return sinceMs === 0 || isHandover ? undefined : { endMs: nowMs, ms: Math.max(0, nowMs - sinceMs), passed, dropped };
}

/** What a counter has counted since it was last taken, by this process or an earlier one. */
function takeCount(channel: HoldChannel, order: number, note: Note): number {
  channel.give(order);
  const [before, count] = [channel.read(note), channel.read('count')];
  // The order itself is counted too.
  channel.give(writeOrder(note), count + 1);
  return (count - before) >>> 0;
}

type Orders = ReadonlyMap<string, number>;

/** Returns a function for each renewal. An address is reported once two checks in a row have found no marks, because a new member has sent nothing yet. */
function createMarksCheck(
  channel: HoldChannel,
  onUnmarked: LeaseOptions['onUnmarked'],
): (members: Orders, nowMs: number) => void {
  let checkedMs = Number.NEGATIVE_INFINITY;
  let before: ReadonlySet<string> = new Set();
  let reported = '';
  return (members, nowMs) => {
    if (nowMs - checkedMs < CHECK_MARKS_EVERY_MS) return;
    checkedMs = nowMs;
    const unmarked = [...members.keys()].filter((address) => !channel.giveAbout(ORDER.testMarks, address));
    const twice = unmarked.filter((address) => before.has(address));
    before = new Set(unmarked);
    if (twice.join() !== reported) onUnmarked(twice);
    reported = twice.join();
  };
}

interface Teller {
  /** Tells the kernel what has changed, and everything from time to time. Returns the order about each member's address. */
  tell(rules: FenceRules, nowMs: number): Orders;
  /** The kernel knows nothing any more. */
  forget(): void;
}

function createTeller(channel: HoldChannel): Teller {
  let told: FenceRules | undefined;
  let orders: Orders = new Map();
  let retoldMs = Number.NEGATIVE_INFINITY;
  return {
    tell(rules, nowMs) {
      const isAll = nowMs - retoldMs >= RETELL_EVERY_MS;
      if (rules === told && !isAll) return orders;
      if (isAll) retoldMs = nowMs;
      told = rules;
      const { stage, sends, wire } = rules.policy;
      const translates = stage !== 'observe' && sends === 'none' && wireDialect(stage, wire) === 'own';
      channel.give(stage === 'observe' ? ORDER.observing : ORDER.guarding);
      channel.give(translates ? ORDER.translating : ORDER.notTranslating);
      const before = orders;
      orders = memberOrders(rules);
      for (const address of before.keys()) if (!orders.has(address)) channel.giveAbout(ORDER.removeMember, address);
      for (const [address, order] of orders)
        if (isAll || before.get(address) !== order) channel.giveAbout(order, address);
      return orders;
    },
    forget() {
      retoldMs = Number.NEGATIVE_INFINITY;
    },
  };
}

function memberOrders({ admission, addresses }: FenceRules): Orders {
  const orders = new Map<string, number>();
  for (const address of [...admission.dns, ...(addresses?.members ?? [])]) orders.set(address, ORDER.addMember);
  for (const address of admission.newOwners) if (orders.has(address)) orders.set(address, ORDER.doubtMember);
  for (const address of [...admission.misnamed, ...(addresses?.foreigners ?? [])]) orders.delete(address);
  return orders;
}
