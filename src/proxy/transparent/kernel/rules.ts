/**
 * Generates the kernel rules that redirect the gossip port's traffic to the fence: one nftables table, plus one routing
 * rule and one route for each family. intercept.ts installs them, and layout.ts explains their packet marks. This file
 * assembles the table from the hooks (pod-hooks.ts or host-hooks.ts), interception-rules.ts, the kernel fallback
 * (hold/rules.ts) and port-watch-rules.ts.
 *
 * These are the main chains for a pod that gossips on port 7946. The `hold_*` chains implement the kernel fallback.
 *
 *  from a peer                                                from the app
 *      │ prerouting                                               │ output
 *    pod_in ── other port ──▶ untouched                         pod_out
 *      │                                                          │
 *    from_network ── unknown address ──▶ forwarded, or          out_udp, out_tcp ── other port, or local ──▶ untouched
 *      │                        dropped by pod_delivered          │
 *    in_udp, in_tcp                                               │
 *      │                                                          │
 *    hold_in_7946 ── fence down, allowed ──▶ app                hold_out_7946 ── fence down, allowed ──▶ peer
 *      │                                                          │ marked 0x1, and so routed to lo
 *      │                                                          │ prerouting
 *      │                                                        pod_in, from_lo, from_app
 *      │                                                          │
 *      └─────────────────────▶  fence_7946  ◀─────────────────────┘
 *                                 │ tproxy ── nothing listens ──▶ no_socket_7946: the kernel fallback, or dropped
 *                                 ▼
 *                               the fence
 *                                 │ recognised by its user or mark
 *            app ◀── lo ──────────┴────────── pod_post (DSCP marks) ──▶ peer
 */

import { hash } from 'node:crypto';
import type { Cidr } from '../../../core/policy/admission.ts';
import type { ProofReceiver } from '../../../core/protocol/member-proof.ts';
import type { HoldSettings } from '../../contract.ts';
import { carryOver } from '../hold/carry-over.ts';
import { chain, section } from '../hold/rule-parts.ts';
import { allowAllFacts, endObserving, firstFacts, type HoldRules, holdRules, NO_HOLD_RULES } from '../hold/rules.ts';
import { scrambleChains } from '../hold/scramble-rules.ts';
import { hostHooks } from './host-hooks.ts';
import { COMMENT_PREFIX, interceptionChains } from './interception-rules.ts';
import { HOST_LAYOUT, type Layout, markText, POD_LAYOUT } from './layout.ts';
import { addOwnAddresses, OWN_ADDRESS_SETS } from './own-addresses.ts';
import { podHooks } from './pod-hooks.ts';
import { PORT_WATCH_SETS, portWatchChains } from './port-watch-rules.ts';
import { allGossipPorts, counterOf } from './ports.ts';
import { type PortsWithRing, ringPortComments } from './ring-ports.ts';

export interface FencePorts extends PortsWithRing {
  /** The fence's name. It is written into the rules, to distinguish them from the rules of another installation. */
  readonly fence: string;
  /**
   * What the rules do while the fence is down. With `open`, the generated rules let all traffic pass. The other values
   * take effect through flags that the running fence sets in the kernel (hold/messages.ts).
   */
  readonly whenDown?: HoldSettings['whenDown'];
  /**
   * Whether the fence starts at `observe`. If so, the rules let all traffic pass while the fence is down. They stop
   * doing that once the fence tells the kernel that it has moved to a higher stage.
   */
  readonly isObserving?: boolean;
  /** The TCP window of SYN-ACKs to members (protocol/ring-tag.ts). */
  readonly ringTag?: number | undefined;
  /** At a gateway: identifies the proofs that the rules accept (protocol/member-proof.ts). */
  readonly receiver?: ProofReceiver | undefined;
  /** On a host, the user id of the app. Either all fences of a namespace have one, or none has. */
  readonly appUid?: number | undefined;
  /** On a host, the networks on the fence's allowlist. They identify the interfaces that carry the ring's gossip. */
  readonly cidrs?: readonly Cidr[];
  /**
   * Whether the stage is `accept` or higher, where the member may depend on its fence. On a host, Ringfence normally
   * refuses to install rules that conflict with another program. If this is set, it installs them and only warns.
   */
  readonly isAdvanced?: boolean;
}

/** The options for the rules of one network namespace. All of its fences run in one process. */
export interface InterceptOptions {
  /** At least one fence. No two may share a port (`findClash`). */
  readonly fences: readonly FencePorts[];
  /** The user id that the process runs under. */
  readonly uid: number;
  /**
   * Whether the process marks all of its sockets, so that the rules can recognise it by that mark as well as by its
   * uid. A gateway needs this in pods with `hostUsers: false`. There the kernel maps every uid through the pod's user
   * namespace, which has no mapping for the gateway's uid.
   */
  readonly marksSockets?: boolean;
  /**
   * What to omit if the kernel cannot run all of the kernel fallback (hold/rules.ts). `marks` omits the DSCP marks, and
   * `hold` omits the whole fallback.
   */
  readonly without?: 'marks' | 'hold';
  /**
   * If set, the rules apply only to traffic that stays in the namespace. They can then be tested (proof.ts) without
   * affecting gossip.
   */
  readonly isTrial?: boolean;
  /** Whether to keep the ring ports (ring-ports.ts) of the installed rules, in addition to those in `fences`. */
  readonly keepsRingPorts?: boolean;
}

/**
 * A conflict in which two fences of one namespace use the same port. The rules could not determine which fence the
 * traffic on that port belongs to.
 */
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
        return { setting, why: `${port} is already used by the fence ${other.fence} as ${taken.setting}` };
    }
  }
  return undefined;
}

export const TABLE = 'ringfence';

/** The preference of a pod's routing rule. On a host it depends on the other rules (host-clashes.ts). */
export const RULE_PREFERENCE = 100;

/**
 * The metric of a pod's route. Istio's ambient mode adds the same route to the same table without a metric, and deletes
 * its route when the pod leaves the mesh. The metric keeps the two routes distinct.
 */
export const ROUTE_METRIC = 7946;

export function layoutOf({ fences }: Pick<InterceptOptions, 'fences'>): Layout {
  return fences[0]?.appUid === undefined ? POD_LAYOUT : HOST_LAYOUT;
}

/** The flags that select IPv4 or IPv6 in the `ip` command. */
export const FAMILY_FLAGS = ['-4', '-6'] as const;
export type FamilyFlag = (typeof FAMILY_FLAGS)[number];

/**
 * Returns the `ip` arguments for the routing rule. If `preference` is undefined, the kernel puts the rule before all
 * others. On a host, `iif lo` keeps the rule from applying to forwarded packets.
 */
const ruleOf = (layout: Layout, preference: number | undefined) => [
  ...(preference === undefined ? [] : ['pref', `${preference}`]),
  ...(layout === HOST_LAYOUT ? ['iif', 'lo'] : []),
  'fwmark',
  markText(layout.marks.toFence),
  'lookup',
  `${layout.table}`,
];
const routeOf = ({ table }: Layout) => ['local', 'default', 'dev', 'lo', 'table', `${table}`];

/**
 * Returns the `ip` commands to run for each family. In a newly created namespace lo is down, and the route needs it to
 * be up.
 */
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

/** Returns a shell script that installs the rules and routes, for `--print`. */
export function renderRules(options: InterceptOptions): string {
  const commands = FAMILY_FLAGS.flatMap((family) =>
    routingCommands(layoutOf(options)).map((command) => [family, ...command]),
  );
  const scrambling = renderScrambling(options);
  return [
    "nft -f - <<'RULES'",
    renderTables(options),
    'RULES',
    ...(scrambling === '' ? [] : [`nft -f - <<'RULES' || echo 'skipped the optional rules' >&2`, scrambling, 'RULES']),
    ...commands.map((command) => `ip ${command.join(' ')}`),
    '',
  ].join('\n');
}

/**
 * Returns the nftables file. It replaces an earlier installation in one transaction, so that no traffic slips through
 * in between.
 */
export function renderTables(options: InterceptOptions, podAddresses: readonly string[] = []): string {
  const table = `inet ${TABLE}`;
  const facts = options.fences.flatMap(({ port, isObserving = false }) => firstFacts(table, port, isObserving));
  return [
    renderRemoval(),
    mainTable(options),
    ...addOwnAddresses(table, podAddresses),
    ...(hasHold(options) ? [signatureChain(options), ...facts] : []),
  ].join('\n');
}

/** Returns the commands that follow `renderTables` if it replaces the rules in `ruleset` (hold/carry-over.ts). */
export function renderCarryOver(options: InterceptOptions, ruleset: string): string {
  if (!hasHold(options)) return '';
  const ofFence = ({ port, ringTag, isObserving, whenDown }: FencePorts) =>
    ringTag === undefined || isObserving || whenDown === 'closed'
      ? []
      : carryOver(`inet ${TABLE}`, port, ringTag, ruleset);
  return options.fences.flatMap(ofFence).join('\n');
}

/**
 * Returns an nftables file that changes the ring ports of installed rules that have the same signature. It replaces the
 * chains in one transaction. The sets and counters keep their content, so the kernel fallback stays in effect.
 */
export function renderRingPortsChange(options: InterceptOptions): string {
  const table = `inet ${TABLE}`;
  return [`flush table ${table}`, `table ${table} {${mainChains(options)}\n}`, signatureChain(options)].join('\n');
}

/**
 * Returns the optional rules that follow `renderTables` or `renderRingPortsChange`. An older kernel or nft refuses them
 * (hold/scramble-rules.ts).
 */
export function renderScrambling(options: InterceptOptions): string {
  if (!hasHold(options) || options.without === 'marks') return '';
  const chains = options.fences.flatMap(({ port }) => scrambleChains(port, { isEmpty: false }));
  return `table inet ${TABLE} {${chains.join('')}\n}`;
}

function signatureChain(options: InterceptOptions): string {
  const rules = [signatureOf(options), ...ringPortComments(options.fences)];
  return `table inet ${TABLE} {\n  chain signature {\n    ${rules.join('\n    ')}\n  }\n}`;
}

/**
 * Returns a no-op rule with a comment that identifies this rule set. The installer uses it to recognise identical rules
 * and leave them in place. Reinstalling them would reset the kernel fallback's counters and lease.
 *
 * The signature does not cover the ring ports. After a rollback, a release that does not know about ring ports
 * therefore leaves them in place, and members on those ports stay connected.
 */
export function signatureOf(options: InterceptOptions): string {
  const settings = options.fences.map(({ whenDown }) => whenDown);
  const table = mainTable({ ...options, fences: options.fences.map((fence) => ({ ...fence, ringPorts: [] })) });
  return `return comment "rules ${hash('sha256', `${table}${settings}`).slice(0, 16)}"`;
}

/**
 * Returns the nftables file to apply if identical rules are already installed and stay in place. Those rules have an
 * `observing` flag for each fence, which lets all traffic pass while the fence is down. The file clears the flag for
 * each fence that no longer starts at `observe`. The file is empty if there is no such fence.
 */
export function renderStages({ fences }: InterceptOptions): string {
  return fences.flatMap(({ port, isObserving }) => (isObserving ? [] : endObserving(`inet ${TABLE}`, port))).join('\n');
}

/** Returns an nftables file that makes the rules in `ruleset` pass all gossip while their fences are down. */
export function renderAllowAll(ruleset: string): string {
  return allowAllFacts(`inet ${TABLE}`, ruleset).join('\n');
}

/**
 * Returns an nftables file that removes Ringfence's table. It declares the table first, because deleting a table that
 * does not exist fails.
 */
export function renderRemoval(): string {
  return `table inet ${TABLE} { }\ndelete table inet ${TABLE}`;
}

/**
 * Returns an nftables file that stops intercepting gossip, so that all gossip passes. The file keeps only the rules
 * that detect whether another program uses the gossip ports (port-watch-rules.ts). It also keeps what those rules have
 * recorded so far.
 */
export function renderWatchOnly(fences: readonly FencePorts[], podAddresses: readonly string[]): string {
  const table = `inet ${TABLE}`;
  const owners = chain(
    'signature',
    fences.map(({ fence }) => `return comment "${COMMENT_PREFIX}${fence}"`),
  );
  return [
    `flush table ${table}`,
    `table ${table} {${OWN_ADDRESS_SETS}${PORT_WATCH_SETS}${portWatchChains(fences, false)}${owners}\n}`,
    ...addOwnAddresses(table, podAddresses),
  ].join('\n');
}

function mainTable(options: InterceptOptions): string {
  const { fences } = options;
  const isHost = layoutOf(options) === HOST_LAYOUT;
  const counters = fences.flatMap((fence) => [counterOf(fences, fence, 'in'), counterOf(fences, fence, 'out')]);
  const parts = [
    ...counters.map((name) => `\n  counter ${name} { }`),
    isHost ? '' : OWN_ADDRESS_SETS,
    PORT_WATCH_SETS,
    holdOf(options).sets,
    mainChains(options),
  ];
  return `table inet ${TABLE} {${parts.join('')}\n}`;
}

/** The chains are listed in the order in which a packet traverses them. */
function mainChains(options: InterceptOptions): string {
  const { uid, marksSockets = false } = options;
  const isHost = layoutOf(options) === HOST_LAYOUT;
  const fences = options.fences.map((fence) => ({
    ...fence,
    peerPorts: [...fence.peerPorts, ...(fence.ringPorts ?? [])],
  }));
  const hold = holdOf({ ...options, fences });
  const intercepted = fences.map((fence) => ({ ...fence, failOpen: fence.whenDown === 'open' }));
  return [
    section('Hooks: select gossip', isHost ? hostHooks(fences, uid, hold) : podHooks({ ...options, fences }, hold)),
    section(
      'Redirect gossip to the fence',
      interceptionChains({ fences: intercepted, uid, marksSockets, isHost, hold }),
    ),
    hold.chains,
    // The ring ports are not watched. If a service mesh intercepts only one of them, the pod must keep its fences.
    section('Detect another program that takes the gossip port', portWatchChains(options.fences, isHost)),
  ].join('');
}

function hasHold({ without, isTrial }: InterceptOptions): boolean {
  return without !== 'hold' && !isTrial;
}

function holdOf(options: InterceptOptions): HoldRules {
  if (!hasHold(options)) return NO_HOLD_RULES;
  const { fences, uid, marksSockets = false, without } = options;
  const held = fences.map((fence) => ({
    port: fence.port,
    gossipPorts: allGossipPorts([fence]),
    failOpen: fence.whenDown === 'open',
    ringTag: fence.ringTag,
    receiver: fence.receiver,
  }));
  const { marks } = layoutOf(options);
  return holdRules({ fences: held, uid, marksSockets, marks, sendsDscp: without !== 'marks' });
}
