/**
 * Retries a join that failed because one of the two members had no fence yet (gossip/open-joins.ts). Once the peer is
 * proven to belong to this ring, the fence introduces the app and the peer to each other with push/pulls. Each side
 * receives only the row that describes the other member, and no member table or app state. So the introduction cannot
 * transfer anything foreign. The two members learn the rest through their own gossip, which passes through their
 * fences.
 */

import { Backoff } from '../../base/process/backoff.ts';
import { type Clock, every } from '../../base/process/clock.ts';
import { addressText } from '../../core/gossip/gossip.ts';
import type { QuarantineSet } from '../../core/gossip/merge/quarantine.ts';
import type { OpenJoin, OpenJoins } from '../../core/gossip/open-joins.ts';
import { NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import { halfOf, type JoinFacts, type Table, type Veto, vetoOfLateJoin } from './join-veto.ts';

/** How often unanswered joins are checked. A normal join has received its response by then. */
const POLL_INTERVAL_MS = 1_000;
/** The maximum of the exponential backoff between attempts. */
const PAUSE_MAX_MS = 8_000;
/**
 * Each attempt that reaches a member makes both apps serialise their whole state. So after this many attempts, the
 * delay rises to SLOW_PAUSE_MS.
 */
const QUICK_TRIES = 10;
const SLOW_PAUSE_MS = 60_000;
/** The maximum number of concurrent attempts. */
const TRIED_AT_ONCE = 4;

type Rows = readonly PushPullNode[];

export interface JoinRetriesOptions {
  readonly clock: Clock;
  readonly joins: Pick<OpenJoins, 'all' | 'close' | 'renew'>;
  /** The gossip port. */
  readonly port: number;
  /**
   * The addresses to try, which are those that DNS or the API server lists for the ring. Being listed does not prove
   * who has an address.
   */
  listed(): readonly string[];
  /**
   * Whether the current owner of the address responds with this ring's label, or has a fence of this ring. Never
   * rejects.
   */
  probeOwnership(address: string): Promise<boolean>;
  /**
   * If a member was found to be cut off at the address, returns its name. The retry needs no other proof that this
   * member is ours, as long as the same member still responds at the address.
   */
  cutOffAt?(address: string): string | undefined;
  /**
   * Returns what is currently known about who is listed, allowed or foreign. It is used to decide whether a retry is
   * safe.
   */
  facts(): JoinFacts;
  /** The entries that the fence strips from gossip. Undefined while it strips nothing. */
  quarantine(): QuarantineSet | undefined;
  isLocal(address: string): boolean;
  toPeer(join: OpenJoin, rows: Rows): Promise<PushPullAnswer>;
  toApp(join: OpenJoin, rows: Rows): Promise<PushPullAnswer>;
  onJoined(name: string, address: string): void;
}

/**
 * A join that the fence does not retry for now. `veto` names a member or instance that the join would spread to the
 * other side.
 */
export interface VetoedJoin {
  /** The peer's address. */
  readonly address: string;
  readonly veto: Veto;
}

export interface JoinRetries {
  vetoed(): readonly VetoedJoin[];
  /**
   * The addresses of members with a failed join that the fence cannot retry, because gossip is encrypted and the fence
   * lacks the keys.
   */
  withoutKeys(): readonly string[];
  start(): void;
  stop(): void;
}

/**
 * `unproven`: the peer has not proven that it belongs to this ring. `rows_sent`: each side was sent the other's row,
 * and the next attempt checks whether they accepted it.
 */
type Outcome = 'joined' | 'rows_sent' | 'unproven' | 'later' | 'encrypted' | Veto;

interface Attempt {
  isRunning: boolean;
  /** The number of attempts that reached a member. */
  tries: number;
  readonly backoff: Backoff;
  dueMs: number;
  outcome: Outcome;
}

export function createJoinRetries(options: JoinRetriesOptions): JoinRetries {
  const { clock, joins } = options;
  const attempts = new Map<string, Attempt>();
  let running = 0;
  let isStopped = false;
  let cancel = () => {};

  const run = async (join: OpenJoin, attempt: Attempt) => {
    attempt.isRunning = true;
    running++;
    const unlessStopped =
      (send: JoinRetriesOptions['toApp']): JoinRetriesOptions['toApp'] =>
      async (...what) =>
        isStopped ? { outcome: 'failed' } : send(...what);
    const sides = { toApp: unlessStopped(options.toApp), toPeer: unlessStopped(options.toPeer) };
    const tried = introduce({ ...options, ...sides }, join, attempt.outcome === 'rows_sent');
    // Reading the pod's addresses throws if its network namespace has disappeared.
    attempt.outcome = await tried.catch((): Outcome => 'later');
    running--;
    attempt.isRunning = false;
    if (attempt.outcome !== 'unproven') attempt.tries++;
    attempt.dueMs = clock.now() + (attempt.tries < QUICK_TRIES ? attempt.backoff.next() : SLOW_PAUSE_MS);
    if (attempt.outcome === 'joined') joins.close(join.address);
    // A veto blocks the retry, possibly until a user acts. Renew the failed join so that it does not expire in the
    // meantime.
    if (typeof attempt.outcome !== 'string') joins.renew(join.address, clock.now());
  };
  const poll = () => {
    const nowMs = clock.now();
    const open = joins.all(nowMs);
    if (open.length === 0 && attempts.size === 0) return;
    const listed = new Set(options.listed());
    const wanted = new Map(open.filter(({ address }) => listed.has(address)).map((join) => [join.address, join]));
    for (const [address, { isRunning }] of attempts) if (!isRunning && !wanted.has(address)) attempts.delete(address);
    for (const address of wanted.keys()) {
      if (attempts.has(address)) continue;
      const backoff = new Backoff(POLL_INTERVAL_MS, PAUSE_MAX_MS);
      attempts.set(address, { isRunning: false, tries: 0, backoff, dueMs: nowMs + 1, outcome: 'later' });
    }
    // The most overdue attempt comes first, so that unresponsive peers cannot starve the others.
    const due = [...attempts].filter(([, { isRunning, dueMs }]) => !isRunning && dueMs <= nowMs);
    for (const [address, attempt] of due.sort(([, a], [, b]) => a.dueMs - b.dueMs).slice(0, TRIED_AT_ONCE - running)) {
      void run(wanted.get(address) as OpenJoin, attempt);
    }
  };
  return {
    withoutKeys: () => [...attempts].flatMap(([address, { outcome }]) => (outcome === 'encrypted' ? address : [])),
    vetoed: () =>
      [...attempts].flatMap(([address, { outcome }]) =>
        typeof outcome === 'string' ? [] : { address, veto: outcome },
      ),
    start() {
      cancel = every(clock, POLL_INTERVAL_MS, poll);
      poll();
    },
    stop() {
      isStopped = true;
      cancel();
    },
  };
}

/** Runs one attempt. `wereRowsSent` is whether the previous attempt sent each side the other's row. */
async function introduce(options: JoinRetriesOptions, join: OpenJoin, wereRowsSent: boolean): Promise<Outcome> {
  const isOurs = await options.probeOwnership(join.address);
  const cutOff = options.cutOffAt?.(join.address);
  if (!isOurs && cutOff === undefined) return 'unproven';
  const ofPeer = await options.toPeer(join, []);
  const ofApp = ofPeer.outcome === 'table' ? await options.toApp(join, []) : ofPeer;
  if (ofPeer.outcome !== 'table' || ofApp.outcome !== 'table')
    return ofApp.outcome === 'encrypted' ? 'encrypted' : 'later';
  const peer = senderRowOf(ofPeer.rows, options.port, (address) => address === join.address);
  const app = senderRowOf(ofApp.rows, options.port, options.isLocal);
  if (peer === undefined || app === undefined) return 'later';
  if (!isOurs && peer.Name !== cutOff) return 'unproven';
  if (knows(ofApp.rows, peer) && knows(ofPeer.rows, app)) {
    if (wereRowsSent) options.onJoined(peer.Name, join.address);
    return 'joined';
  }
  const veto = vetoAgainst(options, join, ofApp, ofPeer);
  if (veto !== undefined) return veto;
  await options.toPeer(join, [app, ...accusations(ofApp.rows, peer)]);
  await options.toApp(join, [peer, ...accusations(ofPeer.rows, app)]);
  return 'rows_sent';
}

function vetoAgainst(options: JoinRetriesOptions, join: OpenJoin, ofApp: Table, ofPeer: Table): Veto | undefined {
  const facts = options.facts();
  const quarantine = options.quarantine();
  // Do not retry while either side lists an alive member that is not on the allowlist. An app that ran without a fence
  // may have learned of another ring's members, and the join would spread them. Its fence now blocks them, so the app
  // declares them dead within a minute, and the retry can go ahead then.
  const disallowed = [...ofPeer.rows, ...ofApp.rows].find(
    (row) => isAlive(row) && !facts.isAdmitted(addressText(row.Addr)),
  );
  if (disallowed !== undefined)
    return { code: 'not_admitted', name: disallowed.Name, address: addressText(disallowed.Addr) };
  const passing = ({ rows, instances }: Table) =>
    halfOf({
      rows: rows.filter(({ Name, Addr, Port }) => !quarantine?.foreignAlive(Name, Addr, Port)),
      instances: instances?.filter(({ id, address }) => !quarantine?.instances.has(id, address)),
    });
  return vetoOfLateJoin(passing(ofApp), passing(ofPeer), facts, join.otherLabel);
}

/**
 * Returns the row that describes the table's sender. Returns undefined if there is no such row, or if the table still
 * lists a previous owner of the sender's address as alive.
 */
export function senderRowOf(rows: Rows, port: number, isAt: (address: string) => boolean): PushPullNode | undefined {
  const there = rows.filter((row) => isAlive(row) && row.Port === port && isAt(addressText(row.Addr)));
  return there.length === 1 ? there[0] : undefined;
}

function knows(rows: Rows, { Name, Addr }: PushPullNode): boolean {
  return rows.some((row) => isAlive(row) && row.Name === Name && addressText(row.Addr) === addressText(Addr));
}

/**
 * Returns the rows that list the member as not alive. A member that restarted under its old name must receive these
 * rows, because its peers accept it again only after it has refuted them.
 */
export function accusations(rows: Rows, { Name }: PushPullNode): Rows {
  return rows.filter((row) => row.Name === Name && !isAlive(row));
}

export function isAlive({ State }: PushPullNode): boolean {
  return State === NODE_STATE.alive;
}
