/** `ringfence status` at a gateway that is off or has retired. It has no rings, so no flag selects anything. */

import type { Overview } from '../../../report/admin/overview/model.ts';
import { gatewayProblemLines, printReport } from './findings.ts';
import { printJson } from './json.ts';

/** `response` is the admin API's response that `--json` prints. */
export function printOff(response: object, overview: Overview, { json }: { readonly json?: boolean }): void {
  const { verdict } = overview;
  if (json === true) printJson(response, { fences: [], verdict }, overview, {});
  else printReport(verdict, [gatewayProblemLines(overview)]);
}
