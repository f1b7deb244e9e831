/** Recognises what people have at hand instead of a capture: an app's log, or its list of members. */

import type { CaptureFailure, CaptureReason } from './format.ts';

/** How much of a file's start is looked at. */
export const SAMPLE_BYTES = 64 * 1024;

/** Each pattern matches one line. A log may quote a member, so logs come first. */
const FORMS: readonly (readonly [CaptureReason, readonly RegExp[]])[] = [
  [
    'app_log',
    [
      // memberlist, Serf, Consul and Nomad.
      /\[(?:TRACE|DEBUG|INFO|WARN|ERR|ERROR)\]:? /,
      // logfmt and JSON: Grafana's apps, Alertmanager, and HashiCorp's "@level". A runtime's JSON log escapes the quotes once more.
      /\blevel(?:=|\\?"{1,2}: ?\\?)"{0,2}(?:trace|debug|info|warn|error)/i,
      // Lines that were cut out of a log.
      /\b(?:memberlist|serf): [A-Za-z]| msg="/,
    ],
  ],
  [
    'member_list',
    [
      // The tables of serf, consul and nomad, also after a spreadsheet.
      /[:\s]\d{1,5}["\s,;|]{1,80}(?:alive|leaving|left|failed)\b/,
      // The JSON of serf, of Consul's API, and of dskit's page.
      /"(?:members|ProtocolCur|SortedMembers)":/,
      // dskit's page as HTML, or as text from a browser.
      /(?:^|>)[^<>]{0,40}\bmemberlist:? (?:status|cluster members)\b/i,
    ],
  ],
];

/** Failures that say no more than that the text has no packet. */
const VAGUE: ReadonlySet<CaptureReason> = new Set(['no_hex', 'hex_unknown', 'hex_length', 'base64']);

/**
 * Returns a better reason for text without any packet, if `sample`, its start, is an app's output. A precise failure is replaced only
 * if most lines are such output, because a damaged dump may have a few lines of a log around it.
 */
export function explainAppOutput(failure: CaptureFailure, sample: Uint8Array): CaptureFailure {
  // The patterns are ASCII. Without its NULs that reads the same in every encoding, wherever the sample was cut.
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
