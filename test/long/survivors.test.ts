/**
 * Real dskit members that are running, but list each other as suspect or dead. They neither push/pull nor repeat their
 * join, so only their fences can repair that.
 */
import { createHash } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { encodeMessage } from '../../src/core/protocol/messages.ts';
import { BOUND_MS, HEALTHY, headline, stand } from '../interop/health-kit.ts';
import { startKv } from '../interop/kv-peers.ts';
import { eventually, GOSSIP_PORT } from '../interop/peers.ts';
import { startGateway } from '../lab/gateway.ts';
import type { Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);
t.jobs = 2;

const WHOLE = 'pod-0,pod-1,pod-2,pod-3';
/** memberlist keeps gossiping to a dead member for this long, which could heal the ring without the fences. */
const GOSSIP_TO_DEAD_MS = 30_000;

async function ringOfFour(t: Test, name: string) {
  const { lab, dist, hosts } = stand(t, name, 4);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce' });
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'red', isReady: true })));
  for (const host of hosts) await gateway.process().waitFor(RegExp(`guards default/${host.name},`));
  const how = { family: 'ipv4', label: '', skipCheck: false, hasNoPushPull: true } as const;
  const apps = await Promise.all(hosts.map((host) => startKv(lab, host, how)));
  for (const app of apps.slice(1)) for (const host of hosts) await app.command(`join ${host.ipv4}:${GOSSIP_PORT}`);
  await headline(t, gateway, HEALTHY);
  const views = () => Promise.all(apps.map(async (app) => (await app.members()).toSorted().join()));
  const waitForViews = (wanted: readonly string[]) =>
    eventually('the member lists', BOUND_MS, async () => {
      const found = (await views()).join(' ');
      return found === wanted.join(' ') ? undefined : found;
    });
  return { gateway, hosts, views, waitForViews };
}

/** Applies `verdict` to the gossip that leaves `host` for one of `peers`. Returns a function that removes the rule. */
function blockGossip(host: Host, peers: readonly Host[], verdict: string): () => void {
  const match = `oifname != lo ip daddr { ${peers.map(({ ipv4 }) => ipv4).join(', ')} } tcp dport ${GOSSIP_PORT}`;
  host.exec('nft', [`table ip firewall { chain out { type filter hook output priority 400; ${match} ${verdict}; }; }`]);
  return () => void host.exec('nft', ['delete table ip firewall']);
}

/** Sends a suspect message as the app on `from` would, in the frame of dskit's TCP transport. */
async function accuse(from: Host, to: Host, accused: Host): Promise<void> {
  const message = encodeMessage({ type: 'suspect', Incarnation: 100, Node: accused.name, From: from.name });
  const sender = Buffer.from(`${from.ipv4}:${GOSSIP_PORT}`);
  const frame = Buffer.concat([
    Buffer.of(1, sender.length),
    sender,
    message,
    createHash('md5').update(message).digest(),
  ]);
  const send = `net.connect(${GOSSIP_PORT}, '${to.ipv4}').end(Buffer.from('${frame.toString('hex')}', 'hex'))`;
  await from.run('node', ['-e', send]);
}

t.test('a member whose refutation was lost is not declared dead', { skip }, async (t) => {
  const { gateway, hosts, views } = await ringOfFour(t, 'refute');
  const [accused, ...others] = hosts;
  const unblock = blockGossip(accused, others, 'reject with tcp reset');
  await accuse(hosts[1], accused, accused);
  await accuse(hosts[1], hosts[2], accused);
  await sleep(2_000);
  unblock();
  const seen = new Set<string>();
  await eventually("the accused member's fence delivers the refutation", BOUND_MS, async () => {
    for (const view of await views()) seen.add(view);
    const log = gateway.process().lines().join('\n');
    return /"fence":"default\/pod-0".*reconnected the app with pod-[1-3] /.test(log) ? undefined : 'not logged';
  });
  t.strictSame([...seen], [WHOLE], 'no member list has lacked a member');
});

t.test('the halves of a partitioned ring are reconnected', { skip }, async (t) => {
  const { gateway, hosts, waitForViews } = await ringOfFour(t, 'partition');
  const [left, right] = [hosts.slice(0, 2), hosts.slice(2)];
  const unblocks = hosts.map((host) => blockGossip(host, left.includes(host) ? right : left, 'drop'));
  await waitForViews(['pod-0,pod-1', 'pod-0,pod-1', 'pod-2,pod-3', 'pod-2,pod-3']);
  await sleep(GOSSIP_TO_DEAD_MS);
  for (const unblock of unblocks) unblock();
  await t.resolves(waitForViews([WHOLE, WHOLE, WHOLE, WHOLE]));
  await headline(t, gateway, HEALTHY);
});
