/** Gateways with stand-in members, for the tests of what happens while a gateway is down. */
import type { Test } from 'tap';
import { copyDist } from '../lab/dist.ts';
import { type Gateway, type LabPod, startGateway } from '../lab/gateway.ts';
import type { Host } from '../lab/lab.ts';
import { hasLease, lists, openLab, setOf, startAnswering } from './hold-kit.ts';
import { FAMILIES, type Member, until } from './transparent-kit.ts';

export const hasFact = (host: Host, fact: string) => setOf(host, fact).includes('elements');
export const hasBoth = (host: Host, set: string, other: Host) => FAMILIES.every((one) => lists(host, set, other[one]));

export function podOf({ host }: Pick<Member, 'host'>, node: string, more: Partial<LabPod> = {}): LabPod {
  return { host, name: host.name, release: 'red', node, ...more };
}

/** Each gateway has its own API server. */
export function openCluster(t: Test, stage: string) {
  const lab = openLab(t);
  const dist = copyDist();
  t.teardown(dist.remove);
  return {
    lab,
    addMember: (name: string, options = {}) => startAnswering(lab.addHost(name, options)),
    addGateway: (node: string) => startGateway(lab.addHost(node), dist, { stage }),
  };
}

/** Lists the pods, and waits until the gateway has fenced `local`. */
export async function fence(gateway: Gateway, local: LabPod, others: readonly LabPod[]): Promise<void> {
  await gateway.setPods([local, ...others]);
  await gateway.process().waitFor(new RegExp(`guards default/${local.name}\\b`));
  await until('the fence has told the kernel its stage', () => hasFact(local.host, 'holding'));
}

export async function kill(gateway: Gateway, host: Host): Promise<void> {
  await gateway.process().kill('SIGKILL');
  await until('the lease lapses', () => !hasLease(host));
}

/** Returns a function that says how many proofs, which are SYNs with a payload, have come from `sender` over IPv4. */
export function countProofs(host: Host, sender: Host): () => number {
  const table = `ip proofs_${sender.name}`;
  const rule = `ip saddr ${sender.ipv4} tcp flags syn ip length 56 tcp doff 5 counter`;
  host.exec('nft', [`table ${table} { chain in { type filter hook prerouting priority raw; ${rule}; }; }`]);
  return () => Number(/packets (\d+)/.exec(host.exec('nft', [`list table ${table}`]))?.[1]);
}
