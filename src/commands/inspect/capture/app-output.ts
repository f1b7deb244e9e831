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
      // Matches the level field in logfmt and JSON logs. Grafana's apps and Alertmanager call it "level", and
      // HashiCorp's apps call it "@level". The quotes may be escaped, because a container runtime may wrap each line in
      // its own JSON.
      /\blevel(?:=|\\?"{1,2}: ?\\?)"{0,2}(?:trace|debug|info|warn|error)/i,
      // Fragments of log lines that lack the log level.
      /\b(?:memberlist|serf): [A-Za-z]| msg="/,
    ],
  ],
  [
    'member_list',
    [
      // The member tables of serf, consul and nomad, even if exported from a spreadsheet.
      /[:\s]\d{1,5}["\s,;|]{1,80}(?:alive|leaving|left|failed)\b/,
      // Matches a member list in JSON, from serf, Consul's API or dskit's memberlist status page.
      /"(?:members|ProtocolCur|SortedMembers)":/,
      // Matches dskit's memberlist status page, either as HTML or as text copied from a browser.
      /(?:^|>)[^<>]{0,40}\bmemberlist:? (?:status|cluster members)\b/i,
    ],
  ],
];

/** These failures do not name a specific defect. They only say that no packet was found in the text. */
const VAGUE: ReadonlySet<CaptureReason> = new Set(['no_hex', 'hex_unknown', 'hex_length', 'base64', 'not_utf8']);

/**
 * Improves the error for a text file that contains no packets. `sample` is the start of the file. If it is an app's log
 * or member list, the returned failure says so.
 *
 * If `failure` names a specific defect, the file may be a damaged hex dump with a few log lines around it. In that
 * case, the function replaces `failure` only if most lines are app output.
 */
export function explainAppOutput(failure: CaptureFailure, sample: Uint8Array): CaptureFailure {
  // The patterns match only ASCII. With its NUL bytes removed, ASCII text is the same in every encoding, even if the
  // sample ends in the middle of a character.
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
