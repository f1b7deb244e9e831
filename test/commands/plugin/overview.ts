/** A gateway's overview with only the fields that the plugin reads or validates. */
import type { Overview } from '../../../src/report/admin/overview/model.ts';

const ANSWER = { head: '', text: '', short: '' };

/** `local` are the rings on the gateway's node, and `reported` those in the leader's report. */
export function overviewOf(local: readonly string[], reported: readonly string[] = []): Overview {
  const rings = local.map((id) => ({
    id,
    verdict: ANSWER,
    knocks: ANSWER,
    ladder: { advice: ANSWER, rungs: [] },
    fences: [`${id}/member-0`],
    living: { total: 1 },
    members: { rows: [] },
    outsiders: { rows: [] },
    problems: [],
    notes: [],
  }));
  const cluster = { rings: { total: reported.length, rows: reported.map((id) => ({ id })) } };
  return { verdict: ANSWER, rings, gateway: { cluster } } as unknown as Overview;
}
