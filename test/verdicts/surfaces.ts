/** Asks a fence or a gateway about its ring's health, in the ways that a user would. */
import type { Overview } from '../../src/report/admin/overview/model.ts';
import type { Dist } from '../lab/dist.ts';
import { ADMIN_PORT } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { parseMetrics } from '../lab/metrics.ts';
import type { Reporter } from './deployments.ts';
import { type Reading, readExitCode, readMetrics, readOverview } from './readings.ts';

const ADMIN_URL = `http://127.0.0.1:${ADMIN_PORT}`;

/** Reads the overview and the metrics. `elapsed` returns the time since the event began. */
export async function askAdminApi({ name, host }: Reporter, elapsed: () => number): Promise<Reading[]> {
  const when = { at: name, atMs: elapsed() };
  const overview = JSON.parse(await fetchIn(host, `${ADMIN_URL}/api/v1/overview`)) as Overview;
  const readings: Reading[] = [{ surface: 'overview', ...when, ...readOverview(overview) }];
  const metric = readMetrics(parseMetrics(await fetchIn(host, `${ADMIN_URL}/metrics`)));
  if (metric !== undefined) readings.push({ surface: 'metric', ...when, ...metric });
  return readings;
}

/** Runs `ringfence status --exit-code`, with and without `--fleet`. Also returns what the commands printed. */
export async function askStatus({ name, host }: Reporter, dist: Dist, elapsed: () => number) {
  const readings: Reading[] = [];
  const output: string[] = [];
  for (const surface of ['status', 'status --fleet'] as const) {
    const atMs = elapsed();
    const command = host.spawn(dist.node, [dist.entry, ...surface.split(' '), '--exit-code']);
    const code = await command.exited();
    if (![0, 2, 4].includes(Number(code)))
      throw new Error(`${surface} failed at ${name}: ${command.lines().join('\n')}`);
    readings.push({ surface, at: name, atMs, ...readExitCode(code) });
    output.push(`$ ${surface} at ${name}, after ${Math.round(atMs / 1_000)} s`, ...command.lines());
  }
  return { readings, output };
}
