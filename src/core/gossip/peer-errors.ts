/** Remembers the errors with which peers have responded to the app's connections. They are only reported. */
import { escapeText } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import type { FrameSource } from './gossip.ts';

/** Every error that a fence sends to a rejected client starts with this, in all releases. */
export const FENCE_ERROR_PREFIX = 'ringfence: ';

const ERROR_MAX_BYTES = 200;
/** One error is enough to explain a failed join, so the oldest are dropped. */
const PEERS_MAX = 64;

export interface PeerError {
  readonly from: 'fence' | 'app';
  /** Escaped, and without the fence's prefix. */
  readonly text: string;
}

export class PeerErrors {
  readonly #byAddress = new BoundedTable<PeerError>(PEERS_MAX);

  /** Records a memberlist error message. */
  record({ direction, answer, peer: { address } }: FrameSource, message: string): void {
    if (direction !== 'outbound' || !answer) return;
    const from = message.startsWith(FENCE_ERROR_PREFIX) ? 'fence' : 'app';
    const text = escapeText(from === 'fence' ? message.slice(FENCE_ERROR_PREFIX.length) : message, ERROR_MAX_BYTES);
    this.#byAddress.put(address, { from, text }, false);
  }

  last(address: string): PeerError | undefined {
    return this.#byAddress.get(address);
  }
}
