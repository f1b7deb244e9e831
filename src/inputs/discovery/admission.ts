/**
 * Maintains one fence's allowlist while it runs. The allowlist combines the configured CIDRs, the sources (DNS names
 * and pods), temporary allowances, and what gossip reveals about addresses.
 */

import { isDeepStrictEqual } from 'node:util';
import { type Clock, every } from '../../base/process/clock.ts';
import { type AddressRules, NO_ADDRESS_RULES } from '../../core/gossip/address-rules.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import {
  type Admission,
  type AdmissionRules,
  type Cidr,
  createAdmission,
  type IdentityRules,
  NO_ADMISSION_RULES,
} from '../../core/policy/admission.ts';
import { listingOf, type Source } from '../../core/policy/source.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { Fault, UnclearPeer } from '../../proxy/contract.ts';
import { lookupTimesFor, STRANGER_WAIT_MS } from '../config/lookup-times.ts';
import type { FenceConfig } from '../config/resolve.ts';
import type { Pod } from '../kubernetes/pod.ts';
import type { PodSelection } from '../kubernetes/pod-selection.ts';
import { AllowanceTable } from './allowance-table.ts';
import type { Discovery, Subscription } from './discovery.ts';
import type { PodRecords } from './pod-records.ts';
import { merged, SourceResolver, type SourceStatus } from './resolver.ts';

const GOSSIP_INTERVAL_MS = 1_000;

/**
 * After the listed addresses have changed, pod changes are batched for this long, because the cost of an update grows
 * with the size of the ring. At other times, a pod change applies immediately.
 */
export const PODS_GAP_MS = 50;

/** The name that messages use for the origin of the allowed addresses, for each combination of sources. */
const LISTED_BY = {
  dns: {},
  pods: { listedBy: "the ring's pods" },
  both: { listedBy: "admit.dns and the ring's pods" },
};

/** The CIDRs that are equivalent to an empty allowlist, which allows every address. */
const EVERYONE: readonly Cidr[] = [
  { address: '0.0.0.0', prefix: 0, family: 'ipv4' },
  { address: '::', prefix: 0, family: 'ipv6' },
];

/** A reload keeps the previous CIDRs until all sources have responded, so repeated reloads can accumulate them. */
const CIDRS_MAX = 10_000;

export interface AdmissionConfig {
  readonly cidrs: readonly Cidr[];
  readonly sources: readonly Source[];
  readonly pods?: PodSelection | undefined;
  readonly names: readonly string[];
  readonly graceMs: number;
  readonly needsListing?: boolean | undefined;
  readonly adoption?: FenceConfig['adoption'];
}

interface FenceAdmissionOptions {
  readonly config: AdmissionConfig;
  readonly refreshMs: number;
  /** Whether the fence pings members by name to check that they still own their addresses. */
  readonly asksMembers: boolean;
  /** Undefined while inspection is off, in which case no member names are known. */
  readonly gossip: Pick<GossipView, 'addressRules' | 'setIdentity'> | undefined;
  readonly discovery: Discovery;
  /** At a gateway: the records of the pods, and the name of the fence's ring in them. */
  readonly gateway?: { readonly pods: PodRecords; readonly ring: string } | undefined;
  readonly clock: Clock;
  /** Called when a source newly lists `address`. Clears any evidence that the address is foreign. */
  absolve(address: string): void;
  onFault(fault: Fault): void;
}

/** What the fence knows about addresses, in addition to the configuration, DNS and gossip. */
interface AddressFacts {
  /**
   * Addresses that may have been reassigned. Gossip still lists a member at each of them, but that member no longer
   * responds there.
   */
  readonly changed: readonly string[];
  /** Addresses that several members shared before the fence restarted. */
  readonly shared: readonly string[];
}

export class FenceAdmission {
  readonly allowances: AllowanceTable;
  readonly #options: FenceAdmissionOptions;
  readonly #resolver;
  #config: AdmissionConfig;
  /**
   * The CIDRs in effect. After a reload, the previous CIDRs remain until all sources have responded, so that a failing
   * source does not cut off any member.
   */
  #cidrs: readonly Cidr[];
  /** An allowlist with only the configured CIDRs. */
  #byCidr: Admission;
  #gossip: AddressRules = NO_ADDRESS_RULES;
  #facts: AddressFacts = { changed: [], shared: [] };
  #listed: ReadonlySet<string> = new Set();
  /** When each address stopped being listed. An entry is needed only for `admit.grace`. */
  readonly #delistedMs = new Map<string, number>();
  #rules = NO_ADMISSION_RULES;
  #identity: IdentityRules | undefined;
  #answeredMs: number | undefined;
  /** One callback for each waiting call of `ask()`. proxy/pending-frames.ts limits their number. */
  readonly #waiting = new Set<() => void>();
  #onChange: (rules: AdmissionRules) => void = () => {};
  #cancel: (() => void) | undefined;
  /** Cancels the batching timer (PODS_GAP_MS). Undefined while no timer is running. */
  #cancelPodsGap: (() => void) | undefined;
  /** Whether the pods have changed since the last update. */
  #havePodsChanged = false;
  /** Undefined until the fence starts. */
  #subscription: Subscription | undefined;

  /** The caller is responsible for applying the initial `rules()`. */
  constructor(options: FenceAdmissionOptions) {
    const { config, refreshMs, clock, onFault } = options;
    this.#options = options;
    this.#config = config;
    this.#cidrs = config.cidrs;
    this.#byCidr = byCidrAlone(config);
    const times = lookupTimesFor(config.adoption?.strangerWaitMs ?? STRANGER_WAIT_MS);
    this.#resolver = new SourceResolver({
      sources: config.sources,
      // The subscription exists by now, because the resolver runs only after `start`.
      lookup: (...question) => (this.#subscription as Subscription).lookup(...question, times),
      clock,
      refreshMs,
      graceMs: config.graceMs,
      onChange: (newlyListed) => this.#takeAnswer(newlyListed),
      onProblem: ({ kind, name }, why) => {
        // Report only DNS problems here, because the pod watch reports its own.
        if (kind === 'dns') onFault(dnsFault(name, why, this.sources()));
        this.#updateRules();
      },
    });
    this.allowances = new AllowanceTable({
      clock,
      ring: options.gateway?.ring ?? '',
      pods: options.gateway?.pods,
      arePodsCurrent: () => this.arePodsCurrent(),
      answeredMs: () => this.#answeredMs,
      isListedPod: (address) => this.#listed.has(address) && !this.listedByDns().includes(address),
      onChange: () => this.#updateRules(),
    });
    this.#rules = this.#makeRules();
    this.#updateIdentity();
  }

  /** Returns the current rules. The object stays the same until they change. */
  rules(): AdmissionRules {
    return this.#rules;
  }

  learn(facts: Partial<AddressFacts>): void {
    this.#facts = { ...this.#facts, ...facts };
    this.#updateRules();
  }

  /** Besides the regular poll, call this when the fence has just rejected a peer because of its address. */
  readGossip(): void {
    const { gossip, clock } = this.#options;
    const latest = gossip?.addressRules(clock.now()) ?? NO_ADDRESS_RULES;
    if (latest === this.#gossip) return;
    this.#gossip = latest;
    this.#updateRules();
  }

  /**
   * Refreshes the sources (DNS or the pod list) to find out whether they now list the peer. The sources are queried at
   * most once per second. Resolves once a source lists the peer and the rules allow it, or once all sources have been
   * queried. Resolves immediately if a query cannot change the verdict. Never rejects.
   */
  async ask({ address }: UnclearPeer): Promise<void> {
    this.readGossip();
    // A listed peer was rejected for another reason, so asking again cannot help.
    if (this.#listed.has(address)) return;
    const roundOver = this.#resolver.ask();
    const { promise: isListed, resolve } = Promise.withResolvers<void>();
    const check = () => {
      if (this.#listed.has(address)) resolve();
    };
    this.#waiting.add(check);
    await Promise.race([roundOver, isListed]);
    this.#waiting.delete(check);
  }

  listed(): readonly string[] {
    return this.#resolver.listed();
  }

  listedPortAt(address: string, knownPorts: readonly number[]): number | undefined {
    return this.#resolver.listedPortAt(address, knownPorts);
  }

  /** Returns the same array until the addresses change. */
  listedByDns(): readonly string[] {
    return this.#resolver.listedByDns();
  }

  /** Returns the listed addresses at which a member may run, but does not have to (SourceAnswer.optional). */
  optional(): ReadonlySet<string> {
    return this.#resolver.optional();
  }

  /** Returns the listed addresses at which a member should be running. */
  expected(): readonly string[] {
    const optional = this.optional();
    return optional.size === 0 ? this.listed() : this.listed().filter((address) => !optional.has(address));
  }

  hosts(): readonly (readonly string[])[] {
    return this.#resolver.hosts();
  }

  /** Whether `address` will be rejected once its grace period, if any, has ended. */
  isLeaving(address: string): boolean {
    return this.#config.sources.length > 0 && !this.#listed.has(address) && !this.#byCidr.admits(address);
  }

  /** Returns which kind of rule currently matches `address`, ignoring the grace period. */
  namedBy(address: string): 'cidr' | 'listing' | undefined {
    if (this.#byCidr.admits(address)) return 'cidr';
    return this.#listed.has(address) ? 'listing' : undefined;
  }

  /**
   * Whether the sources stopped listing `address` within the last `admit.grace`. The address need not be allowed any
   * more, because a pod's deletion ends its grace period early.
   */
  wasRecentlyListed(address: string): boolean {
    const delistedMs = this.#delistedMs.get(address);
    return delistedMs !== undefined && this.#options.clock.now() - delistedMs < this.#config.graceMs;
  }

  /** Whether the allowlist consists only of the ring's pods, and the pod list is up to date. */
  admitsOnlyPods(): boolean {
    const sources = this.sources();
    const arePods = sources.length > 0 && sources.every(({ kind }) => kind === 'pods');
    return this.#cidrs.length === 0 && arePods && this.#isCurrent();
  }

  #isCurrent(): boolean {
    return this.answered() && this.arePodsCurrent();
  }

  /** False while the pods come from a cache, because the API server is unreachable. */
  arePodsCurrent(): boolean {
    return this.sources().every(({ kind, problem }) => kind !== 'pods' || problem === undefined);
  }

  answered(): boolean {
    return this.#resolver.answered();
  }

  /** Returns the time at which every source had first responded, or undefined if that has not happened yet. */
  answeredMs(): number | undefined {
    return this.#answeredMs;
  }

  sources(): readonly SourceStatus[] {
    return this.#resolver.sources();
  }

  /** Returns the pods of the ring's release that have these addresses. Empty without `admit.pods`. */
  releasePodsAt(addresses: ReadonlySet<string>): readonly Pod[] {
    return this.#subscription?.releasePodsAt?.(addresses) ?? [];
  }

  /** Applies a new configuration. `rules()` reflects it as soon as this returns. */
  change(config: AdmissionConfig): void {
    const { cidrs, byListing } = this.#rules;
    const before = byListing || cidrs.length > 0 ? cidrs : EVERYONE;
    const hasOtherPods = !isDeepStrictEqual(config.pods, this.#config.pods);
    this.#config = config;
    if (hasOtherPods && this.#cancel !== undefined) this.#subscribe();
    this.#byCidr = byCidrAlone(config);
    const all = new Map([...config.cidrs, ...before].map((cidr) => [`${cidr.address}/${cidr.prefix}`, cidr]));
    this.#cidrs = [...all.values()].slice(0, CIDRS_MAX);
    this.#resolver.change({ sources: config.sources, graceMs: config.graceMs });
    this.#updateIdentity();
    this.readGossip();
    this.#updateRules();
  }

  /** Starts updating the rules. `onChange` is called whenever they change, including through `change`. */
  start(onChange: (rules: AdmissionRules) => void): void {
    this.#onChange = onChange;
    this.#subscribe();
    this.#resolver.start();
    this.#cancel = every(this.#options.clock, GOSSIP_INTERVAL_MS, () => this.readGossip());
  }

  stop(): void {
    this.#onChange = () => {};
    this.#resolver.stop();
    this.allowances.stop();
    this.#subscription?.stop();
    this.#cancelPodsGap?.();
    this.#cancel?.();
    this.#cancel = undefined;
  }

  #subscribe(): void {
    const { discovery, clock, onFault } = this.#options;
    const onChange = () => {
      this.#havePodsChanged = true;
      // A new subscription may report a change before it is stored below.
      queueMicrotask(() => this.#applyPodChanges());
    };
    this.#subscription?.stop();
    this.#subscription = discovery.subscribe(this.#config.pods, { clock, onFault, onChange });
  }

  #applyPodChanges(): void {
    if (!this.#havePodsChanged || this.#cancelPodsGap !== undefined) return;
    this.#havePodsChanged = false;
    this.#resolver.renewPods();
  }

  #takeAnswer(newlyListed: readonly string[]): void {
    this.#cancelPodsGap ??= this.#options.clock.after(PODS_GAP_MS, () => {
      this.#cancelPodsGap = undefined;
      this.#applyPodChanges();
    });
    this.#setListed(new Set(this.#resolver.listed()));
    if (this.answered()) this.#answeredMs ??= this.#options.clock.now();
    this.allowances.setGrace(this.#resolver.addresses().filter((address) => !this.#listed.has(address)));
    this.allowances.review();
    this.#updateIdentity();
    this.#updateRules();
    // `absolve` makes the fence forget that an address seemed foreign. The address must already be allowed by then, so
    // this line must come after the rules are updated.
    for (const address of newlyListed) this.#options.absolve(address);
    // One source may respond long before another, and a frame should not wait for the remaining sources.
    for (const check of this.#waiting) check();
  }

  #setListed(listed: ReadonlySet<string>): void {
    const nowMs = this.#options.clock.now();
    for (const address of this.#delistedMs.keys()) {
      if (listed.has(address) || !this.wasRecentlyListed(address)) this.#delistedMs.delete(address);
    }
    for (const address of this.#listed) if (!listed.has(address)) this.#delistedMs.set(address, nowMs);
    this.#listed = listed;
  }

  /**
   * Passes the rules that members must match to the code that inspects gossip. Member addresses are not checked until
   * every source (DNS or the pod list) has responded.
   */
  #updateIdentity(): void {
    const { cidrs, sources, names } = this.#config;
    const byListing = sources.length === 0 ? {} : { dns: this.#resolver.addresses(), ...LISTED_BY[listingOf(sources)] };
    const isUnknown = sources.length > 0 && !this.#resolver.answered();
    const identity: IdentityRules = isUnknown ? { cidrs: [], names } : { cidrs, names, ...byListing };
    if (this.#identity !== undefined && isSame(identity, this.#identity)) return;
    this.#identity = identity;
    this.#options.gossip?.setIdentity(identity);
  }

  #updateRules(): void {
    const made = this.#makeRules();
    if (isSame(made, this.#rules)) return;
    this.#rules = made;
    this.#onChange(made);
  }

  #makeRules(): AdmissionRules {
    const { changed, shared } = this.#facts;
    if (this.#resolver.answered()) this.#cidrs = this.#config.cidrs;
    const services = this.#resolver.services();
    return {
      cidrs: this.#cidrs,
      byListing: this.#config.sources.length > 0,
      dns: merged([this.#resolver.listed(), this.allowances.addresses()], this.#rules.dns),
      byName: this.#config.names.length > 0,
      misnamed: this.#gossip.misnamed,
      shared: merged([this.#gossip.shared, shared], this.#rules.shared),
      asksMembers: this.#options.asksMembers,
      newOwners: changed,
      ...(this.#config.needsListing && this.#isCurrent() && { needsListing: true }),
      ...(services && { services }),
    };
  }
}

function byCidrAlone({ cidrs }: AdmissionConfig): Admission {
  // An allowlist with no rules allows everyone, and `cidrs` may be empty. So set `byListing`, which adds a DNS rule.
  // That rule lists no addresses, so it matches no peer.
  return createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
}

/** A list in the rules is replaced whenever it changes, so comparing lists by identity is enough. */
function isSame<Rules extends object>(a: Rules, b: Rules): boolean {
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]) as Set<keyof Rules>;
  return [...keys].every((key) => a[key] === b[key] || (isEmpty(a[key]) && isEmpty(b[key])));
}

function isEmpty(list: unknown): boolean {
  return Array.isArray(list) && list.length === 0;
}

/** Builds the log entry for a DNS name that starts failing, becomes empty, or recovers (`why` is undefined). */
function dnsFault(name: string, why: string | undefined, sources: readonly SourceStatus[]): Fault {
  const about = escapeText(name);
  if (why === undefined) return { code: 'dns_answers', about, message: `DNS name ${about} resolves again` };
  const { lastSuccessMs = 0, addresses = 0 } = sources.find((row) => row.kind === 'dns' && row.name === name) ?? {};
  const message = `DNS name ${about}: ${why};`;
  if (lastSuccessMs > 0 && addresses === 0) {
    return {
      code: 'dns_empty',
      about,
      message: `${message} its previous addresses stay on the allowlist only for admit.grace`,
    };
  }
  const until =
    lastSuccessMs > 0 ? 'still using the last good answer' : 'it adds no addresses to the allowlist until it resolves';
  return { code: 'dns_failing', about, message: `${message} ${until}` };
}
