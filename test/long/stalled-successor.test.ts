/**
 * During a rolling update, two gateways share each pod's ports, and the kernel divides the gossip between them. One of
 * them stalls, as it does on a node that is short of CPU, while the other stays healthy.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { type Agent, assertRing, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);
const SIZE = 4;
/** The kernel fallback must have learned the members, and seen their DSCP marks. */
const WARM_UP_MS = 20_000;
/** Several times as long as the members need to declare one of them dead. */
const STALL_MS = 25_000;
const RECOVERY_MS = 6_000;

const countOf = (agents: readonly Agent[], pattern: RegExp) =>
  agents.flatMap((agent) => agent.alarms()).filter((line) => pattern.test(line)).length;

async function freeze(pid: number, ms: number): Promise<void> {
  process.kill(pid, 'SIGSTOP');
  await sleep(ms);
  process.kill(pid, 'SIGCONT');
}

async function starve(pid: number): Promise<void> {
  for (let passedMs = 0; passedMs < STALL_MS; passedMs += 2_000) {
    await freeze(pid, 1_900);
    await sleep(100);
  }
}

t.test('one of two gateways stalls', { skip }, async (t) => {
  const [lab, dist] = [createLab({ name: 'gw-successor' }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const hostsOf = (name: string) => Array.from({ length: SIZE }, (_, i) => lab.addHost(`${name}-${i}`));
  const hosts = hostsOf('red');
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce' });
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'red' })));
  const hasAllFences = async () => {
    const status = (await gateway.get('/api/v1/status').catch(() => undefined)) as Status | undefined;
    return status?.fences.length === SIZE;
  };
  await until('all fences', hasAllFences);
  const [fenced, control] = await Promise.all([
    startRing(lab, hosts, 'ipv4'),
    startRing(lab, hostsOf('control'), 'ipv4'),
  ]);
  await sleep(WARM_UP_MS);
  gateway.start();
  await until('all fences of the new gateway', hasAllFences);
  await sleep(RECOVERY_MS);
  const [old, next] = gateway.pids() as [number, number];

  for (const [name, stall] of [
    ['the new one is frozen', () => freeze(next, STALL_MS)],
    ['the new one is starved', () => starve(next)],
    ['the old one is frozen', () => freeze(old, STALL_MS)],
  ] as const) {
    const before = [countOf(fenced, /EventMemberFailed/), countOf(fenced, /Suspect \S+ has failed/)] as const;
    await stall();
    await sleep(RECOVERY_MS);
    t.comment(`NOTE: ${name}: ${countOf(fenced, /Suspect \S+ has failed/) - before[1]} suspicions`);
    t.equal(countOf(fenced, /EventMemberFailed/), before[0], `${name}: no member is declared dead`);
  }
  t.equal(countOf(control, /EventMemberFailed/), 0, 'nor in the control ring');
  for (const ring of [fenced, control]) await assertRing(t, ring, 'the ring is whole');
});
