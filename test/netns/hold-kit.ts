/** What the tests of the hold share: stand-ins for members, and looks into the kernel's sets. */
import type { Test } from 'tap';
import { parseAddress } from '../../src/core/protocol/address.ts';
import { encodePushPull, NODE_STATE } from '../../src/core/protocol/messages.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { digest, FAMILIES, type Member, startMember, until } from './transparent-kit.ts';

export const BRIEFLY = { timeout: '500' };

export const startAnswering = (host: Host) => startMember(host, undefined, undefined, undefined, true);
export const setOf = (host: Host, name: string) =>
  host.exec('nft', ['list', 'set', 'inet', 'ringfence', `${name}_7946`]);
export const hasLease = (host: Host) => setOf(host, 'lease').includes('elements');
export const lists = (host: Host, set: string, address: string) =>
  setOf(host, `${set}${address.includes(':') ? 6 : 4}`).includes(`${address} `);

/** A push/pull, as hex, that names a living member at each address of `host`. */
export function tableOf(host: Host): string {
  const nodes = FAMILIES.map((family) => ({
    Name: `${host.name}-${family}`,
    Addr: (parseAddress(host[family]) as Uint8Array).subarray(family === 'ipv4' ? 12 : 0),
    ...{ Port: 7946, Meta: new Uint8Array(0), Incarnation: 1, State: NODE_STATE.alive },
    Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
  }));
  return Buffer.from(encodePushPull({ join: false, nodes, userState: new Uint8Array(0) })).toString('hex');
}

/** Gossip tells the fence of `member` about `other`, and the fence tells the kernel. */
export async function introduce(member: Member, other: Member, label = ''): Promise<void> {
  await other.tcp(member.host.ipv4, 0, { prefix: `${label}${tableOf(other.host)}` });
  await until('the kernel knows it', () => FAMILIES.every((one) => lists(member.host, 'members', other.host[one])));
}

let labs = 0;

export function openLab(t: Test): Lab {
  const lab = createLab({ name: `hold${++labs}` });
  t.teardown(() => lab.close());
  return lab;
}

/** Two members whose fences know each other, and an outsider. The peer's fence has `ofPeer`. */
export async function setUp(t: Test, settings: object, ofPeer = settings) {
  const lab = openLab(t);
  const started = await Promise.all(['ours', 'peer', 'outsider'].map((name) => startAnswering(lab.addHost(name))));
  const [ours, peer, outsider] = started as [Member, Member, Member];
  const fences = await Promise.all(
    [ours, peer].map(({ host }, i) => host.fence(i === 0 ? settings : ofPeer, { until: 'ready' })),
  );
  const [fence, peersFence] = fences as [Fence, Fence];
  await Promise.all([introduce(ours, peer), introduce(peer, ours)]);
  return { lab, ours, peer, outsider, fence, peersFence };
}

export async function freeze(t: Test, fence: Fence, host: Host): Promise<() => Promise<void>> {
  const { pid } = fence.process();
  process.kill(pid, 'SIGSTOP');
  await until('the lease lapses', () => !hasLease(host));
  t.teardown(() => void (fence.process().running() && process.kill(fence.process().pid, 'SIGCONT')));
  return async () => {
    process.kill(pid, 'SIGCONT');
    await until('the lease is taken again', () => hasLease(host));
  };
}

/** Datagrams and streams arrive both ways as the apps sent them. The first of each kind may be lost, as the kernels learn from it. */
export async function talks(
  t: Test,
  a: Member,
  b: Member,
  families: readonly ('ipv4' | 'ipv6')[] = FAMILIES,
): Promise<void> {
  for (const family of families) {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      const way = `${family} from ${from.host.name} to ${to.host.name}`;
      t.equal(await copiesOfDatagram(t, from, to, to.host[family]), 1, `a datagram, ${way}`);
      t.equal((await from.tcp(to.host[family], 20, { timeout: '5000' })).answer, digest('08', 20), `a stream, ${way}`);
    }
  }
}

/** Sends the first frames, and then a datagram that must arrive. Returns how often it did. */
async function copiesOfDatagram(t: Test, from: Member, to: Member, address: string, tries = 3): Promise<number> {
  const list = ['list', 'set', 'inet', 'ringfence', 'lease_7946'];
  const leases = () => [from, to].map(({ host }) => host.tryExec('nft', list).output.includes('elements')).join();
  const before = leases();
  await from.udp(address, 1);
  await from.tcp(address, 1, BRIEFLY);
  const mark = to.app.mark();
  const copies = () => to.app.lines(mark).filter((line) => line.includes(digest('08', 20))).length;
  await to.during(async () => {
    await from.udp(address, 20);
    await until(`a datagram from ${from.host.name} to ${address}`, () => copies() > 0 || leases() !== before);
  });
  if (copies() > 0 || tries === 1) return copies();
  // A busy machine has made a fence late. The kernels learn of that from a first datagram again.
  t.comment(`NOTE: a lease changed while ${from.host.name} sent to ${address}, so it sends again`);
  return copiesOfDatagram(t, from, to, address, tries - 1);
}

export async function isKeptApart(t: Test, ours: Member, other: Member): Promise<void> {
  for (const [from, to] of [
    [ours, other],
    [other, ours],
  ] as const) {
    const lines = await to.during(async () => {
      for (const family of FAMILIES) {
        await from.udp(to.host[family], 30);
        await from.tcp(to.host[family], 30, BRIEFLY);
      }
    });
    t.strictSame(
      lines.filter((line) => line.includes(digest('08', 30))),
      [],
      `nothing gets from ${from.host.name} to ${to.host.name}`,
    );
  }
}
