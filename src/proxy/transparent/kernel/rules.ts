/**
 * The kernel rules that bring the gossip port's traffic to the fence, as text: one nftables table, one routing rule and one route
 * for each family. intercept.ts installs them, and layout.ts explains their packet marks. This file assembles the table from the hooks
 * (pod-hooks.ts or host-hooks.ts), interception-rules.ts, the kernel fallback (hold/rules.ts) and port-watch-rules.ts.
 */

import { hash } from 'node:crypto';
import type { Cidr } from '../../../core/policy/admission.ts';
import type { HoldSettings } from '../../contract.ts';
import { chain, section } from '../hold/rule-parts.ts';
import { endObserving, firstFacts, type HoldRules, holdRules, NO_HOLD_RULES } from '../hold/rules.ts';
import { hostHooks } from './host-hooks.ts';
import { COMMENT_PREFIX, interceptionChains } from './interception-rules.ts';
import { HOST_LAYOUT, type Layout, markText, POD_LAYOUT } from './layout.ts';
import { addOwnAddresses, OWN_ADDRESS_SETS } from './own-addresses.ts';
import { podHooks } from './pod-hooks.ts';
import { PORT_WATCH_SETS, portWatchChains } from './port-watch-rules.ts';
import { counterOf, gossipPorts, type Ports } from './ports.ts';

/** What the rules need to know of one fence. */
export interface FencePorts extends Ports {
  /** The fence's name: the rules carry it, so that those of another installation are told apart. */
  readonly fence: string;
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
export function renderTables(options: InterceptOptions, podAddresses: readonly string[] = []): string {
  const table = `inet ${TABLE}`;
  const signature = `table ${table} {\n  chain signature {\n    ${signatureOf(options)}\n  }\n}`;
  const facts = options.fences.flatMap(({ port, isObserving = false }) => firstFacts(table, port, isObserving));
  return [
    renderRemoval(),
    mainTable(options),
    ...addOwnAddresses(table, podAddresses),
    ...(hasHold(options) ? [signature, ...facts] : []),
  ].join('\n');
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

/** The chains are in the order in which a packet meets them. */
function mainTable(options: InterceptOptions): string {
  const { fences, uid, marksSockets = false } = options;
  const isHost = layoutOf(options) === HOST_LAYOUT;
  const hold = holdOf(options);
  const counters = fences.flatMap((fence) => [counterOf(fences, fence, 'in'), counterOf(fences, fence, 'out')]);
  const intercepted = fences.map((fence) => ({ ...fence, failOpen: fence.whenDown === 'open' }));
  const parts = [
    ...counters.map((name) => `\n  counter ${name} { }`),
    isHost ? '' : OWN_ADDRESS_SETS,
    PORT_WATCH_SETS,
    hold.sets,
    section('Hooks: select gossip', isHost ? hostHooks(fences, uid, hold) : podHooks(options, hold)),
    section(
      'Redirect gossip to the fence',
      interceptionChains({ fences: intercepted, uid, marksSockets, isHost, hold }),
    ),
    hold.chains,
    section('Detect another program that takes the gossip port', portWatchChains(fences, isHost)),
  ];
  return `table inet ${TABLE} {${parts.join('')}\n}`;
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
  return holdRules({ fences: held, uid, marksSockets, marks, sendsDscp: without !== 'marks' });
}
