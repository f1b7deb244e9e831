/**
 * Reads how many packets the kernel dropped because the fence did not receive them (the bypass counters in rules.ts).
 * Reading the counters requires nft and NET_ADMIN, and a running fence needs those for nothing else. If either is
 * missing, the counts are unknown, not zero.
 */

import { execFile } from 'node:child_process';
import { parseJson } from '../../../base/process/json.ts';
import type { BypassDropped } from '../../contract.ts';
import { isRefused } from './host-checks.ts';
import { TABLE } from './rules.ts';

const INTERVAL_MS = 10_000;
const COMMAND_TIMEOUT_MS = 5_000;
const OUTPUT_MAX_BYTES = 64 * 1024;

interface NftCounters {
  readonly nftables?: readonly { readonly counter?: { readonly name?: unknown; readonly packets?: unknown } }[];
}

/**
 * Parses the output of `nft -j list counters table inet ringfence` for the fence of gossip port `port`. If there are
 * several fences, the counter names end in the port. Returns undefined unless both counters are present.
 */
export function parseCounters(json: string, port: number): BypassDropped | undefined {
  const answer = parseJson(json) as NftCounters | null | undefined;
  const named = (name: string) => answer?.nftables?.find(({ counter }) => counter?.name === name)?.counter;
  const packets = (name: string) => (named(`${name}_${port}`) ?? named(name))?.packets;
  const inbound = packets('bypass_in');
  const outbound = packets('bypass_out');
  return typeof inbound === 'number' && typeof outbound === 'number' ? { inbound, outbound } : undefined;
}

export interface BypassWatch {
  /** Returns the last values read, or undefined while they cannot be read. */
  dropped(): BypassDropped | undefined;
  stop(): void;
}

/** Polls the drop counters of the fence on gossip port `port`. Stops if nft is missing or lacks NET_ADMIN. */
export function watchBypass(port: number): BypassWatch {
  let last: BypassDropped | undefined;
  const bounds = { timeout: COMMAND_TIMEOUT_MS, maxBuffer: OUTPUT_MAX_BYTES };
  const read = () => {
    execFile('nft', ['-j', 'list', 'counters', 'table', 'inet', TABLE], bounds, (error, stdout, stderr) => {
      last = error === null ? parseCounters(stdout, port) : undefined;
      if (error?.code === 'ENOENT' || isRefused(stderr)) clearInterval(timer);
    });
  };
  const timer = setInterval(read, INTERVAL_MS);
  timer.unref();
  read();
  return { dropped: () => last, stop: () => clearInterval(timer) };
}
