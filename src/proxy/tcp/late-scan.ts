import type { LateReason } from '../judge.ts';
import { WorkSequence } from '../work-queue.ts';
import { type HoldClaim, weightOf } from './budget.ts';
import type { BufferSettings } from './buffer.ts';

/**
 * Scans a stream that the fence forwards without buffering, to find out whether a later stage would reject the stream.
 * The scan may lag behind. It counts towards the budget for buffered bytes, and stops if that budget is full.
 */
export class LateScan {
  /** The scan and its limits. Cleared at the end of the scan, because the scan may retain a lot of memory. */
  #settings: BufferSettings | undefined;
  readonly #announcedMax: number;
  readonly #onReason: (reason: LateReason) => void;
  readonly #claim: HoldClaim;
  readonly #scanning: WorkSequence;
  #scannedBytes = 0;
  #wantsMore = true;

  constructor(settings: BufferSettings, announcedMax: number, onReason: (reason: LateReason) => void) {
    this.#settings = settings;
    this.#announcedMax = announcedMax;
    this.#onReason = onReason;
    this.#claim = settings.budgets.held.claim(settings.peer, () => undefined);
    this.#scanning = new WorkSequence(settings.timers);
  }

  push(chunk: Uint8Array): void {
    if (this.#settings === undefined || !this.#wantsMore) return;
    const { scan, limits } = this.#settings;
    const hasRoom = this.#claim.take(weightOf(chunk));
    this.#wantsMore = hasRoom;
    this.#scanning.add(scan.push(chunk), (isDone) => {
      this.#scannedBytes += chunk.length;
      if (isDone) this.#report();
      else if (Math.max(this.#scannedBytes, scan.needsBytes()) > limits.holdBytes) {
        this.#stop();
        this.#onReason('hold_limit');
      } else if (!hasRoom) this.#stop();
    });
  }

  wantsMore(): boolean {
    return this.#wantsMore;
  }

  /** The bytes that have arrived are still scanned, even if the stream was aborted. */
  end(complete: boolean): void {
    if (this.#settings === undefined || !this.#wantsMore) return;
    this.#wantsMore = false;
    this.#scanning.add(this.#settings.scan.end(), () => (complete ? this.#report() : this.#stop()));
  }

  #report(): void {
    const scan = this.#settings?.scan;
    this.#stop();
    if (scan === undefined) return;
    const reason = scan.exploit() ?? (scan.announcedBytes() > this.#announcedMax ? 'shield_memory' : undefined);
    if (reason !== undefined) this.#onReason(reason);
  }

  #stop(): void {
    this.#settings = undefined;
    this.#wantsMore = false;
    this.#scanning.cancel();
    this.#claim.release();
  }
}
