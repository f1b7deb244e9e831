/**
 * Checks whether the kernel rules may be installed in this network namespace. Each check returns a one-sentence reason
 * for refusing, or undefined if it passes. intercept.ts collects the inputs.
 */
import { isIP } from 'node:net';
import { COMMENT_PREFIX } from './interception-rules.ts';
import { POD_LAYOUT } from './layout.ts';
import { type FamilyFlag, type FencePorts, findClash, type InterceptOptions, RULE_PREFERENCE, TABLE } from './rules.ts';

const { marks, table: ROUTE_TABLE, protocol: ROUTE_PROTOCOL } = POD_LAYOUT;

/**
 * Inode numbers of the initial network namespace: the fixed one since Linux 6.18, and the usual ones of earlier
 * kernels.
 */
const INITIAL_NETNS_INODES: ReadonlySet<string> = new Set(['4026531833', '4026531840', '4026531956', '4026531992']);

/** Istio's proxy runs under this uid, and Istio's rules exempt its traffic. */
const ISTIO_UID = 1337;

const FENCE_NAME = /^[A-Za-z0-9._-]{1,64}$/;
export const CAP_NET_RAW = 13;

/** Matches the comment on Ringfence's own rules. */
const OWN_COMMENT = new RegExp(`comment "${COMMENT_PREFIX}([^"]*)"`, 'g');

/** An entry of `ip -j -N rule`. */
export interface IpRule {
  readonly priority?: number;
  /** Present where the rule's condition is inverted. */
  readonly not?: null;
  readonly fwmark?: string;
  readonly fwmask?: string;
  readonly table?: string;
  readonly protocol?: string;
}

/** An entry of `ip -j -N route show table all`. */
export interface IpRoute {
  readonly type?: string;
  readonly dst?: string;
  readonly dev?: string;
  readonly gateway?: string;
  readonly metric?: number;
  readonly protocol?: string;
  readonly table?: string;
}

/** The kernel's table `local` and the route type `local`, as `ip -N` prints them. */
export const LOCAL_TABLE = '255';
const LOCAL_TYPES = ['2', 'local'];

/** Returns the unicast addresses of the namespace, ignoring local routes for a whole prefix. */
export function localAddressesIn(routes: readonly IpRoute[]): readonly string[] {
  const local = routes.filter(({ table, type = '' }) => table === LOCAL_TABLE && LOCAL_TYPES.includes(type));
  return local.map(({ dst = '' }) => dst).filter((dst) => isIP(dst) !== 0);
}

/** Refuses options from which no valid rules can be generated. */
export function refuseOptions({ fences, uid }: InterceptOptions): string | undefined {
  if (fences.length === 0) return 'there is no fence to install rules for';
  if (uid === ISTIO_UID) return `uid ${ISTIO_UID} belongs to Istio's proxy: run the fence under another uid`;
  if (!Number.isInteger(uid) || uid < 1 || uid > 0xffff_fffe) {
    return `uid ${uid} is root or invalid, and the rules identify the fence by its uid: run the fence under its own unprivileged uid`;
  }
  for (const [i, one] of fences.entries()) {
    const { fence, port, peerPorts, proxyPort, appUid } = one;
    if (appUid === uid) return `transparent.host.user has the fence's own uid ${uid}: run the app as another user`;
    if (!FENCE_NAME.test(fence)) return 'the fence name must be 1 to 64 letters, digits, dots, dashes or underscores';
    const wrong = [port, proxyPort, ...peerPorts].find((n) => !Number.isInteger(n) || n < 1 || n > 65_535);
    if (wrong !== undefined) return `${wrong} is not a valid port`;
    if ([port, ...peerPorts].includes(proxyPort)) return `proxyPort ${proxyPort} is also a gossip port: choose another`;
    const clash = findClash(one, fences.slice(0, i));
    if (clash !== undefined) return `${clash.setting} of the fence ${fence}: ${clash.why}`;
  }
  return undefined;
}

export const NET_ADMIN_MISSING =
  "installing rules needs CAP_NET_ADMIN: run this command as root with NET_ADMIN, for example in an init container. Do not run it in the fence's container";

/** Whether the error output of nft or ip shows that it lacks CAP_NET_ADMIN. */
export function isRefused(stderr: string): boolean {
  return /Operation not permitted|Permission denied/.test(stderr);
}

/** The properties that distinguish the host's network namespace from a pod's. */
export interface NamespaceFacts {
  /** The target of the link /proc/thread-self/ns/net. */
  readonly netns: string;
  /**
   * Whether /proc/sys/net contains the sysctls that only the initial namespace has (net/core/sysctl_net_core.c
   * `net_core_table`). Undefined if it cannot be read.
   */
  readonly initialSysctls: boolean | undefined;
  /** Interfaces that are backed by a physical or paravirtual device. */
  readonly devices: readonly string[];
}

/**
 * Refuses to install a pod's rules in the host's network namespace. The check recognises that namespace by sysctls that
 * exist only there. It looks for a physical network device only if it cannot read the sysctls, because devices can
 * mislead. A pod may have such a device (SR-IOV), and /sys may show another namespace.
 */
export function refuseHostNetwork({ netns, initialSysctls, devices }: NamespaceFacts): string | undefined {
  const inode = /\[(\d+)\]/.exec(netns)?.[1] ?? '';
  const why =
    initialSysctls === true || INITIAL_NETNS_INODES.has(inode)
      ? 'this is the initial network namespace'
      : initialSysctls === undefined && devices.length > 0
        ? `interface ${devices[0]} is a physical device`
        : undefined;
  if (why === undefined) return undefined;
  return `${why}: the rules are meant for a pod, and here they would intercept the gossip of the whole host. To fence an app on a host, set transparent.host (docs/install/hosts.md). In Kubernetes, set hostNetwork: false on the pod`;
}

/**
 * Refuses to replace an nftables table that belongs to another installation. `ruleset` is the output of `nft list
 * ruleset`. The table may be replaced if it has a rule for at least one of `fences`. It then comes from an earlier
 * version of the same configuration, which may have had more or fewer fences.
 */
export function refuseOtherTable(ruleset: string, fences: readonly Pick<FencePorts, 'fence'>[]): string | undefined {
  const at = ruleset.indexOf(`table inet ${TABLE} {`);
  if (at < 0) return undefined;
  const end = ruleset.indexOf('\n}', at);
  const owners = Array.from(ruleset.slice(at, end < 0 ? undefined : end).matchAll(OWN_COMMENT), ([, name]) => name);
  if (owners.length === 0)
    return `a table inet ${TABLE} exists that Ringfence did not create: delete or rename it first`;
  if (fences.some(({ fence }) => owners.includes(fence))) return undefined;
  const whose = `the fence ${owners.map((name) => JSON.stringify(name)).join(' and ')}`;
  return `this network namespace already has rules for ${whose}: put all fences of a namespace into one configuration file, or remove those rules first`;
}

/** Whether the rule's fwmark condition matches `mark`, ignoring any `not`. */
export function matchesMark({ fwmark, fwmask = '0xffffffff' }: IpRule, mark: number): boolean {
  return fwmark === undefined || ((mark ^ Number(fwmark)) & Number(fwmask)) === 0;
}

export function isOwnRule({ priority, fwmark, fwmask, table, protocol }: IpRule): boolean {
  return (
    priority === RULE_PREFERENCE &&
    fwmark !== undefined &&
    Number(fwmark) === marks.toFence &&
    fwmask === undefined &&
    table === `${ROUTE_TABLE}` &&
    protocol === `${ROUTE_PROTOCOL}`
  );
}

export function isRouteToLoopback({ type, dst, dev }: IpRoute): boolean {
  return LOCAL_TYPES.includes(type ?? '') && dst === 'default' && dev === 'lo';
}

export function isOwnRoute(route: IpRoute): boolean {
  return isRouteToLoopback(route) && route.protocol === `${ROUTE_PROTOCOL}`;
}

/**
 * Refuses to install Ringfence's rules if they would conflict with existing routing. There are three cases:
 * - Another program's routing rule matches Ringfence's packet marks.
 * - Another program's routing rule sends unmarked packets to Ringfence's routing table (100).
 * - Ringfence's routing table has a route that does not lead to lo.
 */
export function refuseRouting(
  family: FamilyFlag,
  rules: readonly IpRule[],
  routes: readonly IpRoute[],
): string | undefined {
  const tool = `ip ${family}`;
  const takesOurMark = (one: IpRule) =>
    Object.values(marks).some((mark) => matchesMark(one, mark) !== matchesMark(one, 0));
  const takesOurRoute = (one: IpRule) => one.table === `${ROUTE_TABLE}` && ('not' in one || matchesMark(one, 0));
  const rule = rules.find((one) => !isOwnRule(one) && (takesOurMark(one) || takesOurRoute(one)));
  if (rule !== undefined) {
    const what = takesOurMark(rule) ? `matches fwmark ${rule.fwmark}` : `looks up table ${ROUTE_TABLE}`;
    return `another program's routing rule ${what} (\`${tool} rule\`, preference ${rule.priority}), which conflicts with the fence's marks or routing table`;
  }
  if (!routes.every(isRouteToLoopback)) {
    return `routing table ${ROUTE_TABLE} contains another program's routes (\`${tool} route show table ${ROUTE_TABLE}\`)`;
  }
  return undefined;
}
