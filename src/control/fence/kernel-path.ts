/**
 * Opens and closes one fence's kernel path, which lets connections between members bypass the fence. While the path is
 * open, the fence sees only a sample of the gossip, so it polls the app for its members.
 *
 * The fence's view of a member can then be 25 s old, and a change of the app's cluster label can go unnoticed for 35 s.
 * If a fence is removed or lowered to `observe` while the path is open, one connection per peer is delayed or fails.
 */

import { readStripped } from '../../core/policy/counters.ts';
import { whyKernelPathIsClosed } from '../adoption/readiness/kernel-path.ts';
import type { StageMachine } from '../adoption/stage-guard.ts';
import { mostUsedTransport } from '../probe/ping.ts';
import type { FenceEvidence } from './evidence.ts';
import { isAdvancing } from './pace.ts';
import type { FenceParts } from './parts.ts';
import { applyRules } from './rules.ts';
import type { KernelPathState } from './state.ts';

/**
 * How often the fence must read the app's member table while the kernel path is open. The app may remove a member from
 * that table 30 s after the member has left. The fence must read the table within those 30 s to learn that the member
 * left.
 */
export const TABLE_EVERY_MS = 20_000;

type Parts = Pick<
  FenceParts,
  'ring' | 'tls' | 'settings' | 'rules' | 'inspection' | 'context' | 'path' | 'counterBuffers' | 'app'
>;

interface AdoptionParts {
  readonly evidence: Pick<FenceEvidence, 'situation'>;
  readonly machine: Pick<StageMachine, 'stage' | 'auto' | 'isManuallyLowered'>;
}

export class KernelPath {
  readonly #parts: Parts;
  readonly #adoption: AdoptionParts;
  #why: string | undefined = 'the fence has just started';
  #rejectedMs = 0;
  #stripped = 0;
  /** When the fence must next read the app's member table, or 0 while the kernel path is closed. */
  #tableDueMs = 0;
  /**
   * Whether the fence may have missed gossip that bypassed it on the kernel path. Set when the path opens. Cleared once
   * the path has closed and the fence has read the app's member table again.
   */
  #hasMissedGossip = false;

  constructor(parts: Parts, adoption: AdoptionParts) {
    this.#parts = parts;
    this.#adoption = adoption;
  }

  /** Returns whether the kernel path is open, and if not, why. Undefined unless `transparent.kernelPath` is set. */
  state(): KernelPathState | undefined {
    const { settings, rules } = this.#parts;
    const { mode } = settings.current;
    if (mode.kind !== 'transparent' || !mode.kernelPath) return undefined;
    return {
      whyClosed: rules.current.isKernelPathOpen ? undefined : (this.#why ?? "the fence's rules have just changed"),
    };
  }

  noteRejection(atMs: number): void {
    this.#rejectedMs = atMs;
  }

  /**
   * Opens or closes the kernel path. Call it every few seconds. `isResting` means that the ring is healthy and
   * unchanged (scan-throttle.ts). In that case, the fence re-evaluates an open kernel path only when it is time to read
   * the app's member table again, or when quarantine has removed something from gossip.
   */
  reconcile(isResting = false): void {
    const { settings, rules } = this.#parts;
    const { mode } = settings.current;
    if (mode.kind !== 'transparent' || !mode.kernelPath) return;
    const stripped = readStripped(this.#parts.counterBuffers());
    if (isResting && stripped === this.#stripped && this.#parts.context.now() < this.#tableDueMs) return;
    const situation = this.#adoption.evidence.situation();
    const { nowMs, tableMs, windowMs } = situation;
    if (stripped > this.#stripped) this.noteRejection(nowMs);
    this.#stripped = stripped;
    this.#why = whyKernelPathIsClosed(situation, { ...mode, ...this.#facts(nowMs) });
    const isOpen = this.#why === undefined;
    if (isOpen !== (rules.current.isKernelPathOpen ?? false))
      void applyRules(this.#parts, { isKernelPathOpen: isOpen });
    this.#tableDueMs = isOpen ? tableMs + Math.min(TABLE_EVERY_MS, windowMs / 2) : 0;
    // While the kernel path was open, the fence saw only a sample of gossip and may have missed a member's join. That
    // member would appear to be split off from the ring. So read the app's member table once more after the path
    // closes.
    const isDue = isOpen ? nowMs > this.#tableDueMs : this.#hasMissedGossip;
    this.#hasMissedGossip ||= isOpen;
    if (isDue) void this.#readTable();
  }

  async #readTable(): Promise<void> {
    if ((await this.#parts.app.refreshView()) && this.#why !== undefined) this.#hasMissedGossip = false;
  }

  #facts(nowMs: number) {
    const { settings, inspection, path, tls } = this.#parts;
    const { gossip } = inspection;
    const findings = gossip && [gossip.alarms(nowMs), gossip.warnings(nowMs), gossip.quarantineRules(nowMs).instances];
    return {
      isDskit: tls.streams.tls === undefined && mostUsedTransport(this.#parts.counterBuffers()) === 'dskit',
      isAppUp: path.appUp() === true,
      hasSecondLabel: settings.current.secondLabel !== undefined,
      isAdvancing: isAdvancing(this.#parts, this.#adoption.machine),
      hasMergeFindings: findings?.some((found = []) => found.length > 0) ?? false,
      rejectedMs: this.#rejectedMs,
    };
  }
}
