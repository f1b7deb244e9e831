/** A real Prometheus that scrapes the gateways and evaluates the short set of alerts. It runs in the cluster's network namespace. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { Test } from 'tap';
import { waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { listPods } from './api.ts';
import type { World } from './world.ts';

const ADDRESS = '127.0.0.1:9090';
const DISCOVERY_MS = 5_000;

export interface ActiveAlert {
  readonly alertname: string;
  readonly alertstate: 'pending' | 'firing';
  readonly ring?: string;
}

/** Returns the alerts that have been pending or firing at any time since `sinceMs`. */
export type AlertsSince = (sinceMs: number) => Promise<readonly ActiveAlert[]>;

export async function startPrometheus(t: Test, { cluster, api }: World): Promise<AlertsSince> {
  const directory = mkdtempSync(join(tmpdir(), 'ringfence-prometheus-'));
  const targetsFile = join(directory, 'targets.json');
  const config = {
    global: { scrape_interval: '15s', evaluation_interval: '15s' },
    rule_files: [resolve('deploy/alerts-short.yaml')],
    scrape_configs: [{ job_name: 'ringfence', file_sd_configs: [{ files: [targetsFile] }] }],
  };
  writeFileSync(join(directory, 'config.json'), JSON.stringify(config));
  // Like a PodMonitor, this lists every gateway that has an address, even if it is not ready.
  const discover = async () => {
    const pods = (await listPods(api, 'ringfence')).filter(({ status }) => status.podIP !== undefined);
    const groups = pods.map(({ metadata, status }) => ({
      targets: [`${status.podIP}:9746`],
      labels: { pod: metadata.name },
    }));
    writeFileSync(`${targetsFile}.new`, JSON.stringify(groups));
    renameSync(`${targetsFile}.new`, targetsFile);
  };
  await discover();
  const discovery = setInterval(() => discover().catch(() => {}), DISCOVERY_MS);
  const command = `cd "$0"; prometheus --config.file=config.json --storage.tsdb.path=data --web.listen-address=${ADDRESS} >log 2>&1 & read _; kill $!`;
  const prometheus = cluster.start('sh', '-c', command, directory);
  t.teardown(() => {
    clearInterval(discovery);
    prometheus.stdin.end();
    rmSync(directory, { recursive: true, force: true });
  });

  const query = async <Labels>(expr: string) => {
    const response = await cluster.getJson(`http://${ADDRESS}/api/v1/query?query=${encodeURIComponent(expr)}`);
    return (response as { data: { result: { metric: Labels }[] } }).data.result.map(({ metric }) => metric);
  };
  await waitUntil('Prometheus scrapes both gateways', async () =>
    (await query('ringfence_build_info')).length >= 2 ? [] : ['it has not yet'],
  );
  return (sinceMs) => {
    const seconds = Math.ceil((Date.now() - sinceMs) / 1_000);
    return query<ActiveAlert>(`group by (alertname, alertstate, ring) (last_over_time(ALERTS[${seconds}s]))`);
  };
}
