/** Turns the words of a `network` event into nftables rules. Pure. */

const ACTIONS: Readonly<Record<string, string>> = {
  drop: 'drop',
  reject: 'reject',
  // The handshake completes, and no data follows it.
  stall: 'tcp flags & psh == psh drop',
};

/**
 * Returns the table that makes a host treat packets from `senders` as the words say. It runs before any rule of a fence.
 * With a size limit it acts on packets in one direction, like a path with a small MTU. Otherwise it acts on connections
 * in one direction, like a firewall. The protocol `all` includes the fences' admin port.
 */
export function firewallTable(words: readonly string[], senders: readonly string[], port: number): string {
  const [action = '', protocol, , , size = ''] = words;
  const limit = /^over-(\d+)$/.exec(size)?.[1];
  const from = `iif eth0 ip saddr { ${senders.join(', ')} }${limit === undefined ? '' : ` meta length > ${limit}`}`;
  const ends = limit === undefined ? ['dport'] : ['dport', 'sport'];
  const matches = protocol === 'all' ? ['meta l4proto { tcp, udp }'] : ends.map((end) => `${protocol} ${end} ${port}`);
  const verdict = action === 'reject' && protocol === 'tcp' ? 'reject with tcp reset' : ACTIONS[action];
  return tableOf(matches.map((match) => `${from} ${match} ${verdict}`));
}

/** Returns the table that makes a server unreachable, on the host where it runs. */
export function outageTable(action: string, protocol: 'tcp' | 'udp', port: number): string {
  const verdict = action === 'reject' && protocol === 'tcp' ? 'reject with tcp reset' : action;
  return tableOf([`${protocol} dport ${port} ${verdict}`]);
}

function tableOf(rules: readonly string[]): string {
  return `table ip fault { chain in { type filter hook prerouting priority -500; ${rules.join('; ')}; }; }`;
}
