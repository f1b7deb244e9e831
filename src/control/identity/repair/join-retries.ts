/**
 * Retries a join that failed because one of the two members had no fence yet (gossip/open-joins.ts). Once the peer is
 * proven to belong to this ring, the fence introduces the app and the peer to each other with push/pulls. Each of the
 * two receives only the row that describes the other, and no member table or app state. So the introduction cannot
 * transfer another ring's members or data. The two members learn the rest through their own gossip, which passes
 * through their fences.
 *
 * Failed joins are not stored across a restart of the process. In a rollout that changes the app's cluster label, the
 * retry depends on the labels that the leader reports (fence/leader.ts).
 */

import { Backoff } from '../../../base/process/backoff.ts';
import { type Clock, every } from '../../../base/process/clock.ts';
import { addressText } from '../../../core/gossip/gossip.ts';
import type { QuarantineSet } from '../../../core/gossip/merge/quarantine.ts';
import type { OpenJoin, OpenJoins } from '../../../core/gossip/open-joins.ts';
import { NODE_STATE, type PushPullNode } from '../../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../../probe/push-pull.ts';
import { halfOf, type JoinFacts, type MemberTableAnswer, type Veto, vetoOfLateJoin } from './join-veto.ts';

/** How often the fence checks for joins that got no response. A normal join gets its response within this time. */
const POLL_INTERVAL_MS = 1_000;
const PAUSE_MAX_MS = 8_000;
/**
 * Each attempt that reaches a member is costly, because the app and the peer both serialise their whole state. So after
 * this many attempts, the delay between attempts rises to SLOW_PAUSE_MS.
 */
const QUICK_TRIES = 10;
const SLOW_PAUSE_MS = 60_000;
const TRIED_AT_ONCE = 4;

type Rows = readonly PushPullNode[];

export interface IntroductionOptions {
  readonly port: number;
  portAt(address: string): number;
  /**
   * Whether the peer that now has this address responds with this ring's cluster label, or has a fence of this ring.
   * The promise never rejects.
   */
  probeOwnership(address: string): Promise<boolean>;
  /**
   * Returns the name of the member that was found to be cut off at this address, if any. If the same member still
   * responds there, the retry accepts that as proof that the peer belongs to this ring.
   */
  cutOffAt?(address: string): string | undefined;
  facts(): JoinFacts;
  /** The entries that the fence strips from gossip. Undefined while it strips nothing. */
  quarantine(): QuarantineSet | undefined;
  isLocal(address: string): boolean;
  toPeer(join: OpenJoin, rows: Rows): Promise<PushPullAnswer>;
  toApp(join: OpenJoin, rows: Rows): Promise<PushPullAnswer>;
  onJoined(name: string, address: string): void;
  /** A further check of the two member tables. By default, there is none. */
  mayJoin?(ofApp: MemberTableAnswer, ofPeer: MemberTableAnswer): boolean;
}

export interface JoinRetriesOptions extends IntroductionOptions {
  readonly clock: Clock;
  readonly joins: Pick<OpenJoins, 'all' | 'close' | 'renew'>;
  /**
   * Returns the addresses that DNS or the API server lists for the ring. Only joins with these addresses are retried. A
   * listed address may still belong to a pod outside the ring.
   */
  listed(): readonly string[];
}

/**
 * A failed join that is not safe to retry yet. The app or the peer lists a member or hash ring instance that must not
 * spread, such as one from another ring. `veto` names that member or instance.
 */
export interface VetoedJoin {
  readonly address: string;
  readonly veto: Veto;
}

export interface JoinRetries {
  vetoed(): readonly VetoedJoin[];
  /** The addresses of members whose failed join cannot be retried without the gossip keys. */
  withoutKeys(): readonly string[];
  start(): void;
  stop(): void;
}

/**
 * The result of an attempt. `unproven` means that the peer has not proven that it belongs to this ring. `rows_sent`
 * means that the fence has told the app and the peer about each other. The next attempt then checks whether each has
 * added the other to its member table.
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
    // The retry was refused as unsafe, and may stay unsafe until a user acts. Renew the record of the failed join, so
    // that it does not expire in the meantime.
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

/** Runs one attempt. `wereRowsSent` is true if the previous attempt told the app and the peer about each other. */
export async function introduce(options: IntroductionOptions, join: OpenJoin, wereRowsSent: boolean): Promise<Outcome> {
  const isOurs = await options.probeOwnership(join.address);
  const cutOff = options.cutOffAt?.(join.address);
  if (!isOurs && cutOff === undefined) return 'unproven';
  const ofPeer = await options.toPeer(join, []);
  const ofApp = ofPeer.outcome === 'table' ? await options.toApp(join, []) : ofPeer;
  if (ofPeer.outcome !== 'table' || ofApp.outcome !== 'table')
    return ofApp.outcome === 'encrypted' ? 'encrypted' : 'later';
  const peer = senderRowOf(ofPeer.rows, options.portAt(join.address), (address) => address === join.address);
  const app = senderRowOf(ofApp.rows, options.port, options.isLocal);
  if (peer === undefined || app === undefined) return 'later';
  if (!isOurs && peer.Name !== cutOff) return 'unproven';
  if (knows(ofApp.rows, peer) && knows(ofPeer.rows, app)) {
    if (wereRowsSent) options.onJoined(peer.Name, join.address);
    return 'joined';
  }
  const veto = vetoAgainst(options, join, ofApp, ofPeer);
  if (veto !== undefined) return veto;
  if (options.mayJoin?.(ofApp, ofPeer) === false) return 'later';
  await options.toPeer(join, [app, ...accusations(ofApp.rows, peer)]);
  await options.toApp(join, [peer, ...accusations(ofPeer.rows, app)]);
  return 'rows_sent';
}

function vetoAgainst(
  options: IntroductionOptions,
  join: OpenJoin,
  ofApp: MemberTableAnswer,
  ofPeer: MemberTableAnswer,
): Veto | undefined {
  const facts = options.facts();
  const quarantine = options.quarantine();
  // Do not retry while the app or the peer lists an alive member that is not on the allowlist. An app that ran without
  // a fence may have learned of another ring's members, and the join would spread them. That app now has a fence, which
  // blocks those members. So the app declares them dead within a minute, and the retry can then go ahead.
  const disallowed = [...ofPeer.rows, ...ofApp.rows].find(
    (row) => isAlive(row) && !facts.isAdmitted(addressText(row.Addr)),
  );
  if (disallowed !== undefined)
    return { code: 'not_admitted', name: disallowed.Name, address: addressText(disallowed.Addr) };
  const passing = ({ rows, instances }: MemberTableAnswer) =>
    halfOf({
      rows: rows.filter(({ Name, Addr, Port }) => !quarantine?.foreignAlive(Name, Addr, Port)),
      instances: instances?.filter(({ id, address }) => !quarantine?.instances.has(id, address)),
    });
  return vetoOfLateJoin(passing(ofApp), passing(ofPeer), facts, join.otherLabel);
}

/**
 * `rows` is a member table that a member has sent. Returns the row that describes the sender itself. Returns undefined
 * if there is no such row, or if an earlier member with the same address is still listed as alive.
 */
export function senderRowOf(rows: Rows, port: number, isAt: (address: string) => boolean): PushPullNode | undefined {
  const there = rows.filter((row) => isAlive(row) && row.Port === port && isAt(addressText(row.Addr)));
  return there.length === 1 ? there[0] : undefined;
}

function knows(rows: Rows, { Name, Addr }: PushPullNode): boolean {
  return rows.some((row) => isAlive(row) && row.Name === Name && addressText(row.Addr) === addressText(Addr));
}

/**
 * Returns the rows of a member table that claim that the given member is not alive. If a member restarts under its old
 * name, its peers accept it again only after it has refuted those claims. So the member must receive these rows.
 */
export function accusations(rows: Rows, { Name }: PushPullNode): Rows {
  return rows.filter((row) => row.Name === Name && !isAlive(row));
}

export function isAlive({ State }: PushPullNode): boolean {
  return State === NODE_STATE.alive;
}
