/**
 * Implements `ringfence rejoin`, which joins the halves of a split ring with the same push/pulls that retry a failed
 * join (join-retries.ts). It reads the table of each half and verifies that its members are ours. If rejoin-decision.ts
 * allows the join, it sends each half the other's members. It transfers no app state: the members exchange that
 * themselves, through their fences.
 */

import type { Clock } from '../../base/process/clock.ts';
import { inLanes } from '../../base/process/lanes.ts';
import { type Tuple, tupleKey, tupleOf } from '../../core/gossip/gossip.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import { accusations, isAlive, senderRowOf } from './join-retries.ts';
import { halfOf, type JoinFacts, type RingHalf, type Table, vetoOf } from './join-veto.ts';
import { refusalOfRejoin } from './rejoin-decision.ts';

/** The maximum number of concurrent push/pulls. Each makes a member serialise its whole state. */
const READ_AT_ONCE = 4;
const PROVEN_AT_ONCE = 16;
/**
 * How long the rejoin waits for proof that the members are ours. The proof is our cluster label, and it can take this
 * long to arrive: from a dskit member, we see the label only when that member's fence pings us as a missing member
 * (missing-members.ts).
 */
export const PROOF_WAIT_MS = 12_000;
/**
 * How many times the fence sends each half the members of the other half. After each attempt, the halves get PAUSE_MS
 * to process them.
 */
const TRIES = 10;
const PAUSE_MS = 500;
/** The time limit for a rejoin. After it, the fence does not read or join any further half. */
export const REJOIN_MS = 40_000;

type Rows = readonly PushPullNode[];

export interface RejoinOptions {
  readonly clock: Clock;
  /** The gossip port. */
  readonly port: number;
  /** The listed addresses of the other members. */
  readonly addresses: readonly string[];
  /** Returns what is known now about which addresses are allowed and which ring each member belongs to. */
  facts(): JoinFacts;
  /**
   * Whether this ring's label or one of its fences has been seen at the member's address since `sinceMs`. Never
   * rejects.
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
  /** The escaped reason. Undefined if the member was joined. */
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
 * Joins the other halves of a split ring to the app's half. Resolves to one result for each listed member that the app
 * was missing, or to the reason why nothing was tried.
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
 * Reads the member table of each half of the ring, keyed by the address that sent it. The push/pull requests list no
 * members, so they change nothing in the half that receives them.
 */
async function readHalves({ clock, toPeer }: RejoinOptions, addresses: readonly string[], endMs: number) {
  const halves = new Map<string, Table>();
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
 * Returns the keys of the members that are proven to be ours. An address can change owner, so the proof must be for the
 * member that has it now. A proof therefore counts only if it is newer than the member tables, and `join` reads the
 * tables again afterwards.
 */
async function verifyMembers(
  options: RejoinOptions,
  here: Table,
  halves: readonly Table[],
): Promise<ReadonlySet<string>> {
  const { clock, port } = options;
  const sinceMs = clock.now();
  const app = senderRowOf(here.rows, port, options.isLocal);
  const { isAdmitted, ownershipOf } = options.facts();
  const known = [here, ...halves]
    .flatMap((table) => halfOf(table).members)
    .filter((one) => ownershipOf(one.name, one.address, one.port).is === 'own');
  const proven = new Set([...known, ...(app ? [tupleOf(app.Name, app)] : [])].map(tupleKey));
  // A proof for an address does not cover a member on another port at that address.
  let open = (halves.length === 0 ? [] : [here, ...halves])
    .flatMap((table) => halfOf(table).members)
    .filter((one) => one.port === port && isAdmitted(one.address) && !vetoOf(ownershipOf(one.name, one.address)));
  const isInTime = () => clock.now() - sinceMs < PROOF_WAIT_MS;
  while (open.length > 0 && isInTime()) {
    await inLanes(open, PROVEN_AT_ONCE, async (member) => {
      const key = tupleKey(member);
      if (!proven.has(key) && isInTime() && (await options.hasOwnershipProofSince(member, sinceMs))) proven.add(key);
    });
    open = open.filter((member) => !proven.has(tupleKey(member)));
    if (open.length > 0) await pause(clock);
  }
  return proven;
}

/**
 * Joins our app's half of the ring with the half that contains the member at `contact`. Every attempt reads and checks
 * both halves' member tables again, and sends only members from the tables it has just checked.
 */
async function join(
  options: RejoinOptions,
  contact: string,
  others: readonly RingHalf[],
  proven: ReadonlySet<string>,
  endMs: number,
): Promise<Result> {
  const { clock, port, toApp, toPeer } = options;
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
    if (senderRowOf(there.rows, port, (address) => address === contact) === undefined) {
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
    // One half may list a member of the other half as not alive. Such an entry is an accusation, which the member must
    // refute. Send it only to the accused member: if the rest of that member's half received it, they could declare the
    // member dead before it has refuted it.
    const accused = [
      ...forApp.map((row) => ({ row, accusingRows: accusations(here.rows, row) })),
      ...forPeer.map((row) => ({ row, accusingRows: accusations(there.rows, row) })),
    ].filter(({ row, accusingRows }) => accusingRows.length > 0 && row.Port === port);
    await inLanes(accused, READ_AT_ONCE, async ({ row, accusingRows }) => {
      const { address } = tupleOf(row.Name, row);
      if (clock.now() < endMs) await (options.isLocal(address) ? toApp(accusingRows) : toPeer(address, accusingRows));
    });
    await Promise.all([toPeer(contact, forPeer), toApp(forApp)]);
    await pause(clock);
  }
}

/** Returns the alive members of `other` that are missing from `table`. */
function missingFrom(table: Table, other: Table): Rows {
  const had = new Set(halfOf(table).members.map(tupleKey));
  return other.rows.filter((row) => isAlive(row) && !had.has(tupleKey(tupleOf(row.Name, row))));
}

function pause(clock: Clock): Promise<void> {
  return new Promise((resolve) => clock.after(PAUSE_MS, resolve));
}
