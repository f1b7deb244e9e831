/** What the GossipRing and the gateways may report at one moment, given what the members themselves have noticed. Pure. */

import type { ReportedSignal } from '../../src/control/api/summaries.ts';
import { rowOf } from '../../src/report/findings/finding.ts';
import { NETWORK_CODES } from '../days/judge.ts';
import type { Protocol } from './model/firewall.ts';

/** A problem lasts if the members have noticed it over this span. */
const LASTING_MS = 60_000;
/** It must be reported this long after its first symptom. */
export const REPORTED_WITHIN_MS = 90_000;
/** The tables must have been whole for this long before a finding about them counts as false. */
const WHOLE_MS = 60_000;
/** How long each finding may outlast a block. The last suspicion can come with the next push/pull, and `member_flapping` stays for 90 s after that. */
export const CLEARED_WITHIN_MS: Readonly<Record<string, number>> = {
  member_unreachable: 40_000,
  udp_blocked: 40_000,
  member_flapping: 150_000,
};

/** Findings that say that the tables lack a member, or have a foreign one. */
const TABLE_CODES = ['split', 'never_met', 'cut_off', 'merged', 'merge_suspected'];

/** A problem in a fenced member's table or log. */
export interface Symptom {
  readonly atMs: number;
  readonly kind: 'missing' | 'suspected' | 'push/pull failed' | 'UDP ping failed';
  /** The pod of the member that it is about. */
  readonly pod: string;
}

export interface Block {
  readonly pod: string;
  readonly address: string;
  readonly isIncoming: boolean;
  readonly protocols: readonly Protocol[];
  readonly startedMs: number;
  /** Undefined while it lasts. */
  readonly endedMs?: number;
}

/** What the GossipRing or one gateway says about a ring. */
export interface Report {
  readonly source: string;
  /** The kind of its verdict. */
  readonly kind?: string | undefined;
  /** Whether `status --exit-code` would exit with 0 for that verdict. */
  readonly isHealthy: boolean;
  readonly signals?: readonly ReportedSignal[] | undefined;
  readonly findings: readonly { readonly code: string; readonly text: string }[];
}

export interface Moment {
  readonly nowMs: number;
  readonly reports: readonly Report[];
  /** Those of this round, the oldest first. */
  readonly symptoms: readonly Symptom[];
  /** The ring's last block. */
  readonly block: Block | undefined;
  /** Since when every table has listed all members as alive, and no foreign member. */
  readonly wholeSinceMs: number;
  /** Whether a member runs without a fence. Some fences may then block it, while others keep it in all tables. */
  readonly hasUnfencedMember: boolean;
  /** Since when all gateways have run and have reached the API server. */
  readonly gatewaysUpSinceMs: number;
  /** Whether an operation of this round can make a fence reject the ring's own members. */
  readonly mayCutOff: boolean;
}

type Finding = Report['findings'][number];

/** Each fault begins with VERDICT. */
export function judgeReports(moment: Moment): readonly string[] {
  return moment.reports.flatMap((report) => {
    const falseClaims = report.findings.flatMap((finding) => {
      const why = whyFalse(finding, moment);
      return why === undefined ? [] : `${report.source} reports ${finding.code}, but ${why}: ${finding.text}`;
    });
    return [...omissionsIn(report, moment), ...falseClaims].map((fault) => `VERDICT: ${fault}`);
  });
}

function omissionsIn({ source, isHealthy, findings }: Report, moment: Moment): readonly string[] {
  const { block } = moment;
  const problem = lastingProblem(moment);
  if (block === undefined || problem === undefined) return [];
  if (isHealthy) return [`${source} calls the ring healthy, but ${problem}`];
  const headlines = findings.filter((finding) => rowOf(finding).verdict !== undefined);
  if (headlines.some((finding) => namesBlockedMember(finding, block))) return [];
  const texts = headlines.map(({ text }) => text).join(' ');
  return [`${source} does not name the blocked member ${block.pod}, although ${problem}: ${texts}`];
}

/** Describes what the members have noticed of the current block, if that must have been reported by now. */
function lastingProblem({ nowMs, block, symptoms, gatewaysUpSinceMs }: Moment): string | undefined {
  if (block === undefined || block.endedMs !== undefined) return undefined;
  const observed = symptoms.filter(({ atMs }) => atMs >= Math.max(block.startedMs, gatewaysUpSinceMs));
  const first = observed[0];
  const last = observed.at(-1);
  if (first === undefined || last === undefined) return undefined;
  if (last.atMs - first.atMs < LASTING_MS || nowMs - first.atMs < REPORTED_WITHIN_MS) return undefined;
  const kinds = new Set(observed.map(({ pod, kind }) => `${pod}: ${kind}`));
  return `its members have had problems for ${seconds(nowMs - first.atMs)} (${[...kinds].join(', ')})`;
}

/** Undefined if the finding may be true. */
function whyFalse(finding: Finding, moment: Moment): string | undefined {
  const { nowMs, block, wholeSinceMs, mayCutOff } = moment;
  if (NETWORK_CODES.includes(finding.code)) return whyNoNetworkFault(finding, moment);
  if (finding.code === 'wrong_address') return 'every member advertises its own address';
  if (finding.code === 'cut_off' && block !== undefined && block.endedMs === undefined && !mayCutOff)
    return 'a firewall drops the gossip, not a fence';
  if (finding.code === 'cut_off' && moment.hasUnfencedMember) return undefined;
  if (TABLE_CODES.includes(finding.code) && nowMs - wholeSinceMs >= WHOLE_MS)
    return `the tables have been whole for ${seconds(nowMs - wholeSinceMs)}`;
  return undefined;
}

function whyNoNetworkFault(finding: Finding, { nowMs, block, symptoms }: Moment): string | undefined {
  const { code, text } = finding;
  if (block === undefined) return 'no port was blocked';
  const endedAgoMs = nowMs - (block.endedMs ?? nowMs);
  if (endedAgoMs > (CLEARED_WITHIN_MS[code] ?? 0)) return `the block ended ${seconds(endedAgoMs)} ago`;
  if (code === 'udp_blocked') return block.protocols.includes('udp') ? undefined : 'only TCP was blocked';
  if (code === 'member_flapping') {
    const isSuspected = symptoms.some(({ kind, pod }) => kind === 'suspected' && text.includes(pod));
    return isSuspected ? undefined : 'no member that it names was suspected';
  }
  if (!block.protocols.includes('tcp')) return 'only UDP was blocked';
  return namesBlockedMember(finding, block) ? undefined : `the blocked member is ${block.pod}`;
}

/**
 * A finding gives the address of a member that cannot be reached, but only the name of one that cannot reach others. A member that receives no datagrams
 * misses the answers to its own pings, so `udp_blocked` may name it in either way.
 */
function namesBlockedMember({ code, text }: Finding, { pod, address, isIncoming }: Block): boolean {
  const addresses: readonly string[] = text.match(/\d+(\.\d+){3}/g) ?? [];
  return isIncoming && code !== 'udp_blocked' ? addresses.includes(address) : text.includes(pod);
}

function seconds(spanMs: number): string {
  return `${Math.round(spanMs / 1_000)} s`;
}
