/** Connects the cut-off detection (identity/cut-off/cut-off.ts) to one fence's view of its ring. */

import { instanceIds } from '../../core/gossip/gossip.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { startedStageOf } from '../adoption/readiness/evidence.ts';
import { isForeignMember } from '../adoption/readiness/ownership.ts';
import { SHARED_ADDRESS_MS } from '../adoption/readiness/rejected-traffic.ts';
import { whyUnreadable } from '../adoption/readiness/situation.ts';
import { CUT_OFF_MS, type CutOff, CutOffWatch, type RingSnapshot } from '../identity/cut-off/cut-off.ts';
import { currentCutOff } from '../identity/cut-off/cut-off-report.ts';
import type { VetoedJoin } from '../identity/repair/join-retries.ts';
import { REJECTION_ROWS_MAX } from '../telemetry/recent-rejections.ts';
import type { FenceAdoption } from './adoption.ts';
import type { ConnectionParts } from './app-connection.ts';
import { examine, stageGapTo } from './cut-off-probes.ts';
import type { FenceParts } from './parts.ts';

/**
 * An isolated app may dial many addresses, and they most likely all fail for the same reason. The fence probes at most
 * this many of them.
 */
const DIALLED_MAX = 4;

type Parts = ConnectionParts & Pick<FenceParts, 'ring' | 'rejections' | 'proofs' | 'inspection' | 'app'>;

export function composeCutOffWatch(
  parts: Parts,
  adoption: FenceAdoption,
  vetoed: () => readonly VetoedJoin[],
): CutOffWatch {
  /**
   * The names of the members that have had a fence for this ring, keyed by address. An entry stays even if the member's
   * fence stops. It is removed when the member leaves the ring, or when neither gossip nor DNS lists the member at that
   * address.
   */
  let guarded = new Map<string, string>();
  return new CutOffWatch({
    clock: parts.env.clock,
    examine: (...asked) => examine(parts, adoption, ...asked),
    refresh: () => void Promise.all([parts.app.refreshView(), adoption.probes.fleet.refresh()]),
    snapshot() {
      const before = guarded;
      guarded = new Map();
      const evidence = adoption.evidence.evidence();
      for (const { name, address, fence, listed, state } of evidence) {
        const known = fence?.outcome === 'fence' ? name : before.get(address);
        if (known !== undefined && state !== 'left' && (listed || known === name)) guarded.set(address, known);
      }
      rememberUnfencedLosses(parts, adoption, evidence);
      return snapshotOf(parts, adoption, guarded, vetoed());
    },
  });
}

/**
 * Returns the cut-off members that `watch` has detected, for use in reports. Each entry is first updated with the
 * member's current state (identity/cut-off/cut-off-report.ts).
 */
export function reportedCutOffs(
  parts: Parts,
  adoption: FenceAdoption,
  watch: CutOffWatch,
  certificatesChangedMs: number,
): readonly CutOff[] {
  const cutOffs = watch.all();
  if (cutOffs.length === 0) return [];
  const situation = adoption.evidence.situation();
  // If gossip can no longer be read, the member table is stale.
  const isReadable = situation.inspects && whyUnreadable(situation) === undefined;
  const rows = watchedMembers(situation.evidence, adoption);
  const rejections = parts.rejections.rejections(REJECTION_ROWS_MAX);
  return cutOffs.flatMap((cutOff) => {
    const here = rows.filter(({ address }) => address === cutOff.address);
    const wasRejectedSince = (wanted: RejectReason, sinceMs: number): boolean =>
      rejections.some(
        ({ peer, reason, lastMs }) => peer.address === cutOff.address && reason === wanted && lastMs >= sinceMs,
      );
    const current = currentCutOff(cutOff, {
      stage: situation.stage,
      isAlive: isReadable && here.some(({ state }) => state === 'alive'),
      hasFence: here.some((row) => row.fence?.outcome === 'fence'),
      isAddressShared: wasRejectedSince('peer_foreign', situation.nowMs - SHARED_ADDRESS_MS),
      hasUntriedCertificates:
        certificatesChangedMs > 0 && !wasRejectedSince('tls_handshake_failed', certificatesChangedMs),
    });
    return current ?? [];
  });
}

/** The detection works by address. If an address has members on several ports, it covers only one of those ports. */
function watchedMembers(evidence: readonly Evidence[], { portAt }: FenceAdoption): readonly Evidence[] {
  return evidence.filter((row) => !isForeignMember(row) && row.port === portAt(row.address));
}

/**
 * A member without a fence can join a ring at the `label` stage, but it discards our labelled frames. That member and
 * our app then soon declare each other dead, and neither joins again. This function records each such member as a
 * failed join, so that the join is retried once the member has a fence. The cut-off detection alone does not cover this
 * case, because the member's fence may start before the member is reported as cut off.
 */
function rememberUnfencedLosses(parts: Parts, adoption: FenceAdoption, evidence: readonly Evidence[]): void {
  if (adoption.identity.labelMode() !== 'own') return;
  const nowMs = parts.context.now();
  for (const { address, listed, state, unlabelled } of evidence) {
    const isFailing = state === 'suspect' || state === 'dead';
    const lacksLabel = unlabelled !== undefined && nowMs - unlabelled.lastMs <= CUT_OFF_MS.clearAfter;
    if (listed && isFailing && lacksLabel)
      parts.inspection.gossip?.openJoins.renew(address, nowMs, parts.app.transport());
  }
}

function snapshotOf(
  parts: Parts,
  adoption: FenceAdoption,
  guarded: ReadonlyMap<string, string>,
  vetoed: readonly VetoedJoin[],
): RingSnapshot {
  const { context, env, inspection } = parts;
  const { own, admission } = adoption;
  const situation = adoption.evidence.situation();
  const { nowMs, tableMs, inspects } = situation;
  const rows = watchedMembers(situation.evidence, adoption);
  const aliveAddresses = new Set(rows.filter(isAliveOrSuspect).map(({ address }) => address));
  const isAdmitted = (address: string) => context.admission().admits(address);
  const isUnreadable = lazy(() => !inspects || whyUnreadable(situation) !== undefined);
  const traffic = lazy(() => context.peers.records(nowMs).filter(({ address }) => !own.has(address)));
  // Choose the timestamp that shows when gossip last passed the fence. This is normally when the app last sent a frame.
  // In listen mode, the fence sees only inbound traffic, so use the time when a frame with our label last arrived.
  const passed = parts.settings.current.mode.kind === 'listen' ? 'lastOwnMs' : 'lastSentMs';
  const passedMs = lazy(() => traffic().reduce((ms, one) => Math.max(ms, one[passed]), 0));
  const foreignPeers = lazy(() => parts.rejections.foreignPeers(nowMs));
  const isRecent = (atMs = 0) => atMs > 0 && nowMs - atMs <= CUT_OFF_MS.firstExamination;
  const sendsLabel = adoption.identity.labelMode() === 'own';

  const isFailing = ({ address, listed, state, unlabelled, fence: other }: Evidence): boolean => {
    const stage = startedStageOf(other);
    if (stage !== undefined && stageGapTo(stage, parts, adoption) !== undefined) return true;
    if (!listed && !guarded.has(address)) return false;
    if (sendsLabel && stage !== 'accept' && isRecent(unlabelled?.lastMs)) return true;
    return state === 'suspect' || (tableMs > 0 && !aliveAddresses.has(address));
  };
  const rejections = parts.rejections.rejections(REJECTION_ROWS_MAX);
  const recentlyDialled = (): readonly { readonly address: string }[] => {
    const sentTo = traffic().filter(({ lastSentMs }) => isRecent(lastSentMs));
    // Also include the addresses that the app tried to join, but that the local fence rejected as reassigned
    // (`peer_changed`). Such an address may still belong to a real member whose own fence is down. That member's kernel
    // fallback may drop our pings, so the address only appears to have been reassigned.
    const withheld = rejections.filter(({ reason, lastMs }) => reason === 'peer_changed' && isRecent(lastMs));
    return [...sentTo, ...withheld.map(({ peer }) => peer)];
  };
  const dialled = aliveAddresses.size > 0 || isUnreadable() ? [] : recentlyDialled();
  const podAt = (address = '') => env.podAt?.(address);
  const ownPod = podAt(inspection.gossip?.appAddress())?.name;
  const ownName = instanceIds(inspection.gossip?.app() ?? '').findLast((id) => ownPod && id.includes(ownPod));
  const nameFor = (pod: string) => ownName?.replace(ownPod as string, () => pod) ?? pod;
  return {
    failing: [...rows.filter(isFailing), ...dialled.slice(0, DIALLED_MAX), ...vetoed].map(({ address }) => address),
    rejections,
    factsAbout(address, refusal) {
      const pod = podAt(address);
      const isListed = admission.namedBy(address) === 'listing';
      const hasOtherLabel = !isListed && foreignPeers().has(address);
      const isOtherPod = pod?.rings.includes(ringIdOf(parts.settings.current)) === false;
      const hasNoMember = adoption.evidence.isSpare(address) || adoption.evidence.isIdle(address);
      if (own.has(address) || hasOtherLabel || isOtherPod || hasNoMember) return undefined;
      // An app that does not listen on its gossip port takes no part in the ring, so rejecting traffic to it cuts
      // nobody off. Only a rejection of the app's own outbound join matters.
      if (refusal?.direction !== 'outbound' && adoption.unusedPort.hasNoListener()) return undefined;
      // If the fence cannot read gossip, it has to infer from traffic that the member is alive: frames are being
      // forwarded, and the rejections have stopped.
      const hasPassed = (afterMs: number) => passedMs() > (refusal?.lastMs ?? 0) + afterMs;
      const lacksLabel =
        refusal?.reason === 'label_missing' &&
        situation.stage === 'enforce' &&
        parts.proofs.ownLabelMs(address) < refusal.lastMs;
      return {
        address,
        refusal,
        isListed,
        isAdmitted: isAdmitted(address),
        isSelectedPod: pod !== undefined && pod.whySkipped === undefined,
        isNodeSilent: pod?.isNodeSilent === true,
        guarded: guarded.get(address),
        hasAliveMember: isUnreadable()
          ? !lacksLabel && hasPassed(CUT_OFF_MS.firstExamination)
          : aliveAddresses.has(address),
        isAppIsolated: isUnreadable() ? !hasPassed(-CUT_OFF_MS.firstExamination) : aliveAddresses.size === 0,
        stage: situation.stage,
        isVetoed: vetoed.some((join) => join.address === address),
        podName: pod && nameFor(pod.name),
        areNamedAsPods: ownName !== undefined,
      };
    },
  };
}

/** Computes a value on first use. While the ring is healthy, the callers in this file never need their values. */
function lazy<Value>(compute: () => Value): () => Value {
  let value: Value | undefined;
  return () => (value ??= compute());
}
