/** Remembers why the kernel has refused or dropped a fence's traffic. No I/O. */
import type { Fault } from '../../proxy/contract.ts';
import type { KernelCounters } from './kernel-counters.ts';

const ERRNOS = ['EMFILE', 'ENFILE', 'ENOMEM', 'ENOBUFS', 'EADDRNOTAVAIL', 'EPERM'] as const;
export type LocalCause = (typeof ERRNOS)[number] | 'conntrack_full' | 'udp_overflow';

export interface LocalFault {
  readonly cause: LocalCause;
  readonly lastMs: number;
}

/** What is wrong with the ring's gossip. `pings` means that pings or acks are lost. */
export type GossipSymptom = 'none' | 'pings' | 'other';

/** How long a fault is reported in a ring without symptoms. */
export const FAULT_SHOWN_MS = 60_000;
/** Symptoms outlast their cause, so a fault explains them for this long. */
export const FAULT_EXPLAINS_MS = 300_000;
/** An increase since an older sample may have happened before the symptom began. */
const SAMPLE_VALID_MS = 30_000;

const FORWARDING_FAULTS: ReadonlySet<string> = new Set([
  'accept_failed',
  'app_unreachable',
  'dial_failed',
  'packet_send_failed',
  'udp_failed',
]);

/** Returns the kernel's error, if it kept the fence from forwarding gossip and says nothing about the peer. */
export function localCauseOf({ code, message }: Fault): LocalCause | undefined {
  return FORWARDING_FAULTS.has(code) ? ERRNOS.find((errno) => message.includes(errno)) : undefined;
}

/** Whether the fence's own process is affected. The other causes would also affect an app without a fence. */
export function isOfProcess(cause: LocalCause): boolean {
  return cause === 'EMFILE' || cause === 'ENFILE' || cause === 'ENOMEM';
}

export class LocalFaults {
  readonly #lastMs = new Map<LocalCause, number>();
  #sample: { readonly counters: KernelCounters; readonly atMs: number } | undefined;

  note(cause: LocalCause, nowMs: number): void {
    this.#lastMs.set(cause, nowMs);
  }

  noteCounters(counters: KernelCounters, nowMs: number): void {
    const before = this.#sample;
    this.#sample = { counters, atMs: nowMs };
    if (before === undefined || nowMs - before.atMs > SAMPLE_VALID_MS) return;
    const increase = (name: keyof KernelCounters) => counters[name] - before.counters[name];
    // The kernel also counts a drop when two packets race to create one entry. That is a failed insert too.
    if (increase('conntrackDrops') > increase('conntrackFailedInserts') || increase('conntrackEvictions') > 0)
      this.note('conntrack_full', nowMs);
    if (increase('udpOverflows') > 0) this.note('udp_overflow', nowMs);
  }

  /** A fault of the node may concern other traffic, so it is reported only with a symptom that it can cause. */
  read(symptom: GossipSymptom, nowMs: number): LocalFault[] {
    return Array.from(this.#lastMs, ([cause, lastMs]) => ({ cause, lastMs })).filter(({ cause, lastMs }) => {
      if (symptom === 'none') return isOfProcess(cause) && nowMs - lastMs <= FAULT_SHOWN_MS;
      return (cause !== 'udp_overflow' || symptom === 'pings') && nowMs - lastMs <= FAULT_EXPLAINS_MS;
    });
  }
}
