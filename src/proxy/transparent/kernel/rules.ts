/**
 * The kernel rules that bring the gossip port's traffic to the fence, as text: one nftables table, one routing rule and one route
 * for each family. intercept.ts installs them, and layout.ts explains their packet marks. The hold (hold/rules.ts) adds marks of its own.
 * On a host the same chains have no hooks of their own, and get only gossip (host-gates.ts).
 */

import { hash } from 'node:crypto';
import type { Cidr } from '../../../core/policy/admission.ts';
import type { HoldSettings } from '../../contract.ts';
import { chain, lines, portSet } from '../hold/rule-parts.ts';
import { endObserving, firstFacts, type HoldRules, holdRules, NO_HOLD_RULES } from '../hold/rules.ts';
import { hostGates } from './host-gates.ts';
import { HOST_LAYOUT, type Layout, markText, markTexts, POD_LAYOUT } from './layout.ts';
import { IS_PROBE, IS_TAKEN, portWatchRules } from './port-watch-rules.ts';

/** What the rules need to know of one fence. */
export interface FencePorts {
  /** The fence's name: the rules carry it, so that those of another installation are told apart. */
  readonly fence: string;
  /** The gossip port. */
  readonly port: number;
  /** Further gossip ports of peers, TCP and UDP, outbound. */
  readonly peerPorts: readonly number[];
  readonly proxyPort: number;
  /** With `open` everybody passes while the fence is away, whatever facts it has set (hold/messages.ts). The other values act through those facts. */
  readonly whenDown?: HoldSettings['whenDown'];
  /** Lets everybody pass while the fence is away, until it tells the hold that it has left `observe`. */
  readonly isObserving?: boolean;
  /** What SYN-ACKs for members announce (protocol/ring-tag.ts). */
  readonly ringTag?: number | undefined;
  /** On a host, the user id of the app. Either all fences of a namespace have one, or none has. */
  readonly appUid?: number | undefined;
  /** On a host, the networks that the fence admits. They tell which interfaces carry the ring's gossip. */
  readonly cidrs?: readonly Cidr[];
  /** Set above `observe`, where the member may depend on its fence. A clash on a host is then no reason to refuse the rules. */
  readonly isAdvanced?: boolean;
}

/** The rules of one network namespace: all its fences run in one process. */
export interface InterceptOptions {
  /** At least one; no two have a port in common (`findClash`). */
  readonly fences: readonly FencePorts[];
  /** The user id that the process runs under. */
  readonly uid: number;
  /**
   * The process marks all of its sockets, and is known by that mark as well. A gateway needs this in pods with `hostUsers: false`, where the kernel maps
   * every uid through the pod's user namespace, which has none for the gateway.
   */
  readonly marksSockets?: boolean;
  /** For a kernel that does not support the whole hold: the part that is left out. */
  readonly without?: 'marks' | 'hold';
  /** Apply only to traffic that stays in the namespace. Such rules can be tested (proof.ts), while gossip passes as if they were not there. */
  readonly isTrial?: boolean;
}

/** A port setting that another fence of the namespace uses too. The rules could not tell whose traffic it is. */
export interface Clash {
  readonly setting: 'port' | 'peerPorts' | 'proxyPort';
  readonly why: string;
}

export function findClash(fence: Omit<FencePorts, 'fence'>, others: readonly FencePorts[]): Clash | undefined {
  const portsOf = ({ port, peerPorts, proxyPort }: Omit<FencePorts, 'fence'>) => [
    { setting: 'port', port } as const,
    ...peerPorts.map((one) => ({ setting: 'peerPorts', port: one }) as const),
    { setting: 'proxyPort', port: proxyPort } as const,
  ];
  for (const { setting, port } of portsOf(fence)) {
    for (const other of others) {
      const taken = portsOf(other).find((one) => one.port === port);
      if (taken !== undefined)
        return { setting, why: `${port} is taken: the fence ${other.fence} has it as ${taken.setting}` };
    }
  }
  return undefined;
}

export const TABLE = 'ringfence';
/** Earlier releases made these tables for --fail-open. */
export const OPEN_TABLE = 'ringfence_open';
/** Begins the comment of a fence's rules; its name follows. */
export const COMMENT_PREFIX = 'ringfence fence=';

/** The preference of a pod's routing rule. On a host it depends on the other rules (host-clashes.ts). */
export const RULE_PREFERENCE = 100;

/** The metric of a pod's route. Istio's ambient mode writes the same route into the same table without one, and deletes it when the pod leaves the mesh. */
export const ROUTE_METRIC = 7946;

export function layoutOf({ fences }: Pick<InterceptOptions, 'fences'>): Layout {
  return fences[0]?.appUid === undefined ? POD_LAYOUT : HOST_LAYOUT;
}

/** Options of `ip` for the two families. */
export const FAMILY_FLAGS = ['-4', '-6'] as const;
export type FamilyFlag = (typeof FAMILY_FLAGS)[number];

/** Without a preference the kernel puts a rule before all others. `iif lo` keeps a host's rule from applying to forwarded packets. */
const ruleOf = (layout: Layout, preference: number | undefined) => [
  ...(preference === undefined ? [] : ['pref', `${preference}`]),
  ...(layout === HOST_LAYOUT ? ['iif', 'lo'] : []),
  ...['fwmark', markText(layout.marks.toFence), 'lookup', `${layout.table}`],
];
const routeOf = ({ table }: Layout) => ['local', 'default', 'dev', 'lo', 'table', `${table}`];

/** What `ip` does for each family. A namespace that has just been made has lo down, and a route needs it. */
export const routingCommands = (
  layout = POD_LAYOUT,
  preference = layout === POD_LAYOUT ? RULE_PREFERENCE : undefined,
) => [
  ['link', 'set', 'lo', 'up'],
  [
    'route',
    'replace',
    ...routeOf(layout),
    'proto',
    `${layout.protocol}`,
    ...(layout === POD_LAYOUT ? ['metric', `${ROUTE_METRIC}`] : []),
  ],
  ['rule', 'add', ...ruleOf(layout, preference), 'protocol', `${layout.protocol}`],
];
export const ruleDelete = (layout: Layout, preference: number | undefined) => [
  'rule',
  'del',
  ...ruleOf(layout, preference),
];
export const routeDelete = (layout: Layout) => [
  'route',
  'del',
  ...routeOf(layout),
  ...(layout === POD_LAYOUT ? ['proto', `${layout.protocol}`] : []),
];

/** What an installation does, as a shell script: for `--print` and for reading. */
export function renderRules(options: InterceptOptions): string {
  const commands = FAMILY_FLAGS.flatMap((family) =>
    routingCommands(layoutOf(options)).map((command) => [family, ...command]),
  );
  return [
    "nft -f - <<'RULES'",
    renderTables(options),
    'RULES',
    ...commands.map((command) => `ip ${command.join(' ')}`),
    '',
  ].join('\n');
}

/** The nftables file. It replaces an earlier installation in one transaction, so that nothing gets through meanwhile. */
export function renderTables(options: InterceptOptions): string {
  const table = `inet ${TABLE}`;
  const signature = `table ${table} {\n  chain signature {\n    ${signatureOf(options)}\n  }\n}`;
  const facts = options.fences.flatMap(({ port, isObserving = false }) => firstFacts(table, port, isObserving));
  return [renderRemoval(), mainTable(options), ...(hasHold(options) ? [signature, ...facts] : [])].join('\n');
}

/** A rule without effect by which exactly these rules are recognised. Rules with a hold are not reinstalled, because that would empty their sets. */
export function signatureOf(options: InterceptOptions): string {
  const settings = options.fences.map(({ whenDown }) => whenDown);
  return `return comment "rules ${hash('sha256', `${mainTable(options)}${settings}`).slice(0, 16)}"`;
}

/** An nftables file for rules that are installed already. It clears the fact `observing` of each fence that does not start at `observe`, and may be empty. */
export function renderStages({ fences }: InterceptOptions): string {
  return fences.flatMap(({ port, isObserving }) => (isObserving ? [] : endObserving(`inet ${TABLE}`, port))).join('\n');
}

/** An nftables file that removes all our tables. It declares each one first, because deleting a table that does not exist fails. */
export function renderRemoval(): string {
  return [`inet ${TABLE}`, `ip ${OPEN_TABLE}`, `ip6 ${OPEN_TABLE}`]
    .map((table) => `table ${table} { }\ndelete table ${table}`)
    .join('\n');
}

/** An nftables file for installed rules. It leaves only those that watch the gossip ports, and what they have found. All gossip then passes. */
export function renderWatchOnly(fences: readonly FencePorts[]): string {
  const owners = chain(
    'signature',
    fences.map(({ fence }) => `return comment "${COMMENT_PREFIX}${fence}"`),
  );
  const watch = portWatchRules(ownPorts(fences), gossipPorts(fences), false);
  return `flush table inet ${TABLE}\ntable inet ${TABLE} {${watch}${owners}\n}`;
}

function mainTable(options: InterceptOptions): string {
  const { fences } = options;
  const counters = fences.flatMap((fence) => [counterOf(fences, fence, 'in'), counterOf(fences, fence, 'out')]);
  const hold = holdOf(options);
  return `table inet ${TABLE} {
${counters.map((name) => `  counter ${name} { }`).join('\n')}${hold.definitions}${portWatchRules(ownPorts(fences), gossipPorts(fences), isHost(options))}
${isHost(options) ? hostGates(fences, options.uid, hold) : untrackedChains(options, hold)}
${outputChains(options, hold)}
${inputChains(options, hold)}${options.isTrial ? '' : leakGuard(options, hold)}
}`;
}

function isHost(options: InterceptOptions): boolean {
  return layoutOf(options) === HOST_LAYOUT;
}

/** The first line of a chain that the kernel calls. On a host the gates call it instead. */
function hookOf(options: InterceptOptions, hook: string): string {
  return isHost(options) ? '' : `\n    type ${hook}; policy accept;`;
}

function hasHold({ without, isTrial }: InterceptOptions): boolean {
  return without !== 'hold' && !isTrial;
}

function holdOf(options: InterceptOptions): HoldRules {
  if (!hasHold(options)) return NO_HOLD_RULES;
  const { fences, uid, marksSockets = false, without } = options;
  const held = fences.map((fence) => ({
    port: fence.port,
    gossipPorts: gossipPorts([fence]),
    failOpen: fence.whenDown === 'open',
    ringTag: fence.ringTag,
  }));
  const { marks } = layoutOf(options);
  return holdRules({ fences: held, uid, marksSockets, marks, isHost: isHost(options), sendsDscp: without !== 'marks' });
}

/** The counter of what the kernel dropped because the fence did not take it. */
function counterOf(fences: readonly FencePorts[], { port }: FencePorts, direction: 'in' | 'out'): string {
  return fences.length === 1 ? `bypass_${direction}` : `bypass_${direction}_${port}`;
}

type Hook = 'prerouting' | 'output';

/** The first rule of a chain at `hook` during a trial. */
function trialLimit({ isTrial }: InterceptOptions, hook: Hook): string {
  return isTrial ? `\n    ${hook === 'output' ? 'oif' : 'iif'} != "lo" return` : '';
}

/** Rules that end a pod's chain for TCP while another program takes the gossip port. */
function standAside(options: InterceptOptions): string {
  return isHost(options) ? '' : lines(IS_TAKEN.map((isTaken) => `meta l4proto tcp ${isTaken} return`));
}

/** Turns connection tracking off for datagrams: only streams need it, and it would take a tenth of a datagram's time and an entry for each peer. */
function untrackedChains(options: InterceptOptions, hold: HoldRules): string {
  const { fences } = options;
  const untracked = (name: string, hook: Hook, ports: string, more = '') => `
  chain ${name} {
    type filter hook ${hook} priority raw; policy accept;${trialLimit(options, hook)}
    udp sport ${ownPorts(fences)} notrack
    udp dport ${ports} notrack${more}
  }`;
  return `${untracked('untracked_in', 'prerouting', ownPorts(fences))}
${untracked('untracked_out', 'output', gossipPorts(fences), lines(hold.untrackedOutput))}`;
}

/** Segments and datagrams that leave a socket of this namespace. */
function outputChains(options: InterceptOptions, hold: HoldRules): string {
  const { fences, uid, marksSockets } = options;
  const { toFence, asPeer, fence: fenceMark } = markTexts(layoutOf(options).marks);
  const own = ownPorts(fences);
  const older = ({ port }: FencePorts) =>
    `\n    tcp sport ${port} meta skuid != ${uid} ${hold.unlessObserving(port)}meta mark set ${toFence}`;
  const ports = gossipPorts(fences);
  const ofFence = (isFence: string) => `
    ${isFence} meta mark ${asPeer} ct mark set ${asPeer} return
    ${isFence} ct direction original tcp dport ${ports} ct mark set ${fenceMark} return
    ${isFence} return`;
  return `
  chain out {${hookOf(options, 'route hook output priority mangle')}${trialLimit(options, 'output')}${hold.firstOutput}
    meta l4proto tcp goto out_tcp
    meta l4proto udp goto out_udp
  }

  # The fence's own connections are known by its uid and, where a segment has no owner, by the connection's mark. Only what the
  # fence dialled is marked ${fenceMark}: the app's connections, which the fence answers, must not be. The app's answers to a connection
  # that carries the peer's address (${asPeer}) come back to the fence; TIME_WAIT again, so that rule asks for no uid. What the app still
  # sends from the gossip port belongs to a connection that is older than the rules, or whose mark is lost: to the fence as well.
  chain out_tcp {${ofFence(`meta skuid ${uid}`)}${marksSockets ? ofFence(`meta mark ${asPeer}-${fenceMark}`) : ''}
    ct mark ${asPeer} ct direction reply meta mark set ${toFence} return
    tcp flags & (syn | ack) == syn ct mark { ${asPeer}, ${fenceMark} } ct mark set 0x0
    ct mark ${fenceMark} ct direction original return
    fib daddr type local return
    ${IS_PROBE} return${standAside(options)}${hold.outputTcp}
    tcp dport ${ports} meta mark set ${toFence}${fences.map(older).join('')}
  }

  # ${fenceMark}: a reassembled datagram of the fence's raw socket has no owner on kernels before 6.9.
  chain out_udp {
    meta mark ${fenceMark} return
    meta skuid ${uid} return
    fib daddr type local return${hold.outputUdp}
    udp sport ${own} meta mark set ${toFence}
    udp dport ${ports} meta mark set ${toFence}
  }`;
}

/** Packets that arrive from the network, and those that the output chains sent to lo. */
function inputChains(options: InterceptOptions, hold: HoldRules): string {
  const { fences, marksSockets } = options;
  const { toFence } = markTexts(layoutOf(options).marks);
  // Only a gateway's proof (proof.ts) dials the app from the proxy port. An answer that the rules failed to mark must not reach it.
  const proxyPorts = portSet(fences.map(({ proxyPort }) => proxyPort));
  const unmarkedAnswers = marksSockets
    ? `\n    iif "lo" tcp sport ${ownPorts(fences)} tcp dport ${proxyPorts} drop`
    : '';
  const each = (rule: (fence: FencePorts, count: string) => string) =>
    fences.map((fence) => `    ${rule(fence, `counter name ${counterOf(fences, fence, 'in')}`)}`).join('\n');
  return `
  chain pre {${hookOf(options, 'filter hook prerouting priority mangle')}${trialLimit(options, 'prerouting')}
    iif "lo" meta mark ${toFence} goto from_app${unmarkedAnswers}
    iif "lo" return
    fib daddr type { broadcast, anycast, multicast } goto to_many
    fib daddr type != local return
${each(({ proxyPort }, count) => `meta l4proto { tcp, udp } th dport ${proxyPort} ${count} drop`)}${standAside(options)}${hold.input}
${each(({ port }) => `tcp dport ${port} goto fence_${port}`)}
${each(({ port }) => `udp dport ${port} goto fence_${port}`)}
${each(({ port }) => `udp sport ${port} goto fence_${port}`)}
  }

  # The app's sockets take these too, tproxy cannot be told to, and no member gossips so: refused even with --fail-open.
  chain to_many {
${each(({ port }, count) => `meta l4proto { tcp, udp } th dport ${port} ${count} drop`)}
${each(({ port }, count) => `udp sport ${port} ${count} drop`)}
  }

  chain from_app {
    tcp sport ${ownPorts(fences)} socket transparent 1 accept
${byFence(fences, ({ port }) => `goto fence_${port}`)}
    drop
  }
${fences.map((fence) => fenceChain(fences, fence, hold)).join('\n')}`;
}

/** Hands traffic of either direction to a fence. What follows tproxy is for when nothing listens on the proxy port. */
function fenceChain(fences: readonly FencePorts[], fence: FencePorts, hold: HoldRules): string {
  const [inbound, outbound] = [counterOf(fences, fence, 'in'), counterOf(fences, fence, 'out')];
  const name = `comment "${COMMENT_PREFIX}${fence.fence}"`;
  return `
  chain fence_${fence.port} {
    meta nfproto ipv4 meta l4proto { tcp, udp } tproxy ip to 127.0.0.1:${fence.proxyPort} accept ${name}
    meta nfproto ipv6 meta l4proto { tcp, udp } tproxy ip6 to [::1]:${fence.proxyPort} accept${hold.noSocket(fence.port)}
    iif "lo" counter name ${outbound} drop
    counter name ${inbound} drop
  }`;
}

/** Drops marked packets that are about to leave: the routing rule that should send them to lo is gone. */
function leakGuard(options: InterceptOptions, hold: HoldRules): string {
  const { fences } = options;
  const { toFence } = markTexts(layoutOf(options).marks);
  const drop = (fence: FencePorts) =>
    `${hold.unlessObserving(fence.port)}counter name ${counterOf(fences, fence, 'out')} drop`;
  return `

  chain post {${hookOf(options, 'filter hook postrouting priority mangle')}
    oif != "lo" meta mark ${toFence} goto leaked
  }

  chain leaked {
${byFence(fences, (fence) => (fence.whenDown === 'open' ? 'return' : drop(fence)))}
  }`;
}

/** Rules that apply `act` of the right fence to a packet of the app. They find the fence by the source port, or else by the destination port. */
function byFence(fences: readonly FencePorts[], act: (fence: FencePorts) => string): string {
  const rule = (end: string, ports: string, fence: FencePorts) =>
    `    meta l4proto { tcp, udp } th ${end} ${ports} ${act(fence)}`;
  const rules = [
    ...fences.map((fence) => rule('sport', `${fence.port}`, fence)),
    ...fences.map((fence) => rule('dport', gossipPorts([fence]), fence)),
  ];
  return fences.length === 1 ? `    ${act(fences[0] as FencePorts)}` : rules.join('\n');
}

/** The ports that the apps gossip on. */
function ownPorts(fences: readonly FencePorts[]): string {
  return portSet(fences.map(({ port }) => port));
}

/** The ports that they and their peers gossip on. */
function gossipPorts(fences: readonly FencePorts[]): string {
  return portSet(fences.flatMap(({ port, peerPorts }) => [port, ...peerPorts]));
}
