/** `ringfence status` at a gateway that is off or has retired. It has no rings, so no flag selects anything. */

import { paragraph } from '../../../base/terminal/layout.ts';
import { toned } from '../../../base/terminal/text.ts';
import type { Overview } from '../../../report/admin/overview/model.ts';
import { gatewayProblems } from '../client/findings.ts';
import { printReport } from './findings.ts';
import { printJson } from './json.ts';

/** `response` is the admin API's response that `--json` prints. */
export function printOff(response: object, overview: Overview, { json }: { readonly json?: boolean }): void {
  const { verdict, gateway } = overview;
  const problems = gatewayProblems(gateway, undefined).map((text) =>
    paragraph('', [toned('bad', 'PROBLEM'), `: ${text}`], 2),
  );
  if (json === true) printJson(response, { fences: [], verdict }, overview, {});
  else printReport(verdict, [problems]);
}
