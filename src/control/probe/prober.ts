/**
 * Pings the other members in turn, with the cluster's label, by datagram and by connection. An answer proves that labelled gossip reaches the app;
 * a member that predates labels drops the ping.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import type { ProbeLeg, ProbeReport } from '../adoption/readiness/evidence.ts';
import { createRounds, ROUND_TARGETS_MAX, visitNow } from './rounds.ts';
import { askAlone, type Share } from './shared-answers.ts';
import { type Candidate, Turns } from './turns.ts';

const PROBES_IN_FLIGHT_MAX = 32;

/**
 * After this many rounds without an answer a member is asked only once in SELDOM_ROUNDS: a memberlist that predates labels logs an error for each ping that it
 * drops, and a half-adopted ring is full of them.
 */
const PATIENT_ROUNDS = 3;
export const SELDOM_ROUNDS = 6;

export interface ProbeTarget extends Partial<Pick<Candidate, 'known' | 'isDue'>> {
  /** Its name by gossip. Undefined where only DNS names the address, and anybody there may answer. */
  readonly name: string | undefined;
  /** As formatAddress writes it. */
  readonly address: string;
  readonly port: number;
  /** Its fence is known to take the label by now, so its silence does not make it rest. */
  readonly promising?: boolean;
  /** It must show the label again in this round. Unless it has its turn anyway, it gets only a datagram, because no other answer has a label. */
  readonly needsProof?: boolean;
  /** Its datagram is padded to this size. The prober sends such a ping besides the ordinary one, to see whether fragments arrive. */
  readonly paddedBytes?: number | undefined;
}

/** The outcome of one ping. */
export type PingResult =
  /** `label` is undefined where it cannot be seen: on connections, and behind the fence's own rules. */
  | { readonly outcome: 'answered'; readonly label: 'own' | 'none' | undefined }
  /** No answer in time, or something else. `because`: nobody took the connection, or what came is sealed under no key of ours. */
  | { readonly outcome: 'silent'; readonly because?: 'absent' | 'sealed' }
  /** It was not asked, or we could not listen, so nothing is known. `because`: this process had no time to hear an answer. */
  | { readonly outcome: 'unable'; readonly because?: 'late' };

/** The sockets of one round. Pings end within a bound and never reject. */
export interface PingRound {
  /** Undefined where the transport has no datagrams. */
  readonly packet: ((target: ProbeTarget) => Promise<PingResult>) | undefined;
  /** `waitMs`: from dialling to the answer; by default long enough for a slow member. `slowMs`: how much longer to wait if the connection was accepted. */
  stream(target: ProbeTarget, waitMs?: number, slowMs?: number): Promise<PingResult>;
  /** Must be called after the last ping has ended. */
  close(): void;
}

export interface Pinger {
  /** Opens a round of pings, by default labelled. Undefined while nobody can be asked: without the keys of encrypted gossip, or before the transport is known. */
  round(labelMode?: LabelMode): PingRound | undefined;
}

interface ProberOptions {
  readonly clock: Clock;
  /** How long a round takes, unless thousands do not answer, and how many members without news it asks (fence/pace.ts). */
  intervalMs(): number;
  quota(): number;
  canWait?(sinceMs: number): boolean;
  /** Called when an answer differs from the one before. */
  onNews?(): void;
  /** Asked for at the start of a round, once a second while there are none. Of several members at one address and port, any may answer. */
  targets(): readonly ProbeTarget[];
  /** Whether the member has died or left since the round began. */
  isGone(target: ProbeTarget): boolean;
  readonly pinger: Pinger;
  /** Without it every member is asked for this fence alone. */
  readonly share?: Share;
  /** The answer to our datagram carried the own label, which no single forged datagram can do. */
  onOwn(address: string): void;
}

export interface Prober {
  /** The last answers of the member `name` at `address` and `port`. Undefined where it was not asked yet, or is no target any more. */
  report(target: ProbeTarget): ProbeReport | undefined;
  /** Asks those again whose last ping is older than two rounds, or `only` those at the given addresses. Resolves when that is done, or after REFRESH_WAIT_MS. Never rejects. */
  refresh(only?: ReadonlySet<string>): Promise<void>;
  start(): void;
  stop(): void;
}

const NEVER_ASKED: ProbeLeg = { askedMs: 0, answeredMs: 0, answer: undefined, silentSinceMs: 0 };

interface Entry {
  readonly target: ProbeTarget;
  /** The members that its answers stand for: more than one where several share address and port. */
  readonly names: ReadonlySet<string | undefined>;
  packet: ProbeLeg | undefined;
  stream: ProbeLeg;
  /** Undefined unless the target has `paddedBytes`. */
  padded: ProbeLeg | undefined;
  /** Rounds in a row without any answer. */
  silentRounds: number;
}

/** Whether a member that dropped the last pings is left out of this round. */
function rests({ packet, stream, silentRounds }: Entry, nowMs: number, intervalMs: number): boolean {
  const askedMs = Math.max(packet?.askedMs ?? 0, stream.askedMs);
  // A round begins a little early or late.
  return silentRounds >= PATIENT_ROUNDS && nowMs - askedMs < (SELDOM_ROUNDS - 0.5) * intervalMs;
}

function answers(leg: ProbeLeg | undefined): boolean {
  return leg === undefined || (leg.answeredMs > 0 && leg.silentSinceMs === 0);
}

function keyOf(address: string, port: number): string {
  return `${address} ${port}`;
}

/** Keeps at most ROUND_TARGETS_MAX reports. */
export function createProber({
  clock,
  intervalMs,
  quota,
  canWait,
  onNews,
  targets,
  isGone,
  pinger,
  share = askAlone,
  onOwn,
}: ProberOptions): Prober {
  let entries = new Map<string, Entry>();
  let round: PingRound | undefined;
  const turns = new Turns();
  /** The keys of those that have their turn in this round. */
  let chosen: ReadonlySet<string> = new Set();

  const mayAsk = (entry: Entry): boolean => entry.target.promising === true || !rests(entry, clock.now(), intervalMs());

  const endRound = () => {
    round?.close();
    round = undefined;
  };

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
      const key = keyOf(target.address, target.port);
      const known = entries.get(key);
      // Another member at the same address proves nothing about this one.
      const entry = known !== undefined && sameNames(known.names, names) ? known : undefined;
      // The entry stays the same object, because a ping from outside of the rounds may be under way.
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
    if (asked.length > 0) return asked;
    endRound();
    // All rest.
    return undefined;
  };

  const ask = async (
    target: ProbeTarget,
    leg: 'packet' | 'stream' | 'padded',
    ping: PingRound['stream'],
  ): Promise<void> => {
    if (isGone(target)) return;
    const entry = entries.get(keyOf(target.address, target.port));
    const askedMs = clock.now();
    const { name = '', address, port, paddedBytes = 0 } = target;
    const result = await share(`${leg} ${leg === 'padded' ? paddedBytes : 0} ${address} ${port} ${name}`, async () => {
      const first = await ping(target);
      // One datagram may be lost, and one connection may meet a full queue. Only a second loss counts.
      return first.outcome === 'silent' && !isGone(target) ? ping(target) : first;
    });
    const before = entry?.[leg];
    if (result.outcome === 'unable') turns.repeat(keyOf(address, port));
    if (entry === undefined || before === undefined || result.outcome === 'unable') return;
    entry[leg] = legAfter(before, askedMs, clock.now(), result);
    if (answers(before) !== answers(entry[leg])) onNews?.();
    if (result.outcome === 'answered' && result.label === 'own') onOwn(target.address);
  };

  const visit = async (target: ProbeTarget, pings: PingRound | undefined): Promise<void> => {
    if (pings === undefined) return;
    const { packet } = pings;
    const stream = pings.stream.bind(pings);
    await Promise.all([
      packet === undefined ? undefined : ask({ ...target, paddedBytes: undefined }, 'packet', packet),
      ask(target, 'stream', stream),
    ]);
    const entry = entries.get(keyOf(target.address, target.port));
    if (entry === undefined) return;
    // Silence says something about fragments only while the member answers small datagrams.
    if (packet !== undefined && entry.padded !== undefined && entry.packet?.silentSinceMs === 0)
      await ask(target, 'padded', packet);
    const legs = entry.packet === undefined ? [entry.stream] : [entry.packet, entry.stream];
    entry.silentRounds = legs.every(({ silentSinceMs }) => silentSinceMs > 0) ? entry.silentRounds + 1 : 0;
  };

  const rounds = createRounds<ProbeTarget>({
    clock,
    intervalMs,
    canWait,
    inFlightMax: PROBES_IN_FLIGHT_MAX,
    begin,
    async visit(target) {
      if (chosen.has(keyOf(target.address, target.port))) await visit(target, round);
      else if (round?.packet !== undefined) await ask(target, 'packet', round.packet);
    },
    end: endRound,
  });

  return {
    report({ name, address, port }) {
      const entry = entries.get(keyOf(address, port));
      // The address may have gone to somebody else since the round began.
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
      pings?.close();
    },
    start: () => rounds.start(),
    stop() {
      rounds.stop();
      endRound();
    },
  };
}

interface Given {
  readonly target: ProbeTarget;
  readonly names: Set<string | undefined>;
}

/** One target for each address and port, without a name where several are given. */
function distinct(targets: readonly ProbeTarget[]): readonly Given[] {
  const byKey = new Map<string, Given>();
  for (const target of targets) {
    const key = keyOf(target.address, target.port);
    const known = byKey.get(key);
    if (known === undefined && byKey.size === ROUND_TARGETS_MAX) continue;
    const names = (known?.names ?? new Set()).add(target.name);
    byKey.set(key, { target: names.size > 1 ? { ...target, name: undefined } : target, names });
  }
  return [...byKey.values()];
}

function sameNames(a: ReadonlySet<string | undefined>, b: ReadonlySet<string | undefined>): boolean {
  return a.size === b.size && [...a].every((name) => b.has(name));
}

function legAfter(
  before: ProbeLeg,
  askedMs: number,
  nowMs: number,
  result: Exclude<PingResult, { outcome: 'unable' }>,
): ProbeLeg {
  if (result.outcome === 'answered') return { askedMs, answeredMs: nowMs, answer: result.label, silentSinceMs: 0 };
  const silentSinceMs = before.silentSinceMs === 0 ? askedMs : before.silentSinceMs;
  return { ...before, askedMs, silentSinceMs };
}
