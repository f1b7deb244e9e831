/** Remembers the errors with which other fences have rejected the app's connections. They are only reported. */
import { escapeText } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import type { FrameSource } from './gossip.ts';

/** Every error that a fence sends to a rejected client starts with this, in all releases. */
export const FENCE_ERROR_PREFIX = 'ringfence: ';

const ERROR_MAX_BYTES = 200;
/** One error is enough to explain a failed join, so the oldest are dropped. */
const PEERS_MAX = 64;

export class PeerRejections {
  readonly #byAddress = new BoundedTable<string>(PEERS_MAX);

  /** Records a memberlist error message. */
  record({ direction, answer, peer: { address } }: FrameSource, text: string): void {
    if (direction !== 'outbound' || !answer || !text.startsWith(FENCE_ERROR_PREFIX)) return;
    const error = escapeText(text.slice(FENCE_ERROR_PREFIX.length), ERROR_MAX_BYTES);
    this.#byAddress.put(address, error, false);
  }

  /** Returns the last error from the fence at `address`, escaped and without the prefix. */
  lastError(address: string): string | undefined {
    return this.#byAddress.get(address);
  }
}
