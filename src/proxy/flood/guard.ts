/**
 * The flood guard of a fence. While the rate of foreign packets exceeds a limit, the guard attaches a filter
 * (filter.ts) to the fence's UDP sockets. The filter makes the kernel drop all foreign packets except a sample. The
 * dropped packets cost the fence no time, and leave the receive buffer free for the ring's own traffic. The guard also
 * counts the kernel's drops at those sockets. The guard runs in the thread that owns the sockets.
 */
import { createAdmission } from '../../core/policy/admission.ts';
import { type Counters, createRejectedCount } from '../../core/policy/counters.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import { isV4Mapped, parseAddress } from '../../core/protocol/address.ts';
import type { Fault, FenceRules, Rejection } from '../contract.ts';
import type { Timer, Timers } from '../timers.ts';
import { attachFilter, detachFilter, dropsAt, type FilterCalls } from './bpf.ts';
import { buildFloodFilter, fitsFilter, type IpNetwork, NETWORKS_MAX, type UnlabelledFilter } from './filter.ts';
import { wordsOf } from './interpreter.ts';
import { udpOverflows } from './kernel-drops.ts';
import { FloodMeter, FloodSources } from './meter.ts';

/** The interval between rate checks while packets are being rejected. */
export const RATE_CHECK_INTERVAL_MS = 100;
/**
 * A burst is at least BURST_MIN rejections within BURST_MS, at a rate that counts as a flood. After a burst, the fence
 * attaches the socket filter immediately, because a flood would fill the receive buffer before the next regular check.
 * The fence is slow until V8 has optimised its code, and a full buffer then delays the ring's own packets by a second.
 * A burst is not always a flood: packets that queued up while the fence was paused can also cause one.
 */
export const BURST_MS = 20;
export const BURST_MIN = 100;
/**
 * The interval between checks for a flood while the fence is rejecting nothing. While no socket filter is attached, the
 * kernel's drop counts are also read at this interval. Each read costs one system call per socket.
 */
const CALM_TICK_MS = 1_000;
/**
 * The minimum interval between updates of the addresses that the socket filter blocks. An update happens sooner if the
 * fence has to reject a burst of packets despite the filter.
 */
const REFRESH_MS = 1_000;
/**
 * How many of every 1,000 droppable packets the filter passes. In a flood of 60,000 packets per second, the fence still
 * receives 60 per second, and can report why it rejects them.
 */
const SAMPLE_PER_THOUSAND = 1;

/** Selects the rejection counters for inbound UDP packets, which are the only traffic that a socket filter sees. */
const HERE = { direction: 'inbound', transport: 'native', kind: 'packet' } as const;
const NEW_FILTER_REFUSED = 'the kernel refused the updated socket filter';
/** The kernel's drop counter wraps at this value. */
const COUNT_MODULUS = 2 ** 32;

interface FloodGuardOptions {
  readonly calls: FilterCalls;
  readonly timers: Timers;
  /** Returns monotonic time in milliseconds. */
  now(): number;
  readonly label: Uint8Array;
  readonly rules: FenceRules;
  /** The number of rejected packets per second that counts as a flood. 0 turns flood protection off. */
  readonly packetsPerSecond: number;
  /** Whether packets on the loopback interface come from the app itself, as in transparent mode. */
  readonly loopbackPasses: boolean;
  /** The buffer that holds this thread's packet counters for the fence. No other thread writes to it. */
  readonly counterBuffer: ArrayBufferLike;
  readonly counters: Pick<Counters, 'dropped'>;
  /** Called when a flood begins and when it ends. */
  onActive(active: boolean): void;
  onFault(fault: Fault): void;
  /** Lets tests replace `udpOverflows`. */
  overflows?(): number | undefined;
}

export class FloodGuard {
  readonly #options: FloodGuardOptions;
  readonly #rejected: () => number;
  readonly #sources = new FloodSources();
  readonly #meter: FloodMeter;
  #rules: FenceRules;
  /** The watched sockets, each with its drop count at the last check. */
  #sockets: { readonly fd: number; drops: number }[] = [];
  /**
   * The filters to run in user space, by file descriptor. The kernel does not filter datagrams that were already queued
   * when a filter was attached, so a socket has an entry here until its queue has been emptied once.
   */
  readonly #backlogFilters = new Map<number, Uint32Array>();
  readonly #burstPackets: number;
  /**
   * Tracks a possible burst of rejections. `fromMs` is the time of its first rejection, and `before` is the number of
   * earlier rejections. `timer` clears this field after BURST_MS. If the thread is short of CPU, it reads packets
   * slowly, so comparing timestamps would miss a burst. The timer avoids that problem, because it fires only between
   * socket reads.
   */
  #burst: { readonly fromMs: number; readonly before: number; readonly timer: Timer } | undefined;
  #timer: Timer | undefined;
  /**
   * Whether the fence rejected nothing in the last interval. If so, checks for a flood run less often until the next
   * rejection. With a hundred idle fences, this cuts the cost of the checks to a tenth.
   */
  #calm = false;
  /** Whether the sockets have a filter. */
  #attached = false;
  #attachedAtMs = 0;
  /** The network namespace's count of receive buffer overflows at the last check. */
  #overflows = 0;
  /** The number of packets that the sockets dropped while they had a filter. */
  #dropped = 0;
  #countedAtMs = 0;
  /**
   * Why the last attempt to attach a socket filter failed, if it did. During a flood, the attempt is repeated at every
   * check. This field keeps the same problem from being reported each time.
   */
  #problem: string | undefined;

  constructor(options: FloodGuardOptions) {
    this.#options = options;
    this.#rules = options.rules;
    this.#burstPackets = Math.max(BURST_MIN, Math.ceil((options.packetsPerSecond * BURST_MS) / 1_000));
    this.#rejected = createRejectedCount(options.counterBuffer, HERE, DROPPABLE_REASONS);
    this.#meter = new FloodMeter(options.packetsPerSecond, options.now(), this.#foreignPackets());
  }

  /** Starts watching these sockets, until `stop`. Their earlier drops are not counted. */
  watch(sockets: readonly number[]): void {
    // Skip a socket if the kernel does not report its drop count. Without that count, the fence cannot tell when a
    // flood ends.
    const more = sockets.flatMap((fd) => {
      const drops = dropsAt(this.#options.calls, fd);
      return drops === undefined ? [] : [{ fd, drops }];
    });
    if (more.length === 0) return;
    const isFirst = this.#sockets.length === 0;
    this.#sockets.push(...more);
    if (isFirst) this.#wait(true);
    else if (this.#attached) this.#renew('the kernel refused the filter on a new socket');
  }

  /** Must be called for every rejection in this thread. */
  rejected({ direction, kind, labelState, peer, atMs, wouldRejectAt }: Rejection): void {
    if (direction !== 'inbound' || kind !== 'packet' || wouldRejectAt !== undefined) return;
    if (this.#calm) {
      this.#timer?.clear();
      this.#meter.rested(this.#options.now());
      this.#wait(false);
    }
    const wasScattered = this.#sources.isScattered;
    if (labelState === 'none') this.#sources.note(peer.address, atMs);
    if (this.#meter.active && this.#sources.isScattered !== wasScattered) this.#renew(NEW_FILTER_REFUSED);
    if (this.#sockets.length > 0 && this.#options.packetsPerSecond > 0) this.#watchBurst(atMs);
  }

  /**
   * Returns the filter that the caller must run on the datagrams that it has just read from `fd` (interpreter.ts). The
   * kernel does not filter datagrams that were queued before the filter was attached, and filtering them is far cheaper
   * than evaluating them in full. Returns undefined if the kernel has already filtered them, or if there is no filter.
   * `wereLast` is true if this read emptied the queue.
   */
  backlogFilter(fd: number, wereLast: boolean): Uint32Array | undefined {
    const filter = this.#backlogFilters.get(fd);
    if (filter !== undefined && wereLast) this.#backlogFilters.delete(fd);
    return filter;
  }

  /** Counts a datagram that the caller dropped after running the filter from `backlogFilter` on it. */
  droppedFromBacklog(): void {
    this.#options.counters.dropped('kernel_filter');
    this.#dropped++;
  }

  /** Replaces the filter synchronously. After this returns, no packet that the new rules allow is dropped. */
  takeRules(rules: FenceRules): void {
    this.#rules = rules;
    if (this.#meter.active) this.#renew('the new rules no longer filter packets by cluster label');
  }

  /** Counts the sockets' drops one last time, so call it before they are closed. */
  stop(): void {
    this.#timer?.clear();
    this.#endBurst();
    this.#calm = false;
    this.#detach();
    if (this.#meter.end()) this.#options.onActive(false);
    this.#sockets = [];
  }

  #wait(calm: boolean): void {
    this.#calm = calm;
    this.#timer = this.#options.timers.set(calm ? CALM_TICK_MS : RATE_CHECK_INTERVAL_MS, () => this.#tick());
  }

  #watchBurst(atMs: number): void {
    const rejected = this.#rejected();
    // `rejected` already includes the current rejection, so `before` subtracts one.
    this.#burst ??= {
      fromMs: atMs,
      before: rejected - 1,
      timer: this.#options.timers.set(BURST_MS, () => this.#endBurst()),
    };
    const { fromMs, before } = this.#burst;
    if (rejected - before < this.#burstPackets) return;
    this.#endBurst();
    const nowMs = this.#options.now();
    if (this.#meter.active) {
      this.#followSources(nowMs);
      return;
    }
    this.#meter.beginNow(nowMs, this.#foreignPackets());
    this.#begin(`${rejected - before} packets were rejected within ${Math.ceil(nowMs - fromMs)} ms`);
  }

  #endBurst(): void {
    this.#burst?.timer.clear();
    this.#burst = undefined;
  }

  #followSources(nowMs: number): void {
    if (this.#sources.refresh(nowMs)) this.#renew(NEW_FILTER_REFUSED);
  }

  #tick(): void {
    const nowMs = this.#options.now();
    if (this.#attached || nowMs - this.#countedAtMs >= CALM_TICK_MS) this.#countDrops();
    const changed = this.#meter.sample(nowMs, this.#foreignPackets());
    if (changed && this.#meter.active)
      this.#begin(`${Math.round(this.#meter.perSecond)} packets per second were rejected`);
    else if (changed) this.#end();
    else if (this.#meter.active && nowMs - this.#attachedAtMs >= REFRESH_MS) this.#followSources(nowMs);
    this.#wait(!this.#meter.active && this.#meter.perSecond === 0);
  }

  /** Replaces the socket filter. If no filter can be attached, stops filtering and reports `why` as the reason. */
  #renew(why: string): void {
    if (this.#attach()) return;
    this.#meter.end();
    this.#say('flood_guard_off', `flood guard off: ${why}`);
  }

  #begin(why: string): void {
    this.#sources.begin(this.#options.now());
    if (!this.#attach()) {
      this.#meter.end();
      return;
    }
    const what = `the kernel now drops foreign packets, but passes a sample of ${SAMPLE_PER_THOUSAND} in 1000 to the fence`;
    this.#say('flood_guard_on', `flood guard on: ${why}; ${what}`);
  }

  #end(): void {
    this.#detach();
    const rate = Math.round(this.#meter.perSecond);
    this.#say(
      'flood_guard_off',
      `flood guard off: foreign packets are down to ${rate} per second, so the kernel no longer drops them`,
    );
  }

  /**
   * Attaches a filter to every socket, based on the current rules and the flooding addresses. Returns false if nothing
   * may be dropped, or if the kernel refused the filter. In both cases no socket has a filter afterwards.
   */
  #attach(): boolean {
    const unlabelled = droppable(this.#rules, this.#sources.list(), this.#sources.isScattered);
    if (unlabelled === undefined) {
      this.#detach();
      return false;
    }
    const { loopbackPasses } = this.#options;
    const { appLabel, keepsAppLabel } = this.#rules.policy;
    const label = (keepsAppLabel && appLabel) || this.#options.label;
    const filter = { label, loopbackPasses, samplePerThousand: SAMPLE_PER_THOUSAND };
    const program = buildFloodFilter({ ...filter, unlabelled });
    // net.core.optmem_max limits the memory of a socket's filter. If it is too low, fall back to a filter without
    // addresses.
    const small = () => buildFloodFilter({ ...filter, unlabelled: { kind: 'none' } });
    this.#countDrops();
    if (!this.#attached) this.#overflows = this.#readOverflows();
    this.#attached = true;
    this.#attachedAtMs = this.#options.now();
    let problem: string | undefined;
    for (const { fd } of this.#sockets) {
      let refused = this.#put(fd, program);
      if (refused !== undefined) {
        problem = `the kernel refused the flood guard's address list (${refused}), so the socket filter cannot drop unlabelled packets during a flood; raise net.core.optmem_max to 131072`;
        refused = attachFilter(this.#options.calls, fd, small());
      }
      this.#backlogFilters.set(fd, wordsOf(program));
      if (refused === undefined) continue;
      this.#detach();
      this.#report(`the kernel refused the flood guard's socket filter: ${refused}`);
      return false;
    }
    this.#report(problem);
    return true;
  }

  #report(problem: string | undefined): void {
    if (problem !== undefined && problem !== this.#problem)
      this.#options.onFault({ code: 'flood_filter', message: problem });
    this.#problem = problem;
  }

  #put(fd: number, program: Buffer): string | undefined {
    const { calls } = this.#options;
    if (attachFilter(calls, fd, program) === undefined) return undefined;
    // The old filter counts towards net.core.optmem_max until it is detached.
    detachFilter(calls, fd);
    return attachFilter(calls, fd, program);
  }

  #detach(): void {
    for (const { fd } of this.#sockets) detachFilter(this.#options.calls, fd);
    this.#backlogFilters.clear();
    // Count before clearing `#attached`, so that the last drops are still attributed to the filter.
    this.#countDrops();
    this.#attached = false;
  }

  /**
   * Counts the packets that the sockets dropped. For each socket, the kernel has a single count that includes both
   * filter drops and buffer overflows. The network namespace has a separate count of overflows alone. So while a filter
   * is attached, its drops are estimated as the sockets' drops minus the namespace's overflows.
   */
  #countDrops(): void {
    const { calls, counters } = this.#options;
    this.#countedAtMs = this.#options.now();
    let dropped = 0;
    for (const socket of this.#sockets) {
      const drops = dropsAt(calls, socket.fd) ?? socket.drops;
      dropped += (drops - socket.drops + COUNT_MODULUS) % COUNT_MODULUS;
      socket.drops = drops;
    }
    let filtered = 0;
    if (this.#attached) {
      const overflows = this.#readOverflows();
      filtered = Math.max(0, dropped - Math.max(0, overflows - this.#overflows));
      this.#overflows = overflows;
    }
    if (filtered > 0) counters.dropped('kernel_filter', filtered);
    if (dropped > filtered) counters.dropped('socket_overflow', dropped - filtered);
    // Count all of the sockets' drops towards the flood's rate. `filtered` is only an estimate of the filter's drops.
    // It is too low if other sockets in the network namespace overflow, so the flood could appear to be over.
    if (this.#attached) this.#dropped += dropped;
  }

  #readOverflows(): number {
    return (this.#options.overflows ?? udpOverflows)() ?? 0;
  }

  /** Returns the number of foreign packets so far. */
  #foreignPackets(): number {
    return this.#rejected() + this.#dropped;
  }

  #say(code: 'flood_guard_on' | 'flood_guard_off', message: string): void {
    this.#options.onActive(this.#meter.active);
    this.#options.onFault({ code, message });
  }
}

/**
 * The rejection reasons of packets that a filter can drop. A packet rejected for any other reason has the ring's label.
 */
const DROPPABLE_REASONS = [
  'label_empty',
  'label_truncated',
  'label_double',
  'label_foreign',
  'label_missing',
  'peer_not_admitted',
  'peer_foreign',
] as const satisfies readonly RejectReason[];

/**
 * Returns which unlabelled packets the socket filter may drop, in addition to packets with a foreign cluster label.
 * Returns undefined if the filter may drop nothing at all. The result never includes a packet that the fence would
 * allow, whoever the sender turns out to be. `flooders` are the addresses that send the most packets. `isScattered` is
 * true if blocking those addresses does not stop the flood.
 */
export function droppable(
  rules: FenceRules,
  flooders: readonly string[],
  isScattered: boolean,
): UnlabelledFilter | undefined {
  const { policy, admission, starting } = rules;
  // Drop nothing at `observe`, or while the fence is holding packets until it knows its initial stage. Also drop
  // nothing while the ring accepts two cluster labels, because a filter can match only one.
  if (starting || policy.stage === 'observe' || policy.secondLabel !== undefined) return undefined;
  if (policy.stage === 'enforce') return { kind: 'all' };
  const { cidrs, byListing, dns } = admission;
  // The filter may drop every unlabelled packet from outside the allowlist in two cases. In the first, the allowlist
  // has only CIDRs. In the second, the allowlist uses DNS (`byListing`) and the flood comes from many addresses
  // (`isScattered`). Such a flood exceeds the limit on DNS lookups (pending-frames.ts), so the fence rejects unknown
  // peers immediately anyway. In other floods, the fence holds an unknown peer's packets while it looks the peer up,
  // because DNS may list that peer at any moment. The filter may then block only the flooding addresses.
  if ((byListing ? isScattered : cidrs.length > 0) && cidrs.length <= NETWORKS_MAX) {
    const networks = cidrs.flatMap(({ address, prefix }) => networkOf(address, prefix) ?? []);
    const addresses = byListing ? dns.flatMap((address) => parseAddress(address) ?? []) : [];
    if (fitsFilter(addresses)) return { kind: 'outside', networks, addresses };
  }
  const { admits } = createAdmission(admission);
  const sources = flooders.filter((address) => !admits(address)).flatMap((address) => parseAddress(address) ?? []);
  return sources.length === 0 ? { kind: 'none' } : { kind: 'from', sources };
}

function networkOf(text: string, prefix: number): IpNetwork | undefined {
  const address = parseAddress(text);
  if (address === undefined) return undefined;
  return { address, prefix: isV4Mapped(address) && !text.includes(':') ? prefix + 96 : prefix };
}
