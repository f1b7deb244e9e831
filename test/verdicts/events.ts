/** What each event does to a ring. The fenced ring and its twin get the same event. */

import { setTimeout as sleep } from 'node:timers/promises';
import { GOSSIP_PORTS, type Oddity } from './apps.ts';
import { UNFENCED } from './deployments.ts';
import type { Case, EventKind } from './draw.ts';
import { firewallTable } from './firewall.ts';
import { addNat, NAT_ADDRESS } from './nat.ts';
import { RING_SIZE, type Ring } from './ring.ts';

/** An event happens to the last member, or to a new one. If it has one peer, that is the first member. */
const [PEER, TARGET, NEWCOMER] = [1, RING_SIZE, RING_SIZE + 1];

/** As with minReadySeconds. A dskit member that is stopped right after it has started cannot announce its leave. */
const READY_AFTER_MS = 5_000;

const REFUSED: Readonly<Record<string, Oddity>> = {
  'same-id': { idOf: `member-${TARGET}` },
  datacenter: { datacenter: 'dc2' },
  key: { hasKey: true },
};

/** How a starved fence is stopped. A throttled one runs for a tenth of each second, as under a low CPU limit. */
const STARVATIONS = {
  'frozen-15s': { times: 1, stoppedMs: 15_000 },
  'frozen-70s': { times: 1, stoppedMs: 70_000 },
  throttled: { times: 100, stoppedMs: 900 },
};
const RUNNING_MS = 100;

export const RUN_EVENT: Readonly<Record<EventKind, (ring: Ring, words: readonly string[]) => Promise<void>>> = {
  async network(ring, words) {
    const [, , direction, whom] = words;
    const target = ring.member(TARGET).host;
    const others = whom === 'one-peer' ? [ring.member(PEER)] : ring.members().filter(({ host }) => host !== target);
    const peers = others.map(({ host }) => host);
    const port = GOSSIP_PORTS[ring.case.app];
    const addresses = peers.map(({ ipv4 }) => ipv4);
    if (direction !== 'out') target.exec('nft', [firewallTable(words, addresses, port)]);
    if (direction !== 'in') for (const peer of peers) peer.exec('nft', [firewallTable(words, [target.ipv4], port)]);
  },

  /** A new member advertises an address that another host may forward to it. */
  async nat(ring, words) {
    const host = ring.addHost(NEWCOMER);
    const peers = ring.members().map((member) => member.host);
    addNat(ring.lab, host, peers, GOSSIP_PORTS[ring.case.app], words);
    await ring.deployment.fence(host);
    await ring.start(NEWCOMER, ring.members(), { advertises: NAT_ADDRESS });
  },

  /** The gossip of a new member is delivered, but the apps refuse it. */
  async refusal(ring, [why = '']) {
    await ring.deployment.fence(ring.addHost(NEWCOMER));
    await ring.start(NEWCOMER, ring.members(), REFUSED[why]);
  },

  async setting(ring, [mistake, when]) {
    if (when === 'running') await ring.deployment.fence(ring.member(TARGET).host, mistake);
    else await addMember(ring, NEWCOMER, mistake);
  },

  /** A member that is on the allowlist starts without a fence. */
  async 'no-fence'(ring) {
    await ring.deployment.list(ring.addHost(NEWCOMER));
    await ring.start(NEWCOMER, [ring.member(PEER)]);
  },

  async 'lose-source'(ring, [action = '', then]) {
    ring.deployment.loseSource(action);
    if (then === 'scale-up') await addMember(ring, NEWCOMER);
  },

  /** Replaces each member with one at a new address. */
  async rollout(ring) {
    for (let number = 1; number <= RING_SIZE; number++) {
      await addMember(ring, RING_SIZE + number);
      if (!(await ring.converges())) return;
      await sleep(READY_AFTER_MS);
      await ring.remove(number);
    }
  },

  'scale-down': (ring) => ring.remove(TARGET),

  /** One slow moment: the app is frozen. */
  async pause(ring, [duration = '']) {
    const { pid } = ring.member(TARGET).app.process;
    process.kill(pid, 'SIGSTOP');
    await sleep(Number.parseInt(duration, 10) * 1_000);
    process.kill(pid, 'SIGCONT');
  },

  /** The fence of one member, or the gateway, gets too little CPU time. */
  async starve(ring, [how]) {
    const fence = ring.deployment.reporters().at(-1)?.process;
    if (fence === undefined) return;
    const { times, stoppedMs } = STARVATIONS[how as keyof typeof STARVATIONS];
    for (let i = 0; i < times; i++) {
      if (times === 1) ring.frozen.add(fence);
      process.kill(fence.pid, 'SIGSTOP');
      await sleep(stoppedMs);
      process.kill(fence.pid, 'SIGCONT');
      ring.frozen.delete(fence);
      await sleep(RUNNING_MS);
    }
  },

  /** A pod that is listed and fenced never opens its gossip port. */
  'idle-pod': (ring) => ring.deployment.fence(ring.addHost(NEWCOMER)),

  /** A member that is not on the allowlist keeps trying to join. It would merge with the twin, so the twin gets none. */
  async foreign(ring) {
    if (ring.deployment === UNFENCED) return;
    await ring.launch(ring.lab.addHost('foreign', { ipv4: '10.77.0.200' }), ring.members());
  },
};

async function addMember(ring: Ring, number: number, mistake?: string): Promise<void> {
  await ring.deployment.fence(ring.addHost(number), mistake);
  await ring.start(number);
}

/** The members whose fences cause the fault. They must report it even if their own apps notice nothing. */
export function involvedIn({ event, words }: Case): string[] {
  if (event === 'no-fence') return [`member-${PEER}`];
  return event === 'setting' ? [`member-${words.includes('new') ? NEWCOMER : TARGET}`] : [];
}
