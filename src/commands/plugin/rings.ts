/** Reads the installation's rings from a gateway's overview. */

import { EXIT } from '../../base/process/exit.ts';
import type { Overview } from '../../report/admin/overview/model.ts';
import { clusterRows } from '../cli/client/cluster.ts';
import { pluginError } from './messages.ts';

/** The rings on the gateway's node, and those on other nodes that the leader has reported. */
export function ringNames(overview: Overview): readonly string[] {
  return [...new Set([...overview.rings, ...clusterRows(overview)].map(({ id }) => id))].sort();
}

/**
 * If the installation has exactly one ring, returns it as the default for a command without `--ring`. Other nodes may
 * have rings that this gateway lacks, so this relies on the leader's cluster-wide report.
 */
export function onlyRing(overview: Overview): string | undefined {
  const names = ringNames(overview);
  return names.length === 1 && overview.gateway?.cluster?.rings.total === 1 ? names[0] : undefined;
}

/** Throws a CliError unless the installation has exactly one ring. */
export function requireOnlyRing(overview: Overview): string {
  const ring = onlyRing(overview);
  if (ring !== undefined) return ring;
  throw pluginError(`choose a ring with --ring. Known rings: ${ringNames(overview).join(', ') || 'none'}`, EXIT.usage);
}
