/** Recognises input that users may pass by mistake instead of a capture: an app's log, or its member list. */

import type { CaptureFailure, CaptureReason } from './format.ts';

/** How many bytes at the start of a file are examined. */
export const SAMPLE_BYTES = 64 * 1024;

/** Each pattern matches one line. Logs are tested first, because a log line may quote a member entry. */
const FORMS: readonly (readonly [CaptureReason, readonly RegExp[]])[] = [
  [
    'app_log',
    [
      // memberlist, Serf, Consul and Nomad.
      /\[(?:TRACE|DEBUG|INFO|WARN|ERR|ERROR)\]:? /,
      // logfmt and JSON, as used by Grafana's apps, Alertmanager, and HashiCorp ("@level"). A container runtime's JSON
      // log escapes the quotes again.
      /\blevel(?:=|\\?"{1,2}: ?\\?)"{0,2}(?:trace|debug|info|warn|error)/i,
      // Excerpts of log lines.
      /\b(?:memberlist|serf): [A-Za-z]| msg="/,
    ],
  ],
  [
    'member_list',
    [
      // The member tables of serf, consul and nomad, even if exported from a spreadsheet.
      /[:\s]\d{1,5}["\s,;|]{1,80}(?:alive|leaving|left|failed)\b/,
      // The JSON of serf, of Consul's API, and of dskit's page.
      /"(?:members|ProtocolCur|SortedMembers)":/,
      // dskit's page as HTML, or as text from a browser.
      /(?:^|>)[^<>]{0,40}\bmemberlist:? (?:status|cluster members)\b/i,
    ],
  ],
];

/** Failures that mean only that the text contains no packet. */
const VAGUE: ReadonlySet<CaptureReason> = new Set(['no_hex', 'hex_unknown', 'hex_length', 'base64']);

/**
 * Returns a more helpful failure for text without packets if its start, `sample`, is an app's output. A specific
 * failure is replaced only if most lines are app output, because a damaged dump may be surrounded by a few log lines.
 */
export function explainAppOutput(failure: CaptureFailure, sample: Uint8Array): CaptureFailure {
  // The patterns are ASCII. Removing NULs makes ASCII text the same in every encoding, wherever the sample ends.
  const lines = Buffer.from(sample)
    .toString('latin1')
    .replaceAll('\0', '')
    .replace(/\p{Cc}\[[\d;]*m/gu, '')
    .split(/[\r\n]+/)
    .filter((line) => line.trim() !== '');
  const needed = VAGUE.has(failure.reason) ? 1 : Math.floor(lines.length / 2) + 1;
  const found = FORMS.find(
    ([, forms]) => lines.filter((line) => forms.some((form) => form.test(line))).length >= needed,
  );
  return found === undefined ? failure : { reason: found[0], at: 0 };
}
