/**
 * Detects conflicts between Ringfence's kernel rules and other programs on a host. Each check returns one sentence that
 * describes the conflict, or undefined. The checks have two blind spots: marks that a program sets on its own sockets
 * or with eBPF, and iptables rules that `nft list ruleset` does not translate.
 */
import { existsSync, readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { type Cidr, createAdmission, NO_ADMISSION_RULES } from '../../../core/policy/admission.ts';
import { type IpRoute, type IpRule, isRouteToLoopback, LOCAL_TABLE, matchesMark } from './host-checks.ts';
import { HOST_LAYOUT, markText } from './layout.ts';
import { type FamilyFlag, TABLE } from './rules.ts';

const { marks, table: ROUTE_TABLE } = HOST_LAYOUT;
/** The preference of the rule for the main table. */
const MAIN_PREFERENCE = 32_766;

export function isOwnHostRule({ fwmark, fwmask, table }: IpRule): boolean {
  return Number(fwmark) === marks.toFence && fwmask === undefined && table === `${ROUTE_TABLE}`;
}

/** Returns the first routing rule of another program that could divert the app's marked packets away from the fence. */
function firstRival(rules: readonly IpRule[]): IpRule | undefined {
  const others = rules.filter((rule) => !isOwnHostRule(rule) && rule.table !== LOCAL_TABLE);
  return others.find((rule) => 'not' in rule || matchesMark(rule, marks.toFence));
}

/**
 * Returns the preference number that puts Ringfence's routing rule before all competing rules. Lower numbers come
 * first. Returns undefined if the rule is already ahead, or if a competing rule has the number 0.
 *
 * Programs such as wg-quick add rules without a preference, and each of those rules gets the number just below the
 * lowest one in use. Those rules would lose their order if no lower numbers were left. So this function returns the
 * largest number that works.
 */
export function preferenceToTake(rules: readonly IpRule[]): number | undefined {
  const rival = firstRival(rules)?.priority ?? MAIN_PREFERENCE;
  const isAhead = rules.some((rule) => isOwnHostRule(rule) && (rule.priority ?? 0) < rival);
  return isAhead || rival === 0 ? undefined : rival - 1;
}

export function findRoutingClash(
  family: FamilyFlag,
  rules: readonly IpRule[],
  routes: readonly IpRoute[],
): string | undefined {
  const named = (rule: IpRule, what: string) =>
    `another program's routing rule ${what} (\`ip ${family} rule\`, preference ${rule.priority})`;
  for (const rule of rules.filter((one) => !isOwnHostRule(one))) {
    if (rule.table === `${ROUTE_TABLE}`) return named(rule, `looks up table ${ROUTE_TABLE}, which the fence needs`);
    const mark = [marks.toFence, marks.fence].find((one) => matchesMark(rule, one) !== matchesMark(rule, 0));
    if (mark === undefined) continue;
    const condition = [rule.fwmark, rule.fwmask].filter(Boolean).join('/');
    return named(rule, `matches fwmark ${condition}, which also matches the fence's mark ${markText(mark)}`);
  }
  const rival = firstRival(rules);
  if (rival?.priority === 0) return named(rival, "has the highest priority, so the fence's rule cannot precede it");
  if (routes.every(isRouteToLoopback)) return undefined;
  return `routing table ${ROUTE_TABLE} contains another program's routes (\`ip ${family} route show table ${ROUTE_TABLE}\`)`;
}

/**
 * Checks for br_netfilter, which makes tproxy ineffective for packets from a bridge. `uplinks` are the interfaces that
 * lead to the members: those with a default route, or with an address in `admit.cidrs`.
 */
export function findBridgeClash(family: FamilyFlag, uplinks: readonly string[]): string | undefined {
  const sysctl = `net.bridge.bridge-nf-call-${family === '-4' ? 'iptables' : 'ip6tables'}`;
  const file = `/proc/sys/${sysctl.replaceAll('.', '/')}`;
  const bridge = uplinks.find((name) => existsSync(`/sys/class/net/${name}/bridge`));
  if (bridge === undefined || !existsSync(file) || readFileSync(file, 'utf8').trim() === '0') return undefined;
  return `this host's uplink ${bridge} is a bridge, and with ${sysctl}=1 the kernel cannot redirect its packets to the fence: set that sysctl to 0, unless another program needs it`;
}

/** Returns the interfaces that have an address in one of `cidrs`. */
export function interfacesIn(cidrs: readonly Cidr[], all = networkInterfaces()): readonly string[] {
  const { admits } = createAdmission({ ...NO_ADMISSION_RULES, cidrs });
  return Object.keys(all).filter((name) => cidrs.length > 0 && all[name]?.some(({ address }) => admits(address)));
}

/**
 * The anti-spoofing rules of Tailscale and of wg-quick's full tunnel, in nft and in iptables syntax. Each pattern
 * captures the VPN's interface.
 */
const DROPS_UNLESS_FROM_VPN = [
  /^(?=.*ip saddr 100\.64\.0\.0\/10 ).*iifname != "([^"*]+)\*?" .*\bdrop$/,
  /^-A ts-input -s 100\.64\.0\.0\/10 ! -i (\S+) -j DROP$/,
  /^(?=.*fib saddr type != local ).*iifname != "([^"]+)" .*\bdrop$/,
  /^-A PREROUTING -d \S+ ! -i (\S+) -m addrtype ! --src-type LOCAL -j DROP$/,
];

/**
 * Checks for a VPN's anti-spoofing rule. The fence delivers a peer's packets to the app over lo, and such a rule drops
 * them as spoofed. `mayCarryRing` returns whether an interface may carry gossip.
 */
export function findVpnClash(rulesets: readonly string[], mayCarryRing: (name: string) => boolean): string | undefined {
  for (const rule of rulesets.flatMap((text) => text.split('\n')).map((line) => line.trim())) {
    const name = DROPS_UNLESS_FROM_VPN.map((pattern) => pattern.exec(rule)?.[1]).find(Boolean);
    if (name === undefined || name === 'lo' || !mayCarryRing(name)) continue;
    return `gossip over ${name} cannot be fenced, because the VPN's rule \`${rule}\` drops the packets that the fence forwards to the app over lo. If the ring uses other interfaces, list only those interfaces' networks in admit.cidrs`;
  }
  return undefined;
}

const OUR_MARK = new RegExp(
  `mark\\b.*?\\b0x0*(${Object.values(marks)
    .map((mark) => mark.toString(16))
    .join('|')})\\b`,
);
/** Rules that overwrite the whole connection mark, unconditionally or for all TCP, in nft and in iptables syntax. */
const SAVES_EVERY_MARK = [
  /^(meta l4proto tcp )?(counter packets \d+ bytes \d+ )?ct mark set (meta )?mark$/,
  /^-A (PREROUTING|INPUT|OUTPUT|POSTROUTING) (-p tcp )?-j CONNMARK --save-mark --nfmask 0xffffffff --ctmask 0xffffffff$/,
];

/**
 * Checks whether another program has a rule that uses Ringfence's marks or overwrites the connection mark. `rulesets`
 * are the listings of nftables and of legacy iptables, without comments.
 */
export function findMarkClash(rulesets: readonly string[]): string | undefined {
  let table = '';
  let chain = '';
  let isHooked = true;
  for (const line of rulesets.flatMap((text) => text.split('\n'))) {
    const rule = line.trim().replace(/\s+/g, ' ');
    if (/^(table |\*)/.test(line)) {
      table = rule.replace(/^\*/, 'legacy table ');
      chain = '';
      isHooked = true;
    } else if (rule.startsWith('chain ')) {
      chain = `, ${rule}`;
      isHooked = false;
    } else if (/^type \w+ hook /.test(rule)) isHooked = true;
    if (table === `table inet ${TABLE} {`) continue;
    const mark = OUR_MARK.exec(rule)?.[1];
    if (mark === undefined && !(isHooked && SAVES_EVERY_MARK.some((pattern) => pattern.test(rule)))) continue;
    const what = mark
      ? `uses the fence's mark 0x${mark}`
      : "overwrites the marks of all connections, including the fence's";
    return `another program's firewall rule ${what} (${`${table}${chain}`.replaceAll(' {', '')}: \`${rule}\`)`;
  }
  return undefined;
}

/** Removes rule comments, because a comment may contain text that looks like a rule. */
export function withoutComments(ruleset: string): string {
  return ruleset.replace(/ (-m comment --)?comment ("[^"]*"|\S+)/g, '');
}
