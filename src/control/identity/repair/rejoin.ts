/**
 * Implements `ringfence rejoin`, which repairs a ring that has split into separate parts. The fence uses the same
 * push/pulls as when it retries a failed join (join-retries.ts). It reads each part's member table and verifies that
 * the members are ours. If rejoin-decision.ts allows the join, the fence tells each part about the members of the other
 * part. The fence transfers no app state: the members exchange that themselves, through their fences.
 */

import { type Clock, sleep } from '../../../base/process/clock.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import { type Tuple, tupleKey, tupleOf } from '../../../core/gossip/gossip.ts';
import type { PushPullNode } from '../../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../../probe/push-pull.ts';
import { accusations, isAlive, senderRowOf } from './join-retries.ts';
import { halfOf, type JoinFacts, type MemberTableAnswer, type RingHalf, vetoOf } from './join-veto.ts';
import { refusalOfRejoin } from './rejoin-decision.ts';

/**
 * READ_AT_ONCE limits the concurrent push/pulls, because each one makes a member serialise its whole state.
 * PROVEN_AT_ONCE limits the concurrent checks of whether a member is ours.
 */
const READ_AT_ONCE = 4;
const PROVEN_AT_ONCE = 16;
/**
 * How long the rejoin waits for proof that the members are ours. The proof is a frame with our cluster label, which can
 * take this long to arrive. For a dskit member, that frame is a ping from the member's fence. That fence sends the ping
 * only when it notices that its own app does not list our app (missing-members.ts).
 */
export const PROOF_WAIT_MS = 12_000;
/**
 * How many times the fence tries to join two parts of a split ring, by sending each part the other's members. After
 * each attempt, the fence waits PAUSE_MS so that both parts can process the new members.
 */
const TRIES = 10;
const PAUSE_MS = 500;
/** The time limit for a rejoin. After this time, the fence does not read or join any more parts of the split ring. */
export const REJOIN_MS = 40_000;

type Rows = readonly PushPullNode[];

export interface RejoinOptions {
  readonly clock: Clock;
  readonly port: number;
  portAt(address: string): number;
  /** The addresses at which the ring's other members are expected. */
  readonly addresses: readonly string[];
  facts(): JoinFacts;
  /**
   * Whether there is proof that the member is ours. Either the member's address has sent our cluster label since
   * `sinceMs`, or a fence of this ring runs at that address. Never rejects.
   */
  hasOwnershipProofSince(member: Tuple, sinceMs: number): Promise<boolean>;
  /**
   * Checks the stage of the fence at the address. Resolves to the reason why that stage is incompatible with ours, or
   * to undefined. Never rejects.
   */
  stageConflict(address: string): Promise<string | undefined>;
  isLocal(address: string): boolean;
  toPeer(address: string, rows: Rows): Promise<PushPullAnswer>;
  toApp(rows: Rows): Promise<PushPullAnswer>;
}

export interface Rejoined {
  /** The name from gossip, not escaped. Undefined if nothing responded at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** `refused` means that the join was not attempted, because it might have merged this ring with another. */
  readonly outcome: 'joined' | 'refused' | 'failed';
  /** Why the join was refused or failed, with special characters escaped. Undefined if the join succeeded. */
  readonly why: string | undefined;
}

type Result = Pick<Rejoined, 'outcome' | 'why'>;

const failed = (why: string): Result => ({ outcome: 'failed', why });
const NO_TIME = failed('timed out before this member was tried; run the command again');
const UNANSWERED = {
  failed: 'did not respond to a push/pull',
  encrypted: 'encrypts with a key that is not in encryption.keyFiles',
} as const;

/**
 * Joins the other parts of a split ring to the part that our app is in. Resolves to one result for each of
 * `options.addresses` that was missing from the app's member table. If nothing was tried, resolves to the reason.
 */
export async function rejoin(options: RejoinOptions): Promise<readonly Rejoined[] | string> {
  const { clock } = options;
  const endMs = clock.now() + REJOIN_MS;
  const here = await options.toApp([]);
  if (here.outcome !== 'table') return `the fence's own app ${UNANSWERED[here.outcome]}`;
  const present = new Set(halfOf(here).members.map(({ address }) => address));
  const lacking = options.addresses.filter((address) => !present.has(address));
  const { halves, results } = await readHalves(options, lacking, endMs);
  const proven = await verifyMembers(options, here, [...halves.values()]);
  const names = new Map<string, string>();
  const others = [...halves.values()].map(halfOf);
  for (const [contact, there] of halves) {
    const result = clock.now() < endMs ? await join(options, contact, others, proven, endMs) : NO_TIME;
    for (const { name, address } of halfOf(there).members) {
      results.set(address, result);
      names.set(address, name);
    }
    results.set(contact, result);
  }
  return lacking.map((address) => ({ name: names.get(address), address, ...(results.get(address) ?? NO_TIME) }));
}

/**
 * Reads the member table of each part of the split ring. Returns the tables keyed by the address that sent them. The
 * push/pull requests list no members, so they change nothing for the members that receive them.
 */
async function readHalves({ clock, toPeer }: RejoinOptions, addresses: readonly string[], endMs: number) {
  const halves = new Map<string, MemberTableAnswer>();
  const unanswered = new Map<string, Result>();
  const read = new Set<string>();
  await inLanes(addresses, READ_AT_ONCE, async (address) => {
    if (read.has(address) || clock.now() > endMs - 2 * PROOF_WAIT_MS) return;
    const answer = await toPeer(address, []);
    if (answer.outcome !== 'table') unanswered.set(address, failed(`it ${UNANSWERED[answer.outcome]}`));
    else if (!read.has(address)) {
      halves.set(address, answer);
      for (const member of halfOf(answer).members) read.add(member.address);
    }
  });
  return { halves, results: new Map([...unanswered].filter(([address]) => !read.has(address))) };
}

/**
 * Returns the `tupleKey` of each member that is proven to be ours. An address can be reassigned, so the proof must come
 * from the member that has the address now. A proof therefore counts only if it is newer than the member tables, and
 * `join` reads the tables again afterwards.
 */
async function verifyMembers(
  options: RejoinOptions,
  here: MemberTableAnswer,
  halves: readonly MemberTableAnswer[],
): Promise<ReadonlySet<string>> {
  const { clock, port } = options;
  const sinceMs = clock.now();
  const app = senderRowOf(here.rows, port, options.isLocal);
  const { isAdmitted, ownershipOf } = options.facts();
  const known = [here, ...halves]
    .flatMap((table) => halfOf(table).members)
    .filter((one) => ownershipOf(one.name, one.address, one.port).is === 'own');
  const proven = new Set([...known, ...(app ? [tupleOf(app.Name, app)] : [])].map(tupleKey));
  // Look for proof only for the member that is expected at an address. Our cluster label or one of our fences may be
  // seen at that address, but a member on another port there could still belong to another ring.
  let open = (halves.length === 0 ? [] : [here, ...halves])
    .flatMap((table) => halfOf(table).members)
    .filter(
      (one) => isExpected(options, one) && isAdmitted(one.address) && !vetoOf(ownershipOf(one.name, one.address)),
    );
  const isInTime = () => clock.now() - sinceMs < PROOF_WAIT_MS;
  while (open.length > 0 && isInTime()) {
    await inLanes(open, PROVEN_AT_ONCE, async (member) => {
      const key = tupleKey(member);
      if (!proven.has(key) && isInTime() && (await options.hasOwnershipProofSince(member, sinceMs))) proven.add(key);
    });
    open = open.filter((member) => !proven.has(tupleKey(member)));
    if (open.length > 0) await sleep(clock, PAUSE_MS);
  }
  return proven;
}

/**
 * Joins two parts of a split ring: the one with our app, and the one with the member at `contact`. Every attempt reads
 * and checks both member tables again, and sends only members from the tables that it has just checked.
 */
async function join(
  options: RejoinOptions,
  contact: string,
  others: readonly RingHalf[],
  proven: ReadonlySet<string>,
  endMs: number,
): Promise<Result> {
  const { clock, toApp, toPeer } = options;
  const conflict = await options.stageConflict(contact);
  if (conflict !== undefined) return { outcome: 'refused', why: conflict };
  for (let tries = 0; ; tries++) {
    const [here, there] = await Promise.all([toApp([]), toPeer(contact, [])]);
    if (here.outcome !== 'table') return failed(`the fence's own app ${UNANSWERED[here.outcome]}`);
    if (there.outcome !== 'table') return failed(`${contact} ${UNANSWERED[there.outcome]}`);
    const forApp = missingFrom(here, there);
    const forPeer = missingFrom(there, here);
    if (tries > 0 && forApp.length + forPeer.length === 0) return { outcome: 'joined', why: undefined };
    const facts = { ...options.facts(), isVerifiedForRejoin: (member: Tuple) => proven.has(tupleKey(member)) };
    const why = refusalOfRejoin(halfOf(here), halfOf(there), others, facts);
    if (why !== undefined && tries > 0) return failed(`the join was started, but now ${why}`);
    if (why !== undefined) return { outcome: 'refused', why };
    if (senderRowOf(there.rows, options.portAt(contact), (address) => address === contact) === undefined) {
      return {
        outcome: 'refused',
        why: `the member list from ${contact} does not identify the member at that address`,
      };
    }
    if (tries === TRIES || clock.now() >= endMs) {
      return failed(
        "the join was started, but the halves of the ring do not list all of each other's members yet; run the command again",
      );
    }
    // One part of the split ring may list a member of the other part as not alive. That member must refute the entry,
    // so send the entry to that member only. If the other members of its part received the entry too, they could
    // declare the member dead before it had time to refute the entry.
    const accused = [
      ...forApp.map((row) => ({ row, accusingRows: accusations(here.rows, row) })),
      ...forPeer.map((row) => ({ row, accusingRows: accusations(there.rows, row) })),
    ].filter(({ row, accusingRows }) => accusingRows.length > 0 && isExpected(options, tupleOf(row.Name, row)));
    await inLanes(accused, READ_AT_ONCE, async ({ row, accusingRows }) => {
      const { address } = tupleOf(row.Name, row);
      if (clock.now() < endMs) await (options.isLocal(address) ? toApp(accusingRows) : toPeer(address, accusingRows));
    });
    await Promise.all([toPeer(contact, forPeer), toApp(forApp)]);
    await sleep(clock, PAUSE_MS);
  }
}

/** Whether `toApp` or `toPeer` reaches this member, and not another one at the same address. */
function isExpected(options: RejoinOptions, { address, port }: Tuple): boolean {
  return port === (options.isLocal(address) ? options.port : options.portAt(address));
}

/** Returns the alive members of `other` that are missing from `table`. */
function missingFrom(table: MemberTableAnswer, other: MemberTableAnswer): Rows {
  const had = new Set(halfOf(table).members.map(tupleKey));
  return other.rows.filter((row) => isAlive(row) && !had.has(tupleKey(tupleOf(row.Name, row))));
}
