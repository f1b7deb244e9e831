/**
 * A firewall rule in front of one host. It silently drops SYNs and datagrams by their destination port. Established connections go on, and replies to other
 * ports pass. Datagrams are not tracked: members send from the gossip port, so connection tracking would take nearly all of them for replies.
 */

export type Protocol = 'tcp' | 'udp';

export interface FirewallRule {
  readonly directions: readonly ('in' | 'out')[];
  readonly protocols: readonly Protocol[];
  readonly port: number;
  /** The address at the other end. Undefined for every address. */
  readonly peer?: string | undefined;
}

export interface Packet {
  readonly direction: 'in' | 'out';
  readonly protocol: Protocol;
  /** The destination port. */
  readonly port: number;
  /** The address at the other end. */
  readonly peer: string;
}

export function drops(rule: FirewallRule | undefined, packet: Packet): boolean {
  if (rule === undefined) return false;
  return (
    rule.directions.includes(packet.direction) &&
    rule.protocols.includes(packet.protocol) &&
    rule.port === packet.port &&
    (rule.peer === undefined || rule.peer === packet.peer)
  );
}
