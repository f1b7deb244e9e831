/** Keeps the kernel's copy of a fence's facts and members up to date, and finds the members whose marks do not arrive. It works in small steps. */
import { wireLabelMode } from '../../../core/policy/stage.ts';
import type { FenceRules, HoldSettings } from '../../contract.ts';
import type { HoldChannel } from './channel.ts';
import { type Fact, factOrder, ORDER } from './messages.ts';

/** The most changes that one step sends. A gateway's fences share a thread, and all of their steps together must take far less time than a lease lasts. */
export const CHANGES_PER_STEP = 128;
/** Steps of a round, in which everything is sent again and the members' marks are tested: some 20 s. The kernel forgets members after 15 minutes. */
export const STEPS_PER_ROUND = 100;

export interface KernelSync {
  step(rules: FenceRules): void;
  /** Call it when the kernel has lost its state. The next steps send everything again. */
  forget(): void;
}

/** The order that applies to each member's address. */
type Orders = ReadonlyMap<string, number>;

/** `onUnmarked` gets the addresses without marks once they are known, and whenever they change. An address counts only after two rounds, because a new member has sent nothing yet. */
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
    // A ring at `observe` sends no marks, so a round there shows nothing.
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
    // While a gateway is updated, the old process may have set other facts.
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

/** `observing` comes last, so that a fence which leaves `observe` holds its members before the kernel stops passing everybody. */
function factsOf(
  { policy }: FenceRules,
  settings: HoldSettings,
  wasAdvanced: boolean,
): readonly (readonly [Fact, boolean])[] {
  const { stage, sends, takes, wire, appLabel, takesAny, isLabelShared } = policy;
  const { whenDown, dscpMarks, opensAtObserve } = settings;
  const translates = stage !== 'observe' && (wireLabelMode(stage, wire) !== sends || appLabel !== undefined);
  // Frames that bypass a fence which adds or strips the label would arrive in the wrong label mode and be lost. So they wait for the fence, unless
  // marks can tell the peers to leave the label out.
  const canPass = !translates || (sends === 'none' && dscpMarks);
  const holds = stage !== 'observe' && whenDown !== 'closed' && canPass;
  const sendsMarks = holds && dscpMarks;
  const lacksLabel = sendsMarks && sends === 'none';
  // An app that verifies a label of its own refuses by itself what a new owner of a member's address sends.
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
