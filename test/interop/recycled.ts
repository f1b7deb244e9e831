/**
 * The incident that fences are for: a member of ours dies, its address goes to a member of another ring, and ours, who remember it, still dial it.
 * Our side is fenced, the other is not. Or the address goes to a new member of our own, which DNS does not list yet.
 */
import { loadavg } from 'node:os';
import type { Test } from 'tap';
import type { Stage } from '../../src/core/policy/stage.ts';
import { PRESENCE_VALID_MS } from '../../src/proxy/pending-frames.ts';
import { startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { rejections } from '../lab/rejections.ts';
import { freeze } from '../netns/hold-kit.ts';
import { instances, RING_KEY, startKv } from './kv-peers.ts';
import { type Family, startMember } from './members.ts';
import { eventually, GOSSIP_PORT, type Peer } from './peers.ts';

const NAME = 'ring.ours.svc.cluster.local';
/** For what takes seconds: joining, and burying a dead member. */
const PATIENCE_MS = 180_000;
/** memberlist's GossipToTheDeadTime in a LAN. */
const GOSSIP_TO_THE_DEAD_MS = 30_000;

/** How the other ring speaks: without a label, verifying that there is none or not; with its own label, taking frames without one or not. */
const OTHERS = { plain: [], open: ['', 'skip'], skip: ['theirs', 'skip'], strict: ['theirs'] } as const;
export type Other = keyof typeof OTHERS;
export const OTHER_RINGS = Object.keys(OTHERS) as readonly Other[];

export interface Cell {
  readonly stage: Exclude<Stage, 'observe'>;
  /** `own`: the address goes to a new member of ours. */
  readonly other: Other | 'own';
  /** dskit's transport, as of Tempo, Loki and Mimir, or memberlist's own, as of Serf and Consul. */
  readonly transport: 'dskit' | 'native';
  readonly family?: Family;
  /** Whether a2's fence is frozen while a3 joins, so that it never sees a3 in gossip. Only for dskit. */
  readonly missesJoin?: boolean;
  /** Whether a2's fence is frozen while the address changes hands, so that the kernel fallback forwards a2's gossip. */
  readonly isStalled?: boolean;
}

/** A fenced ring of a1, a2 and a3, admitted by DNS. */
export interface Ours {
  readonly lab: Lab;
  readonly fences: readonly Fence[];
  readonly peers: readonly Peer[];
  /** Puts DNS's answer at these hosts. */
  list(hosts: readonly Host[]): void;
  /** Starts a member that joins `seeds`. */
  start(host: Host, other: Other, seeds: readonly Peer[]): Promise<Peer>;
  fence(host: Host): Promise<Fence>;
}

interface OursOptions extends Pick<Cell, 'transport' | 'family' | 'missesJoin'> {
  readonly stage: Stage;
  readonly whenDown?: 'closed';
}

export async function startOurs(
  t: Test,
  name: string,
  { stage, transport, family = 'ipv4', whenDown, missesJoin = false }: OursOptions,
): Promise<Ours> {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const dns = await startDns(lab);
  t.teardown(() => dns.close());
  const list = (hosts: readonly Host[]) =>
    dns.set(
      NAME,
      hosts.map((host) => host[family]),
    );
  const fence = (host: Host) => {
    dns.use(host);
    const transparent = { port: GOSSIP_PORT, whenDown };
    const ring = { name: 'ring', cluster: 'ours', stage, transparent, app: { transport } };
    const admin = { address: family === 'ipv4' ? '0.0.0.0:9746' : '[::]:9746' };
    return host.fence({ admin, fences: [{ ...ring, admit: { dns: [`${NAME}.`] } }] });
  };
  const start = async (host: Host, other: Other, seeds: readonly Peer[]) => {
    const [label = '', check] = OTHERS[other] as readonly string[];
    const how = { family, label, skipCheck: check !== undefined };
    const peer = await (transport === 'dskit'
      ? startKv(lab, host, { ...how, hasNoPushPull: missesJoin })
      : startMember(lab, host, { version: 'v0.6.0', fast: true, ...how }));
    for (const seed of seeds) {
      const { ok, error } = await peer.command(`join ${seed.endpoint}`);
      if (ok) continue;
      if (!/i\/o timeout/.test(`${error}`)) throw new Error(`${peer.name} cannot join ${seed.endpoint}: ${error}`);
      // dskit waits two seconds for the answer, which a busy machine may miss. The member must get in all the same, without a second join.
      t.comment(`NOTE: the join of ${peer.name} was answered too late, at a load of ${loadavg()[0]}`);
      await holdEach([peer, seed]);
    }
    if (transport === 'dskit') await peer.command(`cas ${RING_KEY} ${peer.name}`);
    return peer;
  };
  const hosts = ['a1', 'a2', 'a3'].map((each) => lab.addHost(each));
  list(hosts);
  const fences = await Promise.all(hosts.map(fence));
  const peers: Peer[] = [];
  const [, second, third] = hosts as [Host, Host, Host];
  for (const host of hosts.slice(0, 2)) peers.push(await start(host, 'plain', peers.slice(0, 1)));
  const thaw = missesJoin ? await freeze(t, fences[1] as Fence, second) : undefined;
  peers.push(await start(third, 'plain', peers.slice(0, 1)));
  await Promise.all(peers.map((peer) => peer.waitForMembers(['a1', 'a2', 'a3'], PATIENCE_MS)));
  await thaw?.();
  return { lab, fences, peers, list, start, fence };
}

/** Plays it in a lab called `name`, and asserts how it must end. */
export async function recycle(t: Test, name: string, cell: Cell): Promise<void> {
  const { other } = cell;
  const { lab, fences, peers, list, start, fence } = await startOurs(t, name, cell);
  const [first, second, dies] = peers as [Peer, Peer, Peer];
  const kept = [first, second];
  const address = { ipv4: dies.host.ipv4, ipv6: dies.host.ipv6 };
  await dies.host.remove();
  list(kept.map(({ host }) => host));
  const thaw = cell.isStalled ? await freeze(t, fences[1] as Fence, second.host) : undefined;
  await forget(kept);
  if (other === 'own') {
    const anew = lab.addHost('a4', address);
    await fence(anew);
    const ring = [...kept, await start(anew, 'plain', [first])];
    await t.resolves(holdEach(ring), 'a new member of ours is in the ring, though DNS does not list it');
    return;
  }
  const theirs = [await start(lab.addHost('b1'), other, [])];
  theirs.push(await start(lab.addHost('b2', address), other, theirs));
  if (thaw !== undefined) {
    // A new broadcast names a2, and goes to every member that a2 has not declared dead.
    await second.command('announce');
    await thaw();
  }
  // Without push/pulls, only a new broadcast can reach the other ring.
  if (cell.missesJoin) await second.command(`cas ${RING_KEY} a2-again`);
  const met = await outsiders(t, cell, kept, theirs);
  t.strictSame(met, [], 'no member and no instance of one ring comes to the other');
  for (const each of fences.slice(0, 2)) t.comment(`${name}: ${JSON.stringify(await rejections(each))}`);
  // Show whether the kernel fallback was in use.
  for (const each of fences)
    for (const line of each.lines()) if (line.includes('fence_was_away')) t.comment(`${name}: ${line}`);
}

/** Lets nothing of `protocol` leave for `address`, until the table of that name is deleted. */
const cut = (protocol: 'udp' | 'tcp', address: string) =>
  `table ip no-${protocol} { chain out { type filter hook output priority 0; ip daddr ${address} meta l4proto ${protocol} drop; }; }`;

/**
 * Plays it in a lab called `name`, at `observe`, where the fences let the rings merge. They must say at once who came, with whose ring, and what to do.
 * That takes a first table that is the other ring's alone: so ours reach the old address only when its new owner has its ring, and send no news there in packets.
 * The fence must also read that table. By default the kernel passes it unread after a stall of half a second, as on a busy machine, so these fences are closed while they are away.
 */
export async function showMerge(t: Test, name: string): Promise<void> {
  const { lab, fences, peers, list, start } = await startOurs(t, name, {
    stage: 'observe',
    transport: 'native',
    whenDown: 'closed',
  });
  const [first, second, dies] = peers as [Peer, Peer, Peer];
  const kept = [first, second];
  const theirs = [await start(lab.addHost('b1'), 'plain', [])];
  const { ipv4, ipv6 } = dies.host;
  for (const { host } of kept) host.exec('nft', [`${cut('udp', ipv4)}; ${cut('tcp', ipv4)}`]);
  await dies.host.remove();
  list(kept.map(({ host }) => host));
  const tenant = await start(lab.addHost('b2', { ipv4, ipv6 }), 'plain', theirs);
  await holdEach(kept);
  await forget(kept);
  for (const { host } of kept) host.exec('nft', ['delete table ip no-tcp']);
  // As Serf does for a day, to find a lost member again.
  const { ok, error } = await first.command(`join ${tenant.endpoint}`);
  t.ok(ok, `a member of ours dials the old address ${error}`);
  const said = eventually('a fence tells of the merge', PATIENCE_MS, async () => {
    const lines = fences.slice(0, 2).flatMap((fence) => fence.lines());
    const wanted = [
      new RegExp(`b1 at .*; it was introduced by ${tenant.endpoint}, whose member list`),
      /To separate the rings/,
    ];
    if (wanted.every((text) => lines.some((line) => text.test(line)))) return undefined;
    // The summaries of frames repeat every ten seconds, and would hide what the fences have concluded.
    return lines.filter((line) => !line.includes('"wouldRejectAt"')).join('\n');
  });
  await t.resolves(said, 'who came, with whose ring, and what to do');
}

/**
 * What left for the dead one while its last answer still counted waits in the kernel for whoever answers ARP next. Between pods, which have routes,
 * it is dropped.
 */
async function forget(ring: readonly Peer[]): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, 2 * PRESENCE_VALID_MS));
  for (const { host } of ring)
    for (const family of ['-4', '-6']) host.exec('ip', [family, 'neigh', 'flush', 'nud', 'all']);
}

/** Waits until each of `ring` sees at least all of them. */
export async function holdEach(ring: readonly Peer[]): Promise<void> {
  const names = ring.map(({ name }) => name);
  await Promise.all(
    ring.map((peer) =>
      eventually(`${peer.name} sees ${names}`, PATIENCE_MS, async () => {
        const seen = await peer.members();
        return names.every((name) => seen.includes(name)) ? undefined : `it sees ${seen}`;
      }),
    ),
  );
}

/** Who came to a ring that is not theirs, until ours have buried the one that died, and for as long after it as they still send it gossip. */
async function outsiders(
  t: Test,
  { transport }: Cell,
  ours: readonly Peer[],
  theirs: readonly Peer[],
): Promise<string[]> {
  const met = new Set<string>();
  let buriedMs: number | undefined;
  const over = eventually('a3 is buried by a1 and a2', PATIENCE_MS, async () => {
    const seen = new Map<Peer, readonly string[]>();
    for (const peer of [...ours, ...theirs]) {
      const ids = transport === 'dskit' ? await instances(peer) : [];
      seen.set(peer, await peer.members());
      for (const name of [...ids, ...(seen.get(peer) ?? [])])
        if (name[0] !== peer.name[0]) met.add(`${peer.name} has ${name}`);
    }
    if (met.size > 0) return undefined;
    if (buriedMs === undefined && ours.every((peer) => !seen.get(peer)?.includes('a3'))) buriedMs = Date.now();
    return buriedMs !== undefined && Date.now() - buriedMs > GOSSIP_TO_THE_DEAD_MS ? undefined : 'not yet';
  });
  await t.resolves(over, 'our members bury the one that died');
  return [...met];
}
