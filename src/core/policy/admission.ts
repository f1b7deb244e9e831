/**
 * Who belongs to the ring: rules about addresses (CIDRs, DNS) and about member names. createAdmission answers for the peers of frames,
 * createIdentity for members and ring instances, and mayHaveNewOwner says whether an address still belongs to its member.
 */
import { isIPv4, isIPv6 } from 'node:net';
import { formatAddress, isV4Mapped, parseAddress } from '../protocol/address.ts';
import type { RingService } from './ring-services.ts';

export interface Cidr {
  readonly address: string;
  readonly prefix: number;
  readonly family: 'ipv4' | 'ipv6';
}

/** The rules, and what DNS and gossip say at the moment. Structured-clone safe, so that every thread decides by the same data. */
export interface AdmissionRules {
  readonly cidrs: readonly Cidr[];
  /** Whether DNS names are configured: then an empty answer admits nobody instead of everybody. */
  readonly byListing: boolean;
  /**
   * Addresses of the last good DNS answers, and those that left an answer within the grace period, as formatAddress writes them. Ignored
   * without `byListing`.
   */
  readonly dns: readonly string[];
  /** Whether name patterns are configured. */
  readonly byName: boolean;
  /** Addresses at which gossip has living members, none of which matches a name pattern. */
  readonly misnamed: readonly string[];
  /** Addresses with several members behind them (NAT, a host network): a foreign label from one does not count against the others. */
  readonly shared: readonly string[];
  /** Whether the fence can ping members by name to check that they still have their addresses. */
  readonly asksMembers: boolean;
  /** Addresses at which the member that gossip lists no longer answers. */
  readonly newOwners: readonly string[];
  /** Whether the rules name every member now, so that the label admits nobody else. A ring in another cluster may have the same name. */
  readonly needsListing?: boolean;
  /** The ClusterIPs through which the app may join its ring. Only a gateway knows them. */
  readonly services?: readonly RingService[];
}

export const NO_ADMISSION_RULES: AdmissionRules = {
  cidrs: [],
  byListing: false,
  dns: [],
  byName: false,
  misnamed: [],
  shared: [],
  asksMembers: false,
  newOwners: [],
};

/** Queries on the rules. An address is text in any notation, and IPv4-mapped IPv6 counts as IPv4. */
export interface Admission {
  /** Identifies this version of the rules within the thread. Store it with any cached answer. */
  readonly revision: number;
  /** False when nothing is configured, so that everybody is admitted: callers warn of that. */
  readonly hasRules: boolean;
  readonly asksMembers: boolean;
  readonly needsListing?: boolean | undefined;
  /** Whether a CIDR or DNS names the address, and no misnamed members are known there. */
  admits(address: string): boolean;
  /** Whether only a DNS entry is missing: no CIDR could name the address, and no misnamed members are known there. */
  awaitsDns(address: string): boolean;
  shared(address: string): boolean;
  hasNewOwner(address: string): boolean;
  /** The ring's Services. Those whose address the rules admit are left out: the operator has said that these are dialled as they are. */
  readonly services: readonly RingService[];
}

/** Addresses whose verdict is cached: there may be thousands of CIDRs to try. */
const VERDICTS_MAX = 1_024;

let revisions = 0;

export function createAdmission(rules: AdmissionRules): Admission {
  const { cidrs, byListing, asksMembers } = rules;
  const inCidrs = matchCidrs(cidrs);
  const dns = new Set(byListing ? rules.dns : []);
  const [misnamed, shared, newOwners] = [new Set(rules.misnamed), new Set(rules.shared), new Set(rules.newOwners)];
  const byAddress = cidrs.length > 0 || byListing;
  const hasRules = byAddress || rules.byName;
  const judge = (address: string): boolean => {
    const canonical = canonicalAddress(address);
    if (canonical === undefined || misnamed.has(canonical)) return false;
    return !byAddress || dns.has(canonical) || inCidrs(parseAddress(canonical) as Uint8Array);
  };
  const verdicts = new Map<string, boolean>();
  return {
    revision: ++revisions,
    hasRules,
    asksMembers,
    needsListing: rules.needsListing,
    services: (rules.services ?? []).filter(({ address }) => !judge(address)),
    admits(address) {
      if (!hasRules) return true;
      const known = verdicts.get(address);
      if (known !== undefined) return known;
      if (verdicts.size >= VERDICTS_MAX) verdicts.clear();
      const verdict = judge(address);
      verdicts.set(address, verdict);
      return verdict;
    },
    awaitsDns(address) {
      const canonical = canonicalAddress(address) ?? '';
      return byListing && cidrs.length === 0 && !dns.has(canonical) && !misnamed.has(canonical);
    },
    shared: (address) => shared.size > 0 && shared.has(canonicalAddress(address) ?? ''),
    hasNewOwner: (address) => newOwners.size > 0 && newOwners.has(canonicalAddress(address) ?? ''),
  };
}

/** Whether the address is kept out even if it shows the ring's label. */
export function lacksListing(admission: Admission, address: string): boolean {
  return admission.needsListing === true && !admission.admits(address);
}

/** Reads `10.0.0.0/8`, `fd00::/8` or an address alone, which stands for one host; undefined for anything else. */
export function parseCidr(text: string): Cidr | undefined {
  const match = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text);
  const address = match?.[1] ?? '';
  const family = isIPv4(address) ? 'ipv4' : isIPv6(address) ? 'ipv6' : undefined;
  if (family === undefined || address.includes('%')) return undefined;
  const widest = family === 'ipv4' ? 32 : 128;
  const prefix = match?.[2] === undefined ? widest : Number(match[2]);
  return prefix > widest ? undefined : { address, prefix, family };
}

/** The bits in front of an IPv4 address in its 16 bytes. */
const V4_MAPPED_BITS = 96;

/**
 * Returns whether 16 address bytes are in one of `cidrs`. An IPv4-mapped network is the IPv4 network that it means, and ::/0 names no IPv4 address. Node's
 * BlockList makes a native object for each question, which is too costly for thousands of peers.
 */
function matchCidrs(cidrs: readonly Cidr[]): (address: Uint8Array) => boolean {
  const networks = cidrs.map(({ address, prefix, family }) => ({
    bytes: parseAddress(address) as Uint8Array,
    bits: family === 'ipv4' ? V4_MAPPED_BITS + prefix : prefix,
  }));
  return (address) => {
    const leastBits = isV4Mapped(address) ? V4_MAPPED_BITS : 0;
    return networks.some(({ bytes, bits }) => bits >= leastBits && commonBits(address, bytes) >= bits);
  };
}

/** How many leading bits two addresses share. */
function commonBits(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length; i++) {
    const differing = (a[i] as number) ^ (b[i] as number);
    if (differing !== 0) return 8 * i + Math.clz32(differing << 24);
  }
  return 8 * a.length;
}

/** An IPv4-mapped network as the IPv4 network that it means; others as they are. */
export function unmapCidr(cidr: Cidr): Cidr {
  const bytes = cidr.family === 'ipv6' && cidr.prefix >= 96 ? parseAddress(cidr.address) : undefined;
  if (bytes === undefined || !isV4Mapped(bytes)) return cidr;
  return { address: formatAddress(bytes), prefix: cidr.prefix - 96, family: 'ipv4' };
}

/** An address in the one notation that the rules use, IPv4-mapped IPv6 as IPv4; undefined for text that is no address. */
export function canonicalAddress(address: string): string | undefined {
  if (isIPv4(address)) return address;
  const bytes = parseAddress(address);
  return bytes === undefined ? undefined : formatAddress(bytes);
}

/** The rules that members and ring instances must satisfy. Structured-clone safe. */
export interface IdentityRules {
  readonly cidrs: readonly Cidr[];
  /** Patterns for matchesName. */
  readonly names: readonly string[];
  /** Addresses that DNS lists; undefined where no DNS name is configured, or until all of them have answered. */
  readonly dns?: readonly string[];
  /** The name that messages use for the source of `dns`, if that is not admit.dns alone. */
  readonly listedBy?: string;
}

export const NO_IDENTITY_RULES: IdentityRules = { cidrs: [], names: [] };

/** Which kind of rule a member breaks. */
export type Outside = 'address' | 'name';

export interface Identity {
  readonly hasRules: boolean;
  /** Which rule a member of this name and address breaks; undefined when it satisfies all that are configured. */
  outside(name: string, address: string): Outside | undefined;
  outsideAddress(address: string): boolean;
  outsideName(name: string): boolean;
}

export function createIdentity({ cidrs, names, dns }: IdentityRules): Identity {
  const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: dns !== undefined, dns: dns ?? [] });
  const outsideAddress = (address: string) => !admission.admits(address);
  const outsideName = (name: string) => names.length > 0 && !names.some((pattern) => matchesName(pattern, name));
  return {
    hasRules: admission.hasRules || names.length > 0,
    outside: (name, address) => (outsideAddress(address) ? 'address' : outsideName(name) ? 'name' : undefined),
    outsideAddress,
    outsideName,
  };
}

/** The longest name pattern: Kubernetes names have at most 253 characters. */
export const NAME_PATTERN_MAX_CHARS = 253;

/**
 * Whether the whole of `name` matches `pattern`, where `*` stands for any text and `?` for one character (a UTF-16 unit, as in names from
 * decodeText). It backtracks to the last `*` only, so it takes at most pattern.length * name.length steps.
 */
export function matchesName(pattern: string, name: string): boolean {
  let [p, n, starAt, retryAt] = [0, 0, -1, 0];
  while (n < name.length) {
    if (pattern[p] === '*') {
      starAt = p++;
      retryAt = n;
    } else if (pattern[p] === '?' || pattern[p] === name[n]) {
      p++;
      n++;
    } else if (starAt >= 0) {
      p = starAt + 1;
      n = ++retryAt;
    } else {
      return false;
    }
  }
  while (pattern[p] === '*') p++;
  return p === pattern.length;
}

/** The maximum age of a DNS answer, in ms. Once a member has been silent for longer, the rules' verdict on its address is about the current owner. */
export const DNS_AGE_MS = 60_000;

interface OwnerFacts {
  /** Whether gossip has a member of ours at the address, living or gone. */
  readonly isKnown: boolean;
  /** Whether that member answered a ping by name, or a fence of our cluster said that it guards the address. */
  readonly answered: boolean;
  /** Whether the address has shown the own label since the member fell silent. */
  readonly showedLabel: boolean;
  /** How long the member has been silent, in ms. */
  readonly silentMs: number;
  /** Whether the admission rules name the address now, not counting the grace period. */
  readonly isNamed: boolean;
}

/**
 * Whether an address may have gone from its member to somebody else; then nothing of the ring is sent there. Gossip and DNS learn of that
 * too late. But a member answers a ping only if the ping names it, so a new owner shows by its silence, whatever its label. Where gossip
 * knows no member, the admission rules alone decide.
 */
export function mayHaveNewOwner({ isKnown, answered, showedLabel, silentMs, isNamed }: OwnerFacts): boolean {
  return isKnown && !answered && !showedLabel && !(silentMs >= DNS_AGE_MS && isNamed);
}
