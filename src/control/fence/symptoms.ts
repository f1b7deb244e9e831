/** Connects the measurements of symptoms (control/health) to one fence. They send nothing, and feed no decision. */

import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { FailedDial, FinishedExchange, Rejection } from '../../proxy/contract.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress } from '../adoption/readiness/ownership.ts';
import { knowsMembers, whyUnreadable } from '../adoption/readiness/situation.ts';
import { AbsentMembers, isExpectedToGossip } from '../health/absent-members.ts';
import type { AffectedPeer } from '../health/affected-peer.ts';
import { type BlockedPeer, BlockedPeers, blockedPeerOf } from '../health/blocked-peers.ts';
import { FailedExchanges } from '../health/failed-exchanges.ts';
import { type FailedJoin, FailedJoins, JOIN_WITHIN_MS } from '../health/failed-joins.ts';
import { staleSources } from '../health/stale-sources.ts';
import type { Symptoms } from '../health/symptoms.ts';
import { missingAmong } from '../identity/missing-members.ts';
import type { FenceAdoption } from './adoption.ts';
import { withIdlePods } from './evidence.ts';
import type { FenceParts } from './parts.ts';

type Parts = Pick<FenceParts, 'env' | 'settings' | 'rejections' | 'inspection' | 'context' | 'path'>;

export class SymptomWatch {
  readonly #parts: Parts;
  readonly #adoption: FenceAdoption;
  readonly #absent = new AbsentMembers();
  readonly #exchanges = new FailedExchanges();
  readonly #joins = new FailedJoins();
  readonly #blocked = new BlockedPeers();
  /** Whether the app knew no other alive member at the last scan. */
  #isAlone = true;
  /** Since when the app has been alone although it may have a peer to join, as of the last scan. */
  #lacksPeerSinceMs: number | undefined;

  constructor(parts: Parts, adoption: FenceAdoption) {
    this.#parts = parts;
    this.#adoption = adoption;
  }

  noteRejection(rejection: Rejection): void {
    this.#blocked.record(rejection, this.#parts.context.admission().admits(rejection.peer.address));
  }

  noteFailedDial({ peer }: FailedDial): void {
    if (this.#isAlone) this.#joins.record(peer.address, 'unreachable', this.#parts.context.now());
  }

  noteExchange(exchange: FinishedExchange): void {
    const nowMs = this.#parts.context.now();
    if (this.#isAlone) this.#joins.record(exchange.peer.address, exchange.result, nowMs);
    else this.#exchanges.record(exchange, nowMs);
  }

  /** Call it every few seconds. It does nothing unless a connection has failed. */
  tick(): void {
    if (this.#exchanges.isEmpty()) return;
    const { identity, evidence } = this.#adoption;
    const others = new Set(evidence.evidence().flatMap((row) => (isAtForeignAddress(row) ? row.address : [])));
    const isStaying = (address: string) => !this.#parts.env.podAt?.(address)?.isTerminating;
    const members = identity.otherMembers().filter(({ address }) => !others.has(address) && isStaying(address));
    this.#exchanges.update(members, this.#parts.context.now());
  }

  /** Call it whenever the fence scans its tables (scan-throttle.ts). */
  scan(): void {
    const situation = this.#adoption.evidence.situation();
    const isAppUp = this.#parts.path.appUp() !== false;
    const missing = this.#missingMembers();
    this.#absent.update(isAppUp && knowsMembers(situation) ? missing : [], situation.nowMs);
    this.#isAlone = !situation.evidence.some(isAliveOrSuspect);
    if (!this.#isAlone || !isAppUp) this.#joins.clear();
    if (this.#isAlone && this.#mayHavePeer(missing)) this.#lacksPeerSinceMs ??= situation.nowMs;
    else this.#lacksPeerSinceMs = undefined;
  }

  read(): Symptoms {
    const nowMs = this.#parts.context.now();
    return {
      absent: this.#absent.all(),
      recurringAbsences: this.#absent.recurring(nowMs),
      justReturned: this.#absent.justReturned(this.#adoption.evidence.evidence().filter(isAliveOrSuspect), nowMs),
      wronglySuspected: this.#wronglySuspected(nowMs),
      failingPeers: this.#exchanges.failing(nowMs),
      failedJoins: this.#failedJoins(nowMs),
      retriedPings: this.#retriedPings(nowMs),
      blocked: this.#blockedPeers(nowMs),
    };
  }

  #missingMembers(): readonly Evidence[] {
    const { evidence } = this.#adoption;
    // Without a list of members, only gossip shows who is missing.
    if (this.#parts.settings.current.sources.length === 0)
      return evidence.evidence().filter((row) => row.state === 'dead' && !isAtForeignAddress(row));
    return missingAmong(evidence.evidence()).filter(
      (row) => !evidence.isSpare(row.address) && isExpectedToGossip(row, this.#parts.env.podAt?.(row.address)),
    );
  }

  #mayHavePeer(missing: readonly Evidence[]): boolean {
    const hasMemberList = this.#parts.settings.current.sources.length > 0 && this.#adoption.admission.answered();
    return !hasMemberList || missing.length > 0;
  }

  #failedJoins(nowMs: number): readonly FailedJoin[] {
    const joins = this.#joins.lasting(nowMs);
    const { gossip } = this.#parts.inspection;
    if (joins.length === 0 || gossip === undefined) return [];
    const { evidence, own } = this.#adoption;
    if (whyUnreadable(evidence.situation()) !== undefined) return [];
    // The only member of a ring may dial its predecessor's address or an idle pod. Those failures stay on record, so a
    // pod that is listed later needs its own time to join.
    if (nowMs - (this.#lacksPeerSinceMs ?? nowMs) < JOIN_WITHIN_MS) return [];
    if (!this.#mayHavePeer(this.#missingMembers())) return [];
    const departed = new Set(gossip.members(nowMs).flatMap(({ state, address }) => (state === 'left' ? address : [])));
    const unanswered = new Set(gossip.openJoins.all(nowMs).map(({ address }) => address));
    return joins
      .filter(({ address }) => !own.has(address) && !departed.has(address))
      .filter(({ address, result }) => result !== 'completed' || unanswered.has(address))
      .map((join) =>
        join.result === 'completed' ? { ...join, peerError: gossip.peerRejections.lastError(join.address) } : join,
      );
  }

  #wronglySuspected(nowMs: number): readonly AffectedPeer[] {
    const suspicions = this.#parts.inspection.gossip?.appSuspicions.lasting(nowMs) ?? [];
    return suspicions.map(({ name, address, atMs }) => ({ name, address, sinceMs: atMs }));
  }

  #retriedPings(nowMs: number): readonly AffectedPeer[] {
    const retries = this.#parts.inspection.gossip?.pingRetries.lasting(nowMs) ?? [];
    if (retries.length === 0) return [];
    const members = this.#adoption.identity.otherMembers().filter(isAliveOrSuspect);
    const names = new Map(members.map(({ address, name }) => [address, name]));
    return retries.flatMap(({ address, sinceMs }) =>
      names.has(address) ? { name: names.get(address), address, sinceMs } : [],
    );
  }

  #blockedPeers(nowMs: number): readonly BlockedPeer[] {
    const { context, settings, env, rejections } = this.#parts;
    const { admission, machine, evidence, own } = this.#adoption;
    // Another stage rejects other frames.
    const ongoing = this.#blocked.ongoing(nowMs).filter(({ lastMs }) => lastMs >= machine.sinceMs());
    if (ongoing.length === 0) return [];
    const situation = evidence.situation();
    // A pod that seems idle is a member if it keeps sending gossip.
    const rows = latestByAddress(withIdlePods(situation));
    const ringId = ringIdOf(settings.current);
    const foreignSenders = rejections.foreignPeers(nowMs);
    const isListStale = staleSources(admission.sources(), situation.watchedSinceMs, nowMs).length > 0;
    return ongoing.flatMap((series) => {
      const { address } = series;
      const pod = env.podAt?.(address);
      if (own.has(address) || pod?.isTerminating) return [];
      const seemsForeign = pod === undefined ? foreignSenders.has(address) : !pod.rings.includes(ringId);
      const isAllowed = context.admission().admits(address);
      const known = { row: rows.get(address), isAllowed, isListStale, seemsForeign, isAppAlone: this.#isAlone };
      return blockedPeerOf(series, known) ?? [];
    });
  }
}

/** If several members have had an address, the alive one counts, or else the most recent one. */
function latestByAddress(rows: readonly Evidence[]): ReadonlyMap<string, Evidence> {
  const sorted = rows.toSorted(
    (a, b) => Number(isAliveOrSuspect(a)) - Number(isAliveOrSuspect(b)) || a.lastMentionedMs - b.lastMentionedMs,
  );
  return new Map(sorted.map((row) => [row.address, row]));
}
