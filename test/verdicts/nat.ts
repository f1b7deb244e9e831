/** Puts a member behind NAT, as a host port does: its peers reach it at the address of another host. */
import type { Host, Lab } from '../lab/lab.ts';

/** It is within the CIDR of the allowlist. */
export const NAT_ADDRESS = '10.77.0.50';

const FORWARDED: Readonly<Record<string, readonly string[]>> = {
  'forwards-both': ['tcp', 'udp'],
  'forwards-tcp': ['tcp'],
  'forwards-udp': ['udp'],
  'forwards-nothing': [],
};

export function addNat(lab: Lab, member: Host, peers: readonly Host[], port: number, words: readonly string[]): void {
  const [forwards = '', source] = words;
  const nat = lab.addHost('nat', { ipv4: NAT_ADDRESS });
  const settings = ['ip_forward=1', 'conf.all.send_redirects=0', 'conf.eth0.send_redirects=0'];
  nat.exec('sysctl', ['-qw', ...settings.map((setting) => `net.ipv4.${setting}`)]);
  const inbound = (FORWARDED[forwards] ?? []).map(
    (protocol) => `ip daddr ${NAT_ADDRESS} ${protocol} dport ${port} dnat to ${member.ipv4};`,
  );
  const outbound = source === 'masquerades' ? `ip saddr ${member.ipv4} masquerade;` : '';
  nat.exec('nft', [
    `table ip nat {
      chain in { type nat hook prerouting priority dstnat; ${inbound.join(' ')} }
      chain out { type nat hook postrouting priority srcnat; ${outbound} }
    }`,
  ]);
  // The member's own address stays reachable. Only the responses of such a connection pass this host, which would
  // otherwise take them for a new connection and masquerade them.
  nat.exec('sysctl', ['-qw', 'net.netfilter.nf_conntrack_tcp_loose=0']);
  for (const { ipv4 } of peers) member.exec('ip', ['route', 'add', ipv4, 'via', NAT_ADDRESS]);
}
