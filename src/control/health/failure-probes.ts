/**
 * The app may not try a member again for minutes. So the fence repeats a failed attempt with a ping of its own, to
 * learn whether it still fails.
 */
import type { Clock } from '../../base/process/clock.ts';
import type { FailureKind } from '../../core/gossip/history/kinds.ts';
import type { FailureSeries, PeerHistory } from '../../core/gossip/history/peer-history.ts';
import type { PingResult, PingRound, ProbeTarget } from '../probe/prober.ts';

/** The delay between two pings for one series. */
const PING_EVERY_MS = 10_000;
const PINGED_AT_ONCE = 8;

/** A connection that carries a ping and its ack is smaller than this. */
export const SMALL_EXCHANGE_BYTES = 400;
/** The size of a ping that stands in for a larger exchange. It fills a jumbo frame. */
export const LARGE_PING_BYTES = 9_000;
/**
 * A ping is not a push/pull, and its ack does not go to the gossip port. So its success counts only after the app has
 * had this long to fail again, which covers two of Alertmanager's push/pull intervals.
 */
export const APP_RETRIES_WITHIN_MS = 130_000;

export interface FailureProbesOptions {
  readonly clock: Pick<Clock, 'now'>;
  readonly history: PeerHistory;
  /** Returns undefined while the fence cannot send pings. */
  round(): PingRound | undefined;
  /** Whether the member at the address should have a fence, and that fence is not running. Never rejects. */
  isFenceDown(address: string): Promise<boolean>;
}

interface Probe {
  readonly series: FailureSeries;
  send(round: PingRound, target: ProbeTarget): Promise<void>;
}

export class FailureProbes {
  readonly #options: FailureProbesOptions;
  readonly #pingedMs = new WeakMap<FailureSeries, number>();
  #isPinging = false;

  constructor(options: FailureProbesOptions) {
    this.#options = options;
  }

  /** Call it every few seconds, after the history's review. Never rejects. */
  async tick(): Promise<void> {
    if (this.#isPinging) return;
    const nowMs = this.#options.clock.now();
    const pingedMs = ({ series }: Probe) => this.#pingedMs.get(series) ?? 0;
    const due = this.#probes(nowMs)
      // An address whose member shows no sign of life may have been reassigned.
      .filter(({ series }) => series.lifeMs > series.firstMs || series.lastingMs !== undefined)
      .filter((probe) => nowMs - pingedMs(probe) >= PING_EVERY_MS)
      .sort((a, b) => pingedMs(a) - pingedMs(b))
      .slice(0, PINGED_AT_ONCE);
    const round = due.length > 0 ? this.#options.round() : undefined;
    if (round === undefined) return;
    this.#isPinging = true;
    await Promise.allSettled(
      due.map(({ series, send }) => {
        this.#pingedMs.set(series, nowMs);
        const { member } = series;
        return member && send(round, { name: member.name, address: member.address, port: member.port });
      }),
    );
    this.#isPinging = false;
  }

  #probes(nowMs: number): Probe[] {
    const { history } = this.#options;
    const exchanges = history
      .all('exchange')
      .filter(({ lastingMs, lastMs }) => lastingMs !== undefined || nowMs - lastMs < APP_RETRIES_WITHIN_MS);
    const datagrams = history.lasting('lostDatagram').filter(({ lastMs }) => nowMs - lastMs >= APP_RETRIES_WITHIN_MS);
    return [
      ...history.all('dial').map((series) => ({ series, send: this.#repeatDial.bind(this, series) })),
      ...exchanges.map((series) => ({ series, send: this.#repeatExchange.bind(this, series) })),
      ...datagrams.map((series) => ({ series, send: this.#repeatDatagram.bind(this, series) })),
    ];
  }

  async #repeatDial(series: FailureSeries<'dial'>, round: PingRound, target: ProbeTarget): Promise<void> {
    const result = await round.stream(target);
    if (result.outcome === 'unable') return;
    // With any other result, the member has accepted the connection.
    if (result.outcome === 'silent' && result.because === 'absent') await this.#confirm('dial', series);
    else this.#options.history.forget('dial', series);
  }

  async #repeatExchange(series: FailureSeries<'exchange'>, round: PingRound, target: ProbeTarget): Promise<void> {
    const { clock, history } = this.#options;
    const paddedBytes = series.detail.bytes > SMALL_EXCHANGE_BYTES ? LARGE_PING_BYTES : undefined;
    const result = await round.stream({ ...target, paddedBytes });
    if (isAnswered(result) && clock.now() - series.lastMs >= APP_RETRIES_WITHIN_MS) history.forget('exchange', series);
    // The member may ignore all of the fence's pings, for reasons that do not apply to the app.
    else if (result.outcome === 'silent' && paddedBytes !== undefined && isAnswered(await round.stream(target)))
      await this.#confirm('exchange', series);
  }

  async #repeatDatagram(series: FailureSeries<'lostDatagram'>, round: PingRound, target: ProbeTarget): Promise<void> {
    if (isAnswered(await round.packet?.(target))) this.#options.history.forget('lostDatagram', series);
  }

  async #confirm<Kind extends FailureKind>(kind: Kind, series: FailureSeries<Kind>): Promise<void> {
    const { clock, history, isFenceDown } = this.#options;
    // While the member's fence is down, the kernel fallback may drop the connection. That is no network fault.
    if (await isFenceDown(series.address)) history.forget(kind, series);
    else if (history.get(kind, series) === series) history.fail(kind, series, clock.now(), series.detail);
  }
}

function isAnswered(result: PingResult | undefined): boolean {
  return result?.outcome === 'answered';
}
