/** What the tests ask of dskit's KV clients (dskit/main.go). */
import type { Test } from 'tap';
import type { Host, Lab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { buildKv } from './build.ts';
import { endpointOf, type Family } from './members.ts';
import { eventually, GOSSIP_PORT, type Peer, startPeer } from './peers.ts';

export const RING_KEY = 'collectors/ring';

/** Ids of the instances in the ring descriptor under `key`. */
export const instances = async (peer: Peer, key = RING_KEY) => {
  const { ok, error, instances: ids } = await peer.command(`get ${key}`);
  if (!ok) throw new Error(`${peer.name}: ${error}`);
  return ids as readonly string[];
};

/** Writes on one and waits until the other reads it. */
export async function shares(t: Test, from: Peer, to: Peer, id: string, key = RING_KEY, count = 1): Promise<void> {
  const { ok, error } = await from.command(`cas ${key} ${id} ${count === 1 ? '' : count}`);
  t.ok(ok, `${from.name} writes ${id} ${error}`);
  const last = count === 1 ? id : `${id}-${count - 1}`;
  const reads = async () =>
    (await instances(to, key)).includes(last) ? undefined : `sees ${await instances(to, key)}`;
  await t.resolves(eventually(`${to.name} reads ${id}`, PATIENCE_MS, reads), `${to.name} reads ${last}`);
}

export function startKv(
  lab: Lab,
  host: Host,
  how: {
    readonly family: Family;
    readonly label: string;
    readonly skipCheck: boolean;
    readonly hasNoPushPull?: boolean | undefined;
  },
): Promise<Peer> {
  const args = ['-bind', host[how.family], '-port', String(GOSSIP_PORT), '-cluster-label', how.label];
  if (how.skipCheck) args.push('-cluster-label-verification-disabled');
  if (how.hasNoPushPull) args.push('-push-pull', '0');
  return buildKv().then((program) => startPeer(lab, host, program, args, endpointOf(host, how.family)));
}
