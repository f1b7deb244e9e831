/**
 * `ringfence rejoin`: joins the halves of a split ring, by the push/pulls that make up for a failed join (late-joins.ts). It reads the table of each half,
 * has its members prove that they are ours, and gives each half the other's members if rejoin-decision.ts allows it. No app state is passed on: the members
 * exchange that themselves, through their fences.
 */

import type { Clock } from '../../base/process/clock.ts';
import { inLanes } from '../../base/process/lanes.ts';
import { type Tuple, tupleKey, tupleOf } from '../../core/gossip/gossip.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import { type Half, halfOf, type JoinFacts, type Table, vetoOf } from './join-veto.ts';
import { accusations, isAlive, writerOf } from './late-joins.ts';
import { refusalOfRejoin } from './rejoin-decision.ts';

/** Push/pulls at a time. Each makes a member write its whole state. */
const READ_AT_ONCE = 4;
const PROVEN_AT_ONCE = 16;
/** How long members have to prove themselves, ms. One of dskit shows the label only when its fence pings us (missing-members.ts). */
export const PROOF_WAIT_MS = 12_000;
/** How often the halves are given each other's members, and the pause in which they take them, ms. */
const TRIES = 10;
const PAUSE_MS = 500;
/** No further half is read or joined after this time, ms. */
export const REJOIN_MS = 40_000;

type Rows = readonly PushPullNode[];

export interface RejoinOptions {
  readonly clock: Clock;
  /** The gossip port. */
  readonly port: number;
  /** The listed addresses of the other members. */
  readonly addresses: readonly string[];
  /** As of now. */
  facts(): JoinFacts;
  /** Whether the member's address has shown this ring's label or a fence of the ring since `sinceMs`. Never rejects. */
  proves(member: Tuple, sinceMs: number): Promise<boolean>;
  /** Why the stage of the fence at the address does not fit this one's. Never rejects. */
  stageConflict(address: string): Promise<string | undefined>;
  isLocal(address: string): boolean;
  toPeer(address: string, rows: Rows): Promise<PushPullAnswer>;
  toApp(rows: Rows): Promise<PushPullAnswer>;
}

export interface Rejoined {
  /** As gossip has it. Undefined where nobody answered. */
  readonly name: string | undefined;
  readonly address: string;
  /** `refused`: the join might have been a merge. */
  readonly outcome: 'joined' | 'refused' | 'failed';
  /** Escaped. Undefined if it was joined. */
  readonly why: string | undefined;
}

type Result = Pick<Rejoined, 'outcome' | 'why'>;

const failed = (why: string): Result => ({ outcome: 'failed', why });
const NO_TIME = failed('timed out before this member was tried; run the command again');
const UNANSWERED = {
  failed: 'did not respond to a push/pull',
  encrypted: 'encrypts with a key that is not in encryption.keyFiles',
} as const;

/** Resolves with a row for each listed member that the app lacked, or with the reason why nothing was tried. */
export async function rejoin(options: RejoinOptions): Promise<readonly Rejoined[] | string> {
  const { clock } = options;
  const endMs = clock.now() + REJOIN_MS;
  const here = await options.toApp([]);
  if (here.outcome !== 'table') return `the fence's own app ${UNANSWERED[here.outcome]}`;
  const present = new Set(halfOf(here).members.map(({ address }) => address));
  const lacking = options.addresses.filter((address) => !present.has(address));
  const { halves, results } = await readHalves(options, lacking, endMs);
  const proven = await prove(options, here, [...halves.values()]);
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

/** Reads one table of each half, by the address that wrote it. A request without rows tells a member nothing. */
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
 * The keys of the members that prove to be ours. A proof counts only from after the tables were read, and the tables are read again before a join, so that
 * it cannot be a former owner's of the address.
 */
async function prove(options: RejoinOptions, here: Table, halves: readonly Table[]): Promise<ReadonlySet<string>> {
  const { clock, port } = options;
  const sinceMs = clock.now();
  const app = writerOf(here.rows, port, options.isLocal);
  const { isAdmitted, standingOf } = options.facts();
  const known = [here, ...halves]
    .flatMap((table) => halfOf(table).members)
    .filter((one) => standingOf(one.name, one.address, one.port).is === 'own');
  const proven = new Set([...known, ...(app ? [tupleOf(app.Name, app)] : [])].map(tupleKey));
  // What an address shows says nothing of a member on another port there.
  let open = (halves.length === 0 ? [] : [here, ...halves])
    .flatMap((table) => halfOf(table).members)
    .filter((one) => one.port === port && isAdmitted(one.address) && !vetoOf(standingOf(one.name, one.address)));
  const isInTime = () => clock.now() - sinceMs < PROOF_WAIT_MS;
  while (open.length > 0 && isInTime()) {
    await inLanes(open, PROVEN_AT_ONCE, async (member) => {
      const key = tupleKey(member);
      if (!proven.has(key) && isInTime() && (await options.proves(member, sinceMs))) proven.add(key);
    });
    open = open.filter((member) => !proven.has(tupleKey(member)));
    if (open.length > 0) await pause(clock);
  }
  return proven;
}

/** Joins the half of the member at `contact`. Every try reads and judges both tables anew, and sends only rows of those. */
async function join(
  options: RejoinOptions,
  contact: string,
  others: readonly Half[],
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
    const [forApp, forPeer] = [lackedBy(here, there), lackedBy(there, here)];
    if (tries > 0 && forApp.length + forPeer.length === 0) return { outcome: 'joined', why: undefined };
    const facts = { ...options.facts(), isProven: (member: Tuple) => proven.has(tupleKey(member)) };
    const why = refusalOfRejoin(halfOf(here), halfOf(there), others, facts);
    if (why !== undefined && tries > 0) return failed(`the join was started, but now ${why}`);
    if (why !== undefined) return { outcome: 'refused', why };
    if (writerOf(there.rows, port, (address) => address === contact) === undefined) {
      return {
        outcome: 'refused',
        why: `the member list from ${contact} does not identify the member at that address`,
      };
    }
    if (tries === TRIES || clock.now() >= endMs) {
      return failed('the join was started, but the halves have not accepted all members yet; run the command again');
    }
    // A member hears only of its own death. Its half could declare it dead before it refutes that.
    const accused = [
      ...forApp.map((row) => ({ row, charges: accusations(here.rows, row) })),
      ...forPeer.map((row) => ({ row, charges: accusations(there.rows, row) })),
    ].filter(({ row, charges }) => charges.length > 0 && row.Port === port);
    await inLanes(accused, READ_AT_ONCE, async ({ row, charges }) => {
      const { address } = tupleOf(row.Name, row);
      if (clock.now() < endMs) await (options.isLocal(address) ? toApp(charges) : toPeer(address, charges));
    });
    await Promise.all([toPeer(contact, forPeer), toApp(forApp)]);
    await pause(clock);
  }
}

/** The living members of `other` that `table` does not have. */
function lackedBy(table: Table, other: Table): Rows {
  const had = new Set(halfOf(table).members.map(tupleKey));
  return other.rows.filter((row) => isAlive(row) && !had.has(tupleKey(tupleOf(row.Name, row))));
}

function pause(clock: Clock): Promise<void> {
  return new Promise((resolve) => clock.after(PAUSE_MS, resolve));
}
