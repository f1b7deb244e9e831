/**
 * Pings the other members in turn with the cluster label, over UDP and TCP. A response proves that labelled gossip
 * reaches the member's app. A memberlist version that predates labels drops the ping.
 */

import type { Clock } from '../../base/process/clock.ts';
import { endpointKey } from '../../core/gossip/gossip.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import type { ProbeLeg, ProbeReport } from '../adoption/readiness/evidence.ts';
import { type Candidate, ProbeRotation } from './rotation.ts';
import { createRounds, ROUND_TARGETS_MAX, visitNow } from './rounds.ts';
import { noSharing, type Share } from './shared-answers.ts';

const PROBES_IN_FLIGHT_MAX = 32;

/**
 * After this many rounds without a response, a member is pinged only once per BACKOFF_ROUNDS. A memberlist version that
 * predates labels logs an error for each ping that it drops, and a ring in mid-rollout has many such members.
 */
const BACKOFF_AFTER_ROUNDS = 3;
export const BACKOFF_ROUNDS = 6;

export interface ProbeTarget extends Partial<Pick<Candidate, 'known' | 'isDue'>> {
  /** Undefined if only DNS lists the address, in which case any member there may respond. */
  readonly name: string | undefined;
  /** The member's IP address, as `formatAddress` formats it. */
  readonly address: string;
  readonly port: number;
  /**
   * Whether the member's fence is known to accept the cluster label. If so, the prober does not back off when pings to
   * the member go unanswered.
   */
  readonly promising?: boolean;
  /**
   * Whether we need proof in this round that the member sends the cluster label. Such a member is pinged even if it is
   * not its turn, but then only over UDP, because only UDP responses carry a label.
   */
  readonly needsProof?: boolean;
  /** Pads the ping, to test whether large packets arrive. The prober sends such a ping as an extra UDP ping. */
  readonly paddedBytes?: number | undefined;
}

export type PingResult =
  /**
   * `label` says whether the response carried our label. It is undefined if the fence cannot tell: TCP responses have
   * no label, and a UDP response that passed through the fence's own nftables rules may have had its label stripped.
   */
  | { readonly outcome: 'answered'; readonly label: 'own' | 'none' | undefined }
  /**
   * No valid response arrived in time. `absent`: nothing accepted the connection. `timeout`: the member accepted it,
   * but neither responded nor closed it. `sealed`: none of our keys decrypts the response.
   */
  | { readonly outcome: 'silent'; readonly because?: 'absent' | 'timeout' | 'sealed' }
  /**
   * The ping was not sent, or we were unable to receive a response, so the result says nothing about the member. `late`
   * means that this process was too busy to receive the response in time.
   */
  | { readonly outcome: 'unable'; readonly because?: 'late' };

/** Pings that use the same label, keys and transport. Each ping has a timeout, and its promise never rejects. */
export interface PingRound {
  /** Undefined if the transport does not use UDP. */
  readonly packet: ((target: ProbeTarget) => Promise<PingResult>) | undefined;
  /**
   * Pings over TCP. `waitMs` limits the total time for connecting and receiving the response. The default is long
   * enough for a slow member. If the member accepts the connection, the limit is extended by `slowMs`.
   */
  stream(target: ProbeTarget, waitMs?: number, slowMs?: number): Promise<PingResult>;
}

export interface Pinger {
  /**
   * Prepares a round of pings. By default, the pings carry the cluster label. Returns undefined if the fence cannot
   * ping, because it does not know the app's transport yet, or because gossip is encrypted and it has no keys.
   */
  round(labelMode?: LabelMode): PingRound | undefined;
  /** Closes the UDP sockets. Pending and later UDP pings return `unable`. */
  stop(): void;
}

interface ProberOptions {
  readonly clock: Clock;
  /**
   * These functions set the rate of the periodic pings (fence/pace.ts). A round takes `intervalMs`, unless thousands of
   * members time out. Each round pings every member whose details (`ProbeTarget.known`) have changed, plus `quota`
   * other members.
   */
  intervalMs(): number;
  quota(): number;
  canPostponeRound?(sinceMs: number): boolean;
  /** Called when a result differs from the previous one. */
  onChange?(): void;
  /**
   * Returns the members to ping. It is called at the start of each round, and once a second while there are none. If
   * several members have the same address and port, any of them may respond.
   */
  targets(): readonly ProbeTarget[];
  /** Whether the member has died or left since the round began. */
  isGone(target: ProbeTarget): boolean;
  readonly pinger: Pick<Pinger, 'round'>;
  /** Shares results with the ring's other fences in this process. Without it, this fence sends all of its own pings. */
  readonly share?: Share;
  /**
   * Called when the response to a UDP ping carried our cluster label. The response must contain the ping's random
   * sequence number, so a single forged datagram cannot trigger this call.
   */
  onOwnLabel(address: string): void;
}

export interface Prober {
  /**
   * Returns the last results for member `name` at `address` and `port`. Undefined if it has not been pinged yet, or is
   * no longer a target.
   */
  report(target: ProbeTarget): ProbeReport | undefined;
  /**
   * Pings a member again if its last ping is older than two rounds. If `only` is given, pings just the members at those
   * addresses. Resolves when all pings are done, or after REFRESH_WAIT_MS. Never rejects.
   */
  refresh(only?: ReadonlySet<string>): Promise<void>;
  start(): void;
  stop(): void;
}

const NEVER_ASKED: ProbeLeg = { askedMs: 0, answeredMs: 0, answer: undefined, silentSinceMs: 0 };

interface Entry {
  readonly target: ProbeTarget;
  /** The members that the results apply to. There are several if they share an address and port. */
  readonly names: ReadonlySet<string | undefined>;
  packet: ProbeLeg | undefined;
  stream: ProbeLeg;
  /** The results of the padded pings. Undefined unless the target has `paddedBytes`. */
  padded: ProbeLeg | undefined;
  silentRounds: number;
}

/** Whether to skip a member in this round, because it dropped the last pings. */
function isBackedOff({ packet, stream, silentRounds }: Entry, nowMs: number, intervalMs: number): boolean {
  const askedMs = Math.max(packet?.askedMs ?? 0, stream.askedMs);
  // A round can start slightly early or late, hence the margin of half an interval.
  return silentRounds >= BACKOFF_AFTER_ROUNDS && nowMs - askedMs < (BACKOFF_ROUNDS - 0.5) * intervalMs;
}

function answers(leg: ProbeLeg | undefined): boolean {
  return leg === undefined || (leg.answeredMs > 0 && leg.silentSinceMs === 0);
}

/** At most ROUND_TARGETS_MAX reports are kept. */
export function createProber({
  clock,
  intervalMs,
  quota,
  canPostponeRound,
  onChange,
  targets,
  isGone,
  pinger,
  share = noSharing,
  onOwnLabel,
}: ProberOptions): Prober {
  let entries = new Map<string, Entry>();
  let round: PingRound | undefined;
  const turns = new ProbeRotation();
  /** The address and port (`endpointKey`) of each member that was selected for a ping in this round. */
  let chosen: ReadonlySet<string> = new Set();

  const mayAsk = (entry: Entry): boolean =>
    entry.target.promising === true || !isBackedOff(entry, clock.now(), intervalMs());

  const begin = (): readonly ProbeTarget[] | undefined => {
    const given = distinct(targets());
    round = given.length === 0 ? undefined : pinger.round();
    if (round === undefined) {
      entries = new Map();
      turns.reset();
      return [];
    }
    const kept = new Map<string, Entry>();
    for (const { target, names } of given) {
      const key = endpointKey(target.address, target.port);
      const known = entries.get(key);
      // Results for a different member at the same address do not apply to this one.
      const entry = known !== undefined && sameNames(known.names, names) ? known : undefined;
      // Update the entry in place, because a ping from `refresh` may be in flight and refer to it.
      kept.set(
        key,
        Object.assign(entry ?? {}, {
          target,
          names,
          packet: round.packet === undefined ? undefined : (entry?.packet ?? NEVER_ASKED),
          stream: entry?.stream ?? NEVER_ASKED,
          padded: target.paddedBytes === undefined ? undefined : (entry?.padded ?? NEVER_ASKED),
          silentRounds: entry?.silentRounds ?? 0,
        }),
      );
    }
    entries = kept;
    const candidates = [...kept].map(([key, { target, packet, stream }]) => ({
      key,
      known: `${target.name} ${target.known}`,
      isAsExpected: answers(packet) && answers(stream),
      isDue: target.isDue === true,
    }));
    chosen = turns.next(candidates, quota());
    const asked = [...kept].flatMap(([key, entry]) =>
      (chosen.has(key) || entry.target.needsProof) && mayAsk(entry) ? entry.target : [],
    );
    return asked.length > 0 ? asked : undefined;
  };

  const ask = async (
    target: ProbeTarget,
    leg: 'packet' | 'stream' | 'padded',
    ping: PingRound['stream'],
  ): Promise<void> => {
    if (isGone(target)) return;
    const entry = entries.get(endpointKey(target.address, target.port));
    const askedMs = clock.now();
    const { name = '', address, port, paddedBytes = 0 } = target;
    const result = await share(`${leg} ${leg === 'padded' ? paddedBytes : 0} ${address} ${port} ${name}`, async () => {
      const first = await ping(target);
      // A datagram can be lost, and a connection can hit a full accept queue. So only a second failure counts.
      return first.outcome === 'silent' && !isGone(target) ? ping(target) : first;
    });
    const before = entry?.[leg];
    if (result.outcome === 'unable') turns.repeat(endpointKey(address, port));
    if (entry === undefined || before === undefined || result.outcome === 'unable') return;
    entry[leg] = legAfter(before, askedMs, clock.now(), result);
    if (answers(before) !== answers(entry[leg])) onChange?.();
    if (result.outcome === 'answered' && result.label === 'own') onOwnLabel(target.address);
  };

  const visit = async (target: ProbeTarget, pings: PingRound | undefined): Promise<void> => {
    if (pings === undefined) return;
    const { packet } = pings;
    const stream = pings.stream.bind(pings);
    const unpadded = { ...target, paddedBytes: undefined };
    await Promise.all([
      packet === undefined ? undefined : ask(unpadded, 'packet', packet),
      ask(unpadded, 'stream', stream),
    ]);
    const entry = entries.get(endpointKey(target.address, target.port));
    if (entry === undefined) return;
    // An unanswered padded ping indicates lost fragments only if the member responds to small datagrams.
    if (packet !== undefined && entry.padded !== undefined && entry.packet?.silentSinceMs === 0)
      await ask(target, 'padded', packet);
    const legs = entry.packet === undefined ? [entry.stream] : [entry.packet, entry.stream];
    entry.silentRounds = legs.every(({ silentSinceMs }) => silentSinceMs > 0) ? entry.silentRounds + 1 : 0;
  };

  const rounds = createRounds<ProbeTarget>({
    clock,
    intervalMs,
    canPostponeRound,
    inFlightMax: PROBES_IN_FLIGHT_MAX,
    begin,
    async visit(target) {
      if (chosen.has(endpointKey(target.address, target.port))) await visit(target, round);
      else if (round?.packet !== undefined) await ask(target, 'packet', round.packet);
    },
  });

  return {
    report({ name, address, port }) {
      const entry = entries.get(endpointKey(address, port));
      // Check the name too, because another member may have taken over the address since the round began.
      if (entry === undefined || !entry.names.has(name)) return undefined;
      if ((entry.packet ?? NEVER_ASKED).askedMs + entry.stream.askedMs === 0) return undefined;
      const { packet, stream, padded } = entry;
      return { packet, stream, ...(padded && { padded }) };
    },
    async refresh(only) {
      const nowMs = clock.now();
      const due = [...entries.values()]
        .filter(
          (entry) =>
            (only?.has(entry.target.address) ?? nowMs - entry.stream.askedMs > 2 * intervalMs()) && mayAsk(entry),
        )
        .sort((a, b) => a.silentRounds - b.silentRounds)
        .map(({ target }) => target);
      const pings = due.length > 0 ? pinger.round() : undefined;
      await visitNow(due, { clock, inFlightMax: PROBES_IN_FLIGHT_MAX, visit: (target) => visit(target, pings) });
    },
    start: () => rounds.start(),
    stop: () => rounds.stop(),
  };
}

interface Given {
  readonly target: ProbeTarget;
  readonly names: Set<string | undefined>;
}

/** Returns one target for each pair of address and port. If several members share a pair, its target has no name. */
function distinct(targets: readonly ProbeTarget[]): readonly Given[] {
  const byKey = new Map<string, Given>();
  for (const target of targets) {
    const key = endpointKey(target.address, target.port);
    const known = byKey.get(key);
    if (known === undefined && byKey.size === ROUND_TARGETS_MAX) continue;
    const names = (known?.names ?? new Set()).add(target.name);
    byKey.set(key, { target: names.size > 1 ? { ...target, name: undefined } : target, names });
  }
  return [...byKey.values()];
}

function sameNames(a: ReadonlySet<string | undefined>, b: ReadonlySet<string | undefined>): boolean {
  return a.size === b.size && a.isSubsetOf(b);
}

function legAfter(
  before: ProbeLeg,
  askedMs: number,
  nowMs: number,
  result: Exclude<PingResult, { outcome: 'unable' }>,
): ProbeLeg {
  if (result.outcome === 'answered') return { askedMs, answeredMs: nowMs, answer: result.label, silentSinceMs: 0 };
  const silentSinceMs = before.silentSinceMs === 0 ? askedMs : before.silentSinceMs;
  const { answeredMs, answer } = before;
  return { askedMs, answeredMs, answer, silentSinceMs, ...(result.because === 'absent' && { isUnreachable: true }) };
}
