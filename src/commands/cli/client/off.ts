/** Recognises a gateway that fences no pods, because Ringfence is off or the gateway has retired. */

import { commandError } from '../../../base/process/exit.ts';
import type { Overview } from '../../../report/admin/overview/model.ts';
import { type AdminCall, NoFenceError } from './admin.ts';
import { askOverview } from './overview.ts';

export function isOffOrRetired({ verdict }: Overview): boolean {
  return verdict.code === 'turned_off' || verdict.code === 'gateway_retired';
}

/** If a command has found no fence because the gateway is off or retired, returns an error that says so. */
export async function explainMissingFence(error: unknown, { admin, token }: Omit<AdminCall, 'path'>): Promise<unknown> {
  const overview =
    error instanceof NoFenceError ? await askOverview({ admin, token }).catch(() => undefined) : undefined;
  if (overview === undefined || !isOffOrRetired(overview)) return error;
  const { head, text } = overview.verdict;
  return commandError(`${head}. ${text}`, { cause: error });
}
