/** Formats members, their fences and durations for messages. */
import type { Stage } from '../../../core/policy/stage.ts';
import { escapeBytes, escapeText } from '../../../core/protocol/codec/text.ts';
import type { Evidence, FenceProblem } from './evidence.ts';

const SECOND_MS = 1_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** Formats a duration, rounded up: "40 s", "10 min", "3 h". */
export function spanText(ms: number): string {
  if (ms >= 2 * HOUR_MS) return `${Math.ceil(ms / HOUR_MS)} h`;
  if (ms >= 2 * MINUTE_MS) return `${Math.ceil(ms / MINUTE_MS)} min`;
  return `${Math.max(1, Math.ceil(ms / SECOND_MS))} s`;
}

/** Returns the advice for a stage change whose safety check only needs more time, such as "wait about 9 min". */
export function waitText(waitMs: number): string {
  return `wait about ${spanText(waitMs)}`;
}

/** Formats a number of frames for users: "1 packet or connection", "3 packets or connections". */
export function trafficText(count: number, figure: (count: number) => string = String): string {
  return `${figure(count)} ${count === 1 ? 'packet or connection' : 'packets or connections'}`;
}

/** Formats a member as "tempo-ingester-3 10.0.3.7", or as the address alone. The name is escaped. */
export function whoText({ name, address }: Pick<Evidence, 'name' | 'address'>): string {
  return name === undefined ? address : `${escapeText(name)} ${address}`;
}

const LISTED_MAX = 3;

/** Formats members as "a 10.0.0.1, b 10.0.0.2, c 10.0.0.3 and 4 more". The names are escaped. */
export function membersText(members: readonly Evidence[]): string {
  const more = members.length - LISTED_MAX;
  const parts = [...members.slice(0, LISTED_MAX).map(whoText), ...(more > 0 ? [`${more} more`] : [])];
  return [parts.slice(0, -1).join(', '), ...parts.slice(-1)].filter(Boolean).join(' and ');
}

export function quotedLabel(label: Uint8Array): string {
  return `label "${escapeBytes(label)}"`;
}

/** The reasons why a member's fence could not be verified. Each text is printed after "cannot verify its fence: ". */
export const FENCE_PROBLEM_TEXTS = {
  timeout: 'its admin API timed out',
  unreachable: 'its admin API cannot be reached',
  too_large: 'the response from its admin port is too large to come from a fence',
  redirected: 'its admin API returned a redirect',
  http_error: 'its admin API returned an error',
  not_json: 'the response from its admin port is not JSON',
  not_a_fence: 'the service on its admin port is not a fence',
  other_cluster: 'the fence at its address belongs to another cluster',
  other_member: 'the fence at its address belongs to a member with a different name',
  member_unknown: 'the fence at its address has not identified its member yet',
} as const satisfies Record<FenceProblem, string>;

/** Messages show the age of a fence's response only if the response is older than this. */
const AGE_SHOWN_AFTER_MS = 5 * SECOND_MS;

/** Returns "reported 40 s ago", or undefined for a recent response. */
function ageText({ atMs }: { readonly atMs: number }, nowMs: number): string | undefined {
  return nowMs - atMs > AGE_SHOWN_AFTER_MS ? `reported ${spanText(nowMs - atMs)} ago` : undefined;
}

/** Appends the age of a fence's response to `text`, which describes that response. */
export function withAge(text: string, fence: { readonly atMs: number }, nowMs: number): string {
  const age = ageText(fence, nowMs);
  return age === undefined ? text : `${text} (${age})`;
}

export function outdatedText({ stage }: { readonly stage: Stage }): string {
  return `its fence last reported ${stage}, but that report is older than the latest stage change here`;
}

/** Returns " (its fence is at accept, reported 40 s ago)", or an empty string if the stage is unknown. */
export function fenceSuffix({ fence }: Pick<Evidence, 'fence'>, nowMs: number): string {
  if (fence?.outcome !== 'fence') return '';
  if (fence.isOutdated) return ` (${outdatedText(fence)})`;
  const is = fence.starting ? 'its fence is starting' : `its fence is at ${fence.stage}`;
  const age = ageText(fence, nowMs);
  return age === undefined ? ` (${is})` : ` (${is}, ${age})`;
}
