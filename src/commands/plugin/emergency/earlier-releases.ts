/**
 * The emergency command beside gateways of 0.3.0 or earlier, whose `ringfence stage` has no `--json`. Nothing else
 * parses a command's messages, and these releases' messages no longer change.
 */

import type { FleetReport, MissedMember } from './outcome.ts';

/** The start of a line about a failure. Ringfence 0.1.0 prints the second form. */
const FAILURE = /^(?:FAILED|NOT OPENED) {2}(.*)$/gm;

/** A failure that is about a member, not a gateway: `[NAME ]ADDRESS: WHY`. */
const MEMBER = /^(?:(.*?) )??(\d+(?:\.\d+){3}|[\da-f]*:[\da-f]*:[\da-f:.]*): /;

/** The command's remarks about gateways that it missed. They are outdated once the plugin has contacted those. */
const MISSED_GATEWAYS = /^(?:the gateway on | {2}note: gateways ).*\n/gm;

export function isEarlierRelease(version: string | undefined): boolean {
  return version === undefined || /^0\.[0-3]\./.test(version);
}

/** Returns undefined if the command failed before it contacted the members. */
export function readEarlierOutput(isOk: boolean, stdout: string, stderr: string): FleetReport | undefined {
  const failures = [...stderr.matchAll(FAILURE)].map(([, text = '']) => text);
  if (!isOk && failures.length === 0) return undefined;
  const missed = failures.flatMap((text) => missedMemberOf(text) ?? []);
  // These releases succeed without a response from a running pod that gossip has declared dead.
  return { stdout: stdout.replace(MISSED_GATEWAYS, ''), missed, isComplete: false };
}

export function missedMemberOf(text: string): MissedMember | undefined {
  const [, name, address] = MEMBER.exec(text) ?? [];
  return address === undefined ? undefined : { name, address, text };
}
