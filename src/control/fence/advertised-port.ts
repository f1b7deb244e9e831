/**
 * Detects an app that advertises the wrong port (gossip/advertised-port.ts). In listen mode, the app must advertise the
 * fence's address and port, or gossip bypasses the fence. But a fence that sees no gossip cannot tell whether it is
 * being bypassed or the app has no peers. So after a minute without gossip, the fence requests the app's member table,
 * which shows what the app advertises. This check does not work if the app advertises a NAT address, if inspection is
 * off, or if gossip is encrypted and the fence has no keys.
 */

import type { AdvertisedPort } from '../../core/gossip/advertised-port.ts';
import type { ListenMode } from '../../inputs/config/resolve.ts';
import { lacksKeys } from '../../proxy/app.ts';
import { SILENCE_MS } from '../adoption/readiness/single-member.ts';
import type { MemberTransport } from '../probe/member-stream.ts';
import type { FenceParts } from './parts.ts';

/**
 * The delay between requests. It doubles after each unanswered request, because the app logs every request that it
 * cannot parse.
 */
export const REQUEST_INTERVAL_MS = { min: 60_000, max: 60 * 60_000 } as const;

type Parts = Pick<FenceParts, 'settings' | 'context' | 'inspection' | 'app'> & {
  readonly path: Pick<FenceParts['path'], 'appUp'>;
};

export class AdvertisedPortCheck {
  readonly #parts: Parts;
  /** When the next request is due. Undefined while the app is down. */
  #dueMs: number | undefined;
  #waitMs: number = REQUEST_INTERVAL_MS.min;
  /** The transport on which the app last responded. */
  #transport: MemberTransport | undefined;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Called every few seconds. Never rejects. */
  async tick(): Promise<void> {
    const { settings, context, inspection, path } = this.#parts;
    const { mode } = settings.current;
    const advertised = inspection.gossip?.advertisedPort;
    if (mode.kind !== 'listen' || advertised === undefined) return;
    const nowMs = context.now();
    this.#dueMs = path.appUp() === true ? (this.#dueMs ?? nowMs + SILENCE_MS) : undefined;
    if (this.#dueMs === undefined || nowMs < this.#dueMs || advertised.isReached(nowMs)) return;
    if (lacksKeys(context)) return;
    this.#dueMs = nowMs + this.#waitMs;
    const hasAnswered = await this.#requestTable(advertised, mode).catch(() => false);
    this.#waitMs = hasAnswered ? REQUEST_INTERVAL_MS.min : Math.min(2 * this.#waitMs, REQUEST_INTERVAL_MS.max);
    this.#dueMs = nowMs + this.#waitMs;
  }

  /**
   * Requests the app's member table, to check which port the app advertises. Returns whether a table arrived. The fence
   * does not add the table to its own view of the members. Gossip may be bypassing the fence, and in that case the
   * table must not make a stage change look safe.
   */
  async #requestTable(advertised: AdvertisedPort, { app }: ListenMode): Promise<boolean> {
    for (const transport of this.#transports()) {
      const answer = await this.#parts.app.table({ address: app.address, transport });
      if (answer.outcome === 'failed') continue;
      this.#transport = transport;
      if (answer.outcome !== 'table') return false;
      const table = advertised.readTable();
      for (const row of answer.rows) table.row(row);
      table.end(this.#parts.context.now());
      return true;
    }
    return false;
  }

  #transports(): readonly MemberTransport[] {
    const known = this.#transport ?? this.#parts.app.transport();
    return known === undefined ? ['native', 'dskit'] : [known];
  }
}
