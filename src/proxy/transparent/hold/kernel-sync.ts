/**
 * The kernel fallback (rules.ts) forwards gossip while the fence is down, so it needs a copy of the fence's flags
 * (FACTS) and member list. This file keeps that copy up to date. It also finds members from which no DSCP marks arrive.
 * It works in small steps, one each time the fence renews its lease (lease.ts).
 */
import { wireLabelMode } from '../../../core/policy/stage.ts';
import type { FenceRules, HoldSettings } from '../../contract.ts';
import type { HoldChannel } from './channel.ts';
import { type Fact, factOrder, ORDER } from './messages.ts';

/**
 * The maximum number of member changes that one step sends to the kernel. A gateway's fences share a thread, so one
 * step of every fence must together take much less time than a lease lasts (LEASE_MS).
 */
export const CHANGES_PER_STEP = 128;
/**
 * The number of steps in a round (about 20 s). Each round resends everything, and checks the members' DSCP marks. The
 * kernel forgets a member after 15 minutes.
 */
export const STEPS_PER_ROUND = 100;

export interface KernelSync {
  step(rules: FenceRules): void;
  /** Call this when the kernel has lost its state. The next steps then resend everything. */
  forget(): void;
}

/** The command to send to the kernel for each member, keyed by the member's address. */
type Orders = ReadonlyMap<string, number>;

/**
 * `onUnmarked` receives the addresses of the members from which no DSCP marks arrive. It is called as soon as that list
 * is known, and whenever the list changes. A new member may not have sent anything yet, so an address is listed only
 * after two rounds without marks.
 */
export function createKernelSync(
  channel: HoldChannel,
  settings: HoldSettings,
  onUnmarked: (addresses: readonly string[]) => void,
): KernelSync {
  let sentRules: FenceRules | undefined;
  let orders: Orders = new Map();
  const changes = new Map<string, number>();
  let round = { steps: 0, addresses: [] as readonly string[], unmarked: [] as string[] };
  let unmarkedBefore: ReadonlySet<string> | undefined;
  let reported: string | undefined;
  let wasAdvanced = false;

  const sendFacts = (rules: FenceRules) => {
    wasAdvanced ||= rules.policy.stage !== 'observe';
    for (const [fact, holds] of factsOf(rules, settings, wasAdvanced)) channel.give(factOrder(fact, holds));
  };
  const take = (rules: FenceRules) => {
    sentRules = rules;
    sendFacts(rules);
    const before = orders;
    orders = settings.whenDown === 'closed' ? new Map() : memberOrders(rules);
    for (const address of before.keys()) if (!orders.has(address)) changes.set(address, ORDER.removeMember);
    for (const [address, order] of orders) if (before.get(address) !== order) changes.set(address, order);
  };
  const beginRound = () => {
    const twice = unmarkedBefore && round.unmarked.filter((address) => unmarkedBefore?.has(address));
    // Keep this round's list of members without DSCP marks, to compare it with the next round's. Discard it at
    // `observe`, where members send no marks anyway.
    unmarkedBefore = round.steps > 0 && sentRules?.policy.stage !== 'observe' ? new Set(round.unmarked) : undefined;
    if (twice !== undefined && twice.join() !== reported) onUnmarked(twice);
    reported = twice?.join();
    round = { steps: 0, addresses: [...orders.keys()], unmarked: [] };
  };
  const continueRound = (rules: FenceRules) => {
    const size = Math.ceil(round.addresses.length / STEPS_PER_ROUND);
    for (const address of round.addresses.slice(round.steps * size, (round.steps + 1) * size)) {
      const order = orders.get(address);
      if (order !== undefined && !channel.giveAbout(order, address)) round.unmarked.push(address);
    }
    if (++round.steps < STEPS_PER_ROUND) return;
    // Resend the flags in every round, because during a gateway update the old gateway process may have overwritten
    // them.
    sendFacts(rules);
    beginRound();
  };
  return {
    step(rules) {
      const isFirst = sentRules === undefined;
      if (rules !== sentRules) take(rules);
      let left = CHANGES_PER_STEP;
      for (const [address, order] of changes) {
        if (left-- === 0) break;
        changes.delete(address);
        channel.giveAbout(order, address);
      }
      if (isFirst) beginRound();
      else continueRound(rules);
    },
    forget() {
      sentRules = undefined;
      orders = new Map();
    },
  };
}

/**
 * Returns the values of the kernel fallback's flags, in the order in which they must be sent. `observing`, which passes
 * all traffic, comes last. So when a fence leaves `observe`, the rules that pass members are active before that flag is
 * cleared.
 */
function factsOf(
  { policy }: FenceRules,
  settings: HoldSettings,
  wasAdvanced: boolean,
): readonly (readonly [Fact, boolean])[] {
  const { stage, sends, takes, wire, appLabel, takesAny, isLabelShared } = policy;
  const { whenDown, dscpMarks, opensAtObserve } = settings;
  const translates = stage !== 'observe' && (wireLabelMode(stage, wire) !== sends || appLabel !== undefined);
  // Whether the kernel may pass gossip while the fence is down. The kernel cannot add or strip the cluster label, so if
  // the fence does that (`translates`), frames would arrive with a missing or unexpected label and be lost. The
  // exception is an app that sends no label, because DSCP marks can signal its peers to omit the label too.
  const canPass = !translates || (sends === 'none' && dscpMarks);
  const holds = stage !== 'observe' && whenDown !== 'closed' && canPass;
  const sendsMarks = holds && dscpMarks;
  const lacksLabel = sendsMarks && sends === 'none';
  // Whether the app verifies the cluster label itself, and so rejects a foreign process that takes over a member's
  // address. If so, the kernel fallback can trust members' addresses by default (`trusting`).
  const appRefuses = takes === 'own' && !takesAny && !isLabelShared;
  return [
    ['trusting', whenDown !== 'closed' && (whenDown !== undefined || appRefuses)],
    ['holding', holds],
    ['answeringMarks', stage === 'observe' && wasAdvanced && dscpMarks && whenDown !== 'closed'],
    ['sendingMarks', sendsMarks],
    ['unlabelled', lacksLabel],
    ['translating', lacksLabel && translates],
    ['observing', stage === 'observe' && opensAtObserve],
  ];
}

function memberOrders({ admission, addresses }: FenceRules): Orders {
  const orders = new Map<string, number>();
  for (const address of [...admission.dns, ...(addresses?.members ?? [])]) orders.set(address, ORDER.addMember);
  for (const address of admission.newOwners) if (orders.has(address)) orders.set(address, ORDER.doubtMember);
  for (const address of [...admission.misnamed, ...(addresses?.foreigners ?? [])]) orders.delete(address);
  return orders;
}
