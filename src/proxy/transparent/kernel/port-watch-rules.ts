/**
 * The kernel rules that detect when another program, such as a service mesh proxy, intercepts the gossip port. They
 * examine new connections after NAT, so it does not matter how or when the other program installed its rules. They
 * cannot detect a mesh that uses eBPF.
 *
 * A connection cannot pass through both that program and the fence. So when these rules detect such a program in a pod,
 * Ringfence's rules stop intercepting TCP, even if no fence is running. Open connections may break at that moment.
 *
 * port-watch.ts sends probe SYNs through the rules, and queries them for the result.
 */
import { chain, expiring, FACT, hookChain, IS_SYN, payloadField, set } from '../hold/rule-parts.ts';
import { IS_FOR_POD } from './own-addresses.ts';
import { allGossipPorts, ownPorts, type Ports } from './ports.ts';

/**
 * The TCP sequence numbers that identify the two kinds of probe SYN. The rules drop a `nat` probe right after NAT, and
 * an `exit` probe just before it would leave the namespace.
 */
export const PROBE = { nat: 0x7266_6e61, exit: 0x7266_6578 } as const;
export const PROBE_SOURCE_PORT = 1;

/**
 * The queries that the fence can send to these rules. Each query is an eight-byte datagram on the loopback interface.
 * The rules answer yes by dropping the datagram.
 */
export const QUESTION = { isTaken: 'rf:taken', isFree: 'rf:free?', hasExited: 'rf:exit?' } as const;

export const PROBE_EVERY_MS = 5_000;
/**
 * How long the port counts as intercepted after another program has intercepted real gossip. That program's rule may
 * match on the app's user or on an interface, and the periodic probes do not trigger such a rule. Real gossip is then
 * the only evidence, so this timeout must cover the time between two push/pulls.
 */
const GOSSIP_TIMEOUT = '5m';

const isProbe = (sequence: number | string): string => `tcp sport ${PROBE_SOURCE_PORT} tcp sequence ${sequence}`;
export const IS_PROBE = isProbe(`{ ${PROBE.exit}, ${PROBE.nat} }`);
/** The gossip port counts as intercepted by another program while either of these nftables conditions is true. */
export const IS_TAKEN = [`${FACT} @probe_taken`, `${FACT} @gossip_taken`] as const;

const AFTER_NAT = 'ct status dnat jump after_nat';

/**
 * An nftables condition that matches a probe if tproxy has intercepted it. Only tproxy assigns a socket to a probe
 * before it is routed, and only a packet with a socket has a uid. Unlike the `socket` expression, this test needs no
 * kernel module.
 */
const HAS_SOCKET = 'meta skuid >= 0';

export const PORT_WATCH_SETS = [
  set('probe_taken', 'mark', expiring(`${3 * PROBE_EVERY_MS}ms`)),
  set('gossip_taken', 'mark', expiring(GOSSIP_TIMEOUT)),
  set('probe_exited', 'mark', expiring('1m')),
].join('');

/**
 * Returns the chains that detect when another program intercepts the gossip port. In the host's network namespace
 * (`isHost`), other programs may use the same port numbers as the app. In that case the chains examine only probes, not
 * real gossip.
 */
export function portWatchChains(fences: readonly Ports[], isHost: boolean): string {
  const asks = (question: string) => `${payloadField(0, 8)} 0x${Buffer.from(question).toString('hex')}`;
  const isFree = `${FACT} != @probe_taken ${FACT} != @gossip_taken`;
  const ofGossip = (ports: string) => (isHost ? [] : [`meta l4proto tcp ct original proto-dst ${ports} ${AFTER_NAT}`]);
  const isLocal = isHost ? ['fib daddr type local'] : IS_FOR_POD;
  const exitWatch = hookChain('watch_exit', 'filter hook postrouting priority 1000', [
    `${isProbe(PROBE.exit)} update @probe_exited { ${FACT} } drop`,
  ]);
  return [
    hookChain('watch_out', 'filter hook output priority -99', [
      `${IS_SYN} goto watch_syn_out`,
      'ip daddr 127.0.0.1 meta l4proto udp goto questions',
    ]),
    hookChain('watch_in', 'filter hook prerouting priority -99', [`${IS_SYN} goto watch_syn_in`]),
    isHost ? '' : exitWatch,
    chain('watch_syn_out', [
      `${IS_PROBE} ${AFTER_NAT}`,
      `${isProbe(PROBE.nat)} drop`,
      ...ofGossip(allGossipPorts(fences)),
    ]),
    chain('watch_syn_in', [`iif "lo" ${IS_PROBE} goto probe_in`, ...ofGossip(ownPorts(fences))]),
    // Ringfence's rules never assign a socket to a probe SYN. So if a probe has a socket, another program's tproxy rule
    // must have assigned it.
    chain('probe_in', [AFTER_NAT, `${HAS_SOCKET} goto probe_was_taken`, 'drop']),
    chain(
      'after_nat',
      isLocal.map((condition) => `${condition} goto redirected`),
    ),
    chain('redirected', [`${IS_PROBE} goto probe_was_taken`, 'goto gossip_was_taken']),
    // Another program has intercepted a probe SYN, so later probes will also show when that program stops intercepting.
    // `gossip_taken` is then not needed, so clear it. Otherwise the port would stay marked as intercepted for up to
    // GOSSIP_TIMEOUT too long.
    chain('probe_was_taken', [`update @probe_taken { ${FACT} }`, `delete @gossip_taken { ${FACT} }`, 'drop']),
    chain('gossip_was_taken', [
      // This SYN is the first sign that another program intercepts the gossip port. Ringfence's rules were still active
      // when the SYN arrived, so they have already redirected it to the fence. Drop the SYN. The sender retransmits it
      // after a second, and the new SYN goes only to the other program.
      `${isFree} update @gossip_taken { ${FACT} } drop`,
      `${FACT} != @probe_taken update @gossip_taken { ${FACT} }`,
    ]),
    chain('questions', [
      ...IS_TAKEN.map((isTaken) => `${asks(QUESTION.isTaken)} ${isTaken} drop`),
      `${asks(QUESTION.isFree)} ${isFree} drop`,
      `${asks(QUESTION.hasExited)} ${FACT} @probe_exited delete @probe_exited { ${FACT} } drop`,
    ]),
  ].join('');
}
