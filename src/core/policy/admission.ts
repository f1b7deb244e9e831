/**
 * The allowlist: rules about addresses (CIDRs, DNS) and member names that define who belongs to the ring.
 * createAdmission evaluates them for the peer of a frame, and createIdentity for members and hash ring instances.
 * mayHaveNewOwner decides whether an address still belongs to its member.
 */
import { isIPv4, isIPv6 } from 'node:net';
import { formatAddress, isV4Mapped, parseAddress } from '../protocol/address.ts';
import type { RingService } from './ring-services.ts';

export interface Cidr {
  readonly address: string;
  readonly prefix: number;
  readonly family: 'ipv4' | 'ipv6';
}

/**
 * The configured rules, plus current data from DNS and gossip. The object can be copied with structured clone, so that
 * every thread uses the same data.
 */
export interface AdmissionRules {
  readonly cidrs: readonly Cidr[];
  /** Whether DNS names are configured. If so, an empty `dns` list matches no peer. */
  readonly byListing: boolean;
  /**
   * The addresses in the last successful DNS responses. An address that disappears from DNS stays here for a grace
   * period. The addresses are formatted by formatAddress. This list is ignored if `byListing` is false.
   */
  readonly dns: readonly string[];
  /** Whether name patterns are configured. */
  readonly byName: boolean;
  /** Addresses that have alive members, none of which matches a configured name pattern. */
  readonly misnamed: readonly string[];
  /**
   * Addresses that several members share (NAT, a host network). If one member sends another ring's cluster label from
   * such an address, the fence does not treat the other members there as foreign.
   */
  readonly shared: readonly string[];
  /** Whether the fence can ping a member by name, to check that its address has not been reassigned. */
  readonly asksMembers: boolean;
  /**
   * Addresses that may have been reassigned. Gossip still lists a member at each of them, but that member no longer
   * responds there.
   */
  readonly newOwners: readonly string[];
  /**
   * Whether a peer must be on the allowlist even if it sends our label. The label alone may not be enough, because a
   * ring in another Kubernetes cluster may have the same name. This field is set only while the allowlist covers every
   * member.
   */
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

/** Checks addresses against the allowlist. An address may be in any notation, and IPv4-mapped IPv6 counts as IPv4. */
export interface Admission {
  /** Identifies this version of the rules within the thread, for callers that cache a result. */
  readonly revision: number;
  /** False if no rule is configured. Every peer is then allowed, and callers warn about that. */
  readonly hasRules: boolean;
  readonly asksMembers: boolean;
  readonly needsListing?: boolean | undefined;
  /** Whether a CIDR or DNS covers the address, and it is not in `misnamed`. */
  admits(address: string): boolean;
  /**
   * Whether a missing DNS entry is the only reason why the address is not allowed. Always false if CIDRs are
   * configured, or if the members at the address match no name pattern (`misnamed`).
   */
  awaitsDns(address: string): boolean;
  shared(address: string): boolean;
  hasNewOwner(address: string): boolean;
  /**
   * The ring's Services. A Service is left out if its ClusterIP is on the allowlist, because the fence then dials the
   * ClusterIP directly.
   */
  readonly services: readonly RingService[];
}

/** Verdicts are cached by address, because there may be thousands of CIDRs to check. */
const VERDICTS_MAX = 1_024;

let revisions = 0;

export function createAdmission(rules: AdmissionRules): Admission {
  const { cidrs, byListing, asksMembers } = rules;
  const inCidrs = matchCidrs(cidrs);
  const dns = new Set(byListing ? rules.dns : []);
  const misnamed = new Set(rules.misnamed);
  const shared = new Set(rules.shared);
  const newOwners = new Set(rules.newOwners);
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

/** Whether the address is rejected even if it sends the ring's label. */
export function lacksListing(admission: Admission, address: string): boolean {
  return admission.needsListing === true && !admission.admits(address);
}

export interface LabelDoubts {
  /** Whether another ring may use the same label. If so, a peer must be on the allowlist even if it sends the label. */
  readonly isLabelShared?: boolean | undefined;
  /** Whether the allowlist is known to cover every member. If so, a peer must be on it even if it sends the label. */
  readonly needsListing?: boolean | undefined;
}

/** Whether the ring's cluster label proves that its sender is a member. */
export function isLabelProof({ isLabelShared, needsListing }: LabelDoubts, isAdmitted: boolean): boolean {
  return !isLabelShared && (isAdmitted || !needsListing);
}

/** Like `isLabelProof`, for the sender at `address`. */
export function isLabelProofAt(
  { isLabelShared }: Pick<LabelDoubts, 'isLabelShared'>,
  admission: Admission,
  address: string,
): boolean {
  return isLabelProof({ isLabelShared, needsListing: admission.needsListing }, admission.admits(address));
}

/** Parses `10.0.0.0/8`, `fd00::/8` or a single address. Returns undefined for anything else. */
export function parseCidr(text: string): Cidr | undefined {
  const match = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text);
  const address = match?.[1] ?? '';
  const family = isIPv4(address) ? 'ipv4' : isIPv6(address) ? 'ipv6' : undefined;
  if (family === undefined || address.includes('%')) return undefined;
  const widest = family === 'ipv4' ? 32 : 128;
  const prefix = match?.[2] === undefined ? widest : Number(match[2]);
  return prefix > widest ? undefined : { address, prefix, family };
}

/** The length of the prefix of an IPv4-mapped IPv6 address. */
const V4_MAPPED_BITS = 96;

/**
 * Returns a function that tests whether a 16-byte address is in one of `cidrs`. An IPv4-mapped network is treated as
 * the equivalent IPv4 network, and ::/0 matches no IPv4 address. Node's BlockList allocates a native object for each
 * query, which is too slow for thousands of peers.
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

function commonBits(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length; i++) {
    const differing = (a[i] as number) ^ (b[i] as number);
    if (differing !== 0) return 8 * i + Math.clz32(differing << 24);
  }
  return 8 * a.length;
}

/** Converts an IPv4-mapped network to the equivalent IPv4 network. Other networks are returned unchanged. */
export function unmapCidr(cidr: Cidr): Cidr {
  const bytes = cidr.family === 'ipv6' && cidr.prefix >= 96 ? parseAddress(cidr.address) : undefined;
  if (bytes === undefined || !isV4Mapped(bytes)) return cidr;
  return { address: formatAddress(bytes), prefix: cidr.prefix - 96, family: 'ipv4' };
}

/**
 * Returns an address in the notation that the rules use, with IPv4-mapped IPv6 as IPv4. Returns undefined if the text
 * is not an address.
 */
export function canonicalAddress(address: string): string | undefined {
  // An IPv4 address has only one spelling. Skipping the conversion matters for lists with a million entries.
  if (isIPv4(address)) return address;
  const bytes = parseAddress(address);
  return bytes === undefined ? undefined : formatAddress(bytes);
}

/** The rules that members and hash ring instances must satisfy. The object can be copied with `structuredClone`. */
export interface IdentityRules {
  readonly cidrs: readonly Cidr[];
  /** Patterns for matchesName. */
  readonly names: readonly string[];
  /** The addresses that DNS lists. Undefined if no DNS name is configured, or until all names have been resolved. */
  readonly dns?: readonly string[];
  /**
   * Tells users where the addresses in `dns` come from, for example "the ring's pods". Undefined if they all come from
   * the `admit.dns` setting.
   */
  readonly listedBy?: string;
}

export const NO_IDENTITY_RULES: IdentityRules = { cidrs: [], names: [] };

export type Outside = 'address' | 'name';

export interface Identity {
  readonly hasRules: boolean;
  /** Returns the rule that the member violates, if any. */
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
 * Whether the whole of `name` matches `pattern`, where `*` stands for any text and `?` for one character (a UTF-16
 * unit, as in names from decodeText). It backtracks to the last `*` only, so it takes at most pattern.length *
 * name.length steps.
 */
export function matchesName(pattern: string, name: string): boolean {
  let p = 0;
  let n = 0;
  let starAt = -1;
  let retryAt = 0;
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

/**
 * How long DNS may keep listing a member's address after the member has gone. If a member has been silent for this long
 * and its address is still on the allowlist, the allowlist entry must refer to the address's current owner.
 */
export const DNS_AGE_MS = 60_000;

interface OwnerFacts {
  /** Whether gossip has a member of ours at the address, in any state. */
  readonly isKnown: boolean;
  /**
   * Whether the member at the address responded to a ping that was addressed to it by name. Also true if a fence of our
   * ring reported that its own app has this address.
   */
  readonly answered: boolean;
  /** Whether our cluster label has arrived from the address since the member at that address stopped responding. */
  readonly showedLabel: boolean;
  readonly silentMs: number;
  /**
   * Whether the address is on the allowlist now. An address that has disappeared from DNS does not count, although it
   * stays on the allowlist for a grace period.
   */
  readonly isNamed: boolean;
}

/**
 * Whether a member's address may have been reassigned to another pod or host. If so, the fence sends no gossip there.
 * Gossip and DNS notice a reassignment too late, so the fence pings the member by name. memberlist responds only to
 * pings for its own name, so a new owner does not respond, whatever label it uses. Returns false if gossip has no
 * member at the address, which leaves the decision to the allowlist.
 */
export function mayHaveNewOwner({ isKnown, answered, showedLabel, silentMs, isNamed }: OwnerFacts): boolean {
  return isKnown && !answered && !showedLabel && !(silentMs >= DNS_AGE_MS && isNamed);
}
