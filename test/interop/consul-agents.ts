/** What the tests of real Consul share: an agent's settings, and what it says of its two pools. */
import { spawnSync } from 'node:child_process';
import { FENCE_UID } from '../lab/dist.ts';
import { fetchIn } from '../lab/http.ts';
import type { Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { eventually } from './peers.ts';

export const KEY = Buffer.alloc(32, 7).toString('base64');
export const CONSUL_UID = FENCE_UID + 1;
export const POOLS = { lan: 8301, wan: 8302 } as const;
export type Pool = keyof typeof POOLS;
/** Longer than Consul takes to declare a member of its LAN pool dead. */
export const AFTERMATH_MS = 12_000;
/** The shortest memory.window in which a fence always has a member table: the WAN pool exchanges one every 60 s. */
export const WINDOW = '65s';
const ALIVE = 1;

interface OnHost {
  readonly host: Host;
}

/** As `requireTools`, for a test of Consul. */
export function requireConsul(): string | false {
  const hasConsul = spawnSync('consul', ['version']).status === 0;
  return requireTools(LAB_TOOLS) || (!hasConsul && 'needs consul on the PATH; conda-forge has 1.7');
}

/** The configuration file of a server. With 0 `servers` it joins those that exist. */
export function consulSettings(host: Host, seed: Host, servers: number, data: string): string {
  return JSON.stringify({
    ...{ node_name: host.name, datacenter: 'dc1', bind_addr: host.ipv4, data_dir: data, encrypt: KEY },
    ...{ server: true, bootstrap_expect: servers, retry_join: [seed.ipv4], retry_interval: '1s' },
    ...{ disable_update_check: true, disable_host_node_id: true },
    // Consul keeps a failed client for three days. So it does a server here, which is in both pools.
    autopilot: { cleanup_dead_servers: false },
  });
}

/** The names of the members that the agent knows, without the datacenter. */
export async function membersOf({ host }: OnHost, pool: Pool, status?: number): Promise<string> {
  const url = `http://127.0.0.1:8500/v1/agent/members${pool === 'wan' ? '?wan=1' : ''}`;
  const members = JSON.parse(await fetchIn(host, url).catch(() => '[]')) as { Name: string; Status: number }[];
  const names = members.filter(({ Status }) => Status === (status ?? Status)).map(({ Name }) => Name.split('.')[0]);
  return names.sort().join(' ');
}

export async function untilAlive(
  agents: readonly OnHost[],
  wanted: string,
  pools: readonly Pool[] = ['lan', 'wan'],
  withinMs = PATIENCE_MS,
): Promise<void> {
  for (const agent of agents) {
    for (const pool of pools) {
      await eventually(`${pool} of ${agent.host.name}`, withinMs, async () => {
        const alive = await membersOf(agent, pool, ALIVE);
        return alive === wanted ? undefined : alive;
      });
    }
  }
}
