/**
 * Keeps the kernel fallback's member list and flags (FACTS) up to date, in a small step at each renewal of the lease
 * (lease.ts). Also finds the members whose gossip arrives without a DSCP mark (mark-rules.ts).
 */
import { replacesAppLabel } from '../../../core/policy/learned-label.ts';
import { wireLabelMode } from '../../../core/policy/stage.ts';
import type { FenceRules, HoldSettings } from '../../contract.ts';
import type { HoldChannel } from './channel.ts';
import { type Fact, factOrder, ORDER } from './messages.ts';

/**
 * The maximum number of member changes that one call to `step` sends to the kernel. A gateway's fences share a thread,
 * and each must renew its lease (lease.ts) within LEASE_MS. So calling `step` once for every fence must take much less
 * time than that.
 */
export const CHANGES_PER_STEP = 128;
/**
 * How many calls to `step` make up one round, which takes about 20 s. During each round, the fence resends all flags
 * and members to the kernel. It also checks whether each member's gossip arrives with a DSCP mark. The kernel forgets a
 * member that has not been resent for 15 minutes.
 */
export const STEPS_PER_ROUND = 100;

export interface KernelSync {
  step(rules: FenceRules): void;
  /** Whether the address is one of the fence's members, and has been sent to the kernel. */
  hasSent(address: string): boolean;
  /** Call this when the kernel has lost its state. The following calls to `step` then resend all flags and members. */
  forget(): void;
}

/** The command to send to the kernel for each member, keyed by the member's address. */
type Orders = ReadonlyMap<string, number>;

/**
 * `onUnmarked` receives the addresses of the members whose gossip arrives without a DSCP mark, as soon as that list is
 * known and whenever it changes. A new member may not have sent anything yet, so an address is listed only if its mark
 * is missing in two consecutive passes through the member list.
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
    // The kernel may still have a blocked address from a previous process, or from the rules that it had before.
    const blockedBefore = new Set(sentRules && blockedAddresses(sentRules));
    for (const address of blockedAddresses(rules))
      if (!blockedBefore.has(address)) changes.set(address, ORDER.removeMember);
    sentRules = rules;
    sendFacts(rules);
    const before = orders;
    orders = settings.whenDown === 'closed' ? new Map() : memberOrders(rules);
    for (const address of before.keys()) if (!orders.has(address)) changes.set(address, ORDER.removeMember);
    for (const [address, order] of orders) if (before.get(address) !== order) changes.set(address, order);
  };
  const beginRound = () => {
    const twice = unmarkedBefore && round.unmarked.filter((address) => unmarkedBefore?.has(address));
    // Remember the members from which no DSCP-marked gossip arrived in this round, to compare them with those of the
    // next round. At `observe`, the members' gossip is not marked anyway, so remember nothing.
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
    // During a gateway update, the old gateway process may overwrite the kernel fallback's flags. So resend the flags
    // after every pass through the member list.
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
    hasSent: (address) => orders.has(address) && !changes.has(address),
    forget() {
      sentRules = undefined;
      orders = new Map();
    },
  };
}

/**
 * Returns the values of the kernel fallback's flags, in the order in which they must be sent. The flag `observing` lets
 * all traffic pass, and is sent last. When a fence leaves `observe`, the rules that let members pass are therefore
 * active before `observing` is cleared.
 */
function factsOf(
  { policy, addresses }: FenceRules,
  settings: HoldSettings,
  wasAdvanced: boolean,
): readonly (readonly [Fact, boolean])[] {
  const { stage, sends, takes, wire, takesAny, isLabelShared } = policy;
  const { whenDown, dscpMarks, opensAtObserve } = settings;
  // TLS passes unchanged and by address. Its connections can last for hours, and only handshakes carry DSCP marks, so
  // the kernel may never have seen a member's mark.
  const isTlsUnread = addresses?.isTlsUnread === true;
  const translates =
    stage !== 'observe' && !isTlsUnread && (wireLabelMode(stage, wire) !== sends || replacesAppLabel(policy));
  // `canPass` says whether the kernel may forward gossip while the fence is down. If the fence adds or strips the
  // cluster label (`translates`), the kernel cannot do that in its place. Frames would then arrive with a missing or
  // unexpected label, and be lost. The exception is an app that sends no label. In that case, the kernel can set a DSCP
  // mark on the app's packets, which tells the peers to omit the label too.
  const canPass = !translates || (sends === 'none' && dscpMarks);
  const holds = stage !== 'observe' && whenDown !== 'closed' && canPass;
  const sendsMarks = holds && dscpMarks;
  const lacksLabel = sendsMarks && sends === 'none';
  // Whether the app verifies the cluster label itself. Such an app rejects a foreign process that takes over a member's
  // address. The kernel fallback can then trust members' addresses by default, which sets the flag `trusting`.
  const appRefuses = takes === 'own' && !takesAny && !isLabelShared;
  return [
    ['trusting', whenDown !== 'closed' && (whenDown !== undefined || appRefuses || isTlsUnread)],
    ['holding', holds],
    ['answeringMarks', stage === 'observe' && wasAdvanced && dscpMarks && whenDown !== 'closed'],
    ['sendingMarks', sendsMarks],
    ['unlabelled', lacksLabel],
    ['translating', lacksLabel && translates],
    ['observing', stage === 'observe' && opensAtObserve],
  ];
}

function memberOrders(rules: FenceRules): Orders {
  const { admission, addresses } = rules;
  const orders = new Map<string, number>();
  for (const address of [...admission.dns, ...(addresses?.members ?? [])]) orders.set(address, ORDER.addMember);
  for (const address of admission.newOwners) if (orders.has(address)) orders.set(address, ORDER.doubtMember);
  for (const address of blockedAddresses(rules)) orders.delete(address);
  return orders;
}

function blockedAddresses({ admission, addresses }: FenceRules): readonly string[] {
  return [...admission.misnamed, ...(addresses?.foreign ?? [])];
}
