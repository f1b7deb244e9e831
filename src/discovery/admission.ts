/** Whom one fence admits by address, kept current while it runs: by its CIDRs, by what DNS and the API server answer, and by what gossip says of addresses. */

import { isDeepStrictEqual } from 'node:util';
import { type AddressRules, NO_ADDRESS_RULES } from '../gossip/address-rules.ts';
import type { GossipView } from '../gossip/view.ts';
import type { PodSelection } from '../kubernetes/pod-selection.ts';
import {
  type Admission,
  type AdmissionRules,
  type Cidr,
  createAdmission,
  type IdentityRules,
  NO_ADMISSION_RULES,
} from '../policy/admission.ts';
import { listingOf, type Source } from '../policy/source.ts';
import { type Clock, every } from '../process/clock.ts';
import { escapeText } from '../protocol/codec/text.ts';
import type { Fault, UnclearPeer } from '../proxy/engine.ts';
import type { Discovery, Subscription } from './discovery.ts';
import { merged, SourceResolver, type SourceStatus } from './resolver.ts';

/** How often it is read what gossip says of addresses, ms. */
const GOSSIP_INTERVAL_MS = 1_000;

/** Changes of pods within this time are taken together, ms: each costs as much as the ring is large. */
const PODS_GAP_MS = 50;

/** IdentityRules.listedBy. */
const LISTED_BY = {
  dns: {},
  pods: { listedBy: "the ring's pods" },
  both: { listedBy: "admit.dns and the ring's pods" },
};

/** What admits by address where there are no rules. */
const EVERYONE: readonly Cidr[] = [
  { address: '0.0.0.0', prefix: 0, family: 'ipv4' },
  { address: '::', prefix: 0, family: 'ipv6' },
];

/** CIDRs in force at once: those of several configurations, when reload follows reload while a name does not answer. */
const CIDRS_MAX = 10_000;

/** The admission part of a fence's configuration (config/resolve.ts). */
export interface AdmissionConfig {
  readonly cidrs: readonly Cidr[];
  readonly sources: readonly Source[];
  readonly pods?: PodSelection | undefined;
  readonly names: readonly string[];
  readonly graceMs: number;
}

interface FenceAdmissionOptions {
  readonly config: AdmissionConfig;
  readonly refreshMs: number;
  /** Whether members are asked by name whether they still live at their addresses. */
  readonly asksMembers: boolean;
  /** Undefined while inspection is off: then no names are known. */
  readonly gossip: Pick<GossipView, 'addressRules' | 'setIdentity'> | undefined;
  readonly discovery: Discovery;
  readonly clock: Clock;
  /** Ends the foreign evidence about an address, because DNS lists it anew. */
  absolve(address: string): void;
  onFault(fault: Fault): void;
}

/** Addresses of which the fence knows more than the configuration, DNS and gossip say. */
interface AddressFacts {
  /** The members that gossip has there do not answer any more. */
  readonly changed: readonly string[];
  /** Admitted although DNS does not list them (identity/introductions.ts). */
  readonly introduced: readonly string[];
  /** Several members were there before the restart. */
  readonly shared: readonly string[];
}

export class FenceAdmission {
  readonly #options: FenceAdmissionOptions;
  readonly #resolver;
  #config: AdmissionConfig;
  /** The configured CIDRs. After a reload the earlier ones stay until all names have answered, so that a name that fails cuts nobody. */
  #cidrs: readonly Cidr[];
  /** Admits by the configured CIDRs alone. */
  #byCidr: Admission;
  #gossip: AddressRules = NO_ADDRESS_RULES;
  #facts: AddressFacts = { changed: [], introduced: [], shared: [] };
  #listed: ReadonlySet<string> = new Set();
  #rules = NO_ADMISSION_RULES;
  #identity: IdentityRules | undefined;
  #answeredMs: number | undefined;
  /** Called after each answer of DNS, for the questions that are open. Their number is bounded by who asks (proxy/pending-frames.ts). */
  readonly #waiting = new Set<() => void>();
  #onChange: (rules: AdmissionRules) => void = () => {};
  #cancel: (() => void) | undefined;
  #cancelRefresh: (() => void) | undefined;
  /** Undefined until the fence starts. */
  #subscription: Subscription | undefined;

  /** The caller puts the rules in force. */
  constructor(options: FenceAdmissionOptions) {
    const { config, refreshMs, clock, onFault } = options;
    this.#options = options;
    this.#config = config;
    this.#cidrs = config.cidrs;
    this.#byCidr = byCidrAlone(config);
    this.#resolver = new SourceResolver({
      sources: config.sources,
      // The resolver runs only after `start`.
      lookup: (...question) => (this.#subscription as Subscription).lookup(...question),
      clock,
      refreshMs,
      graceMs: config.graceMs,
      onChange: (newlyListed) => this.#takeAnswer(newlyListed),
      onProblem: ({ kind, name }, why) => {
        // The watch of the pods reports its own problems.
        if (kind === 'dns') onFault(dnsFault(name, why, this.sources()));
      },
    });
    this.#rules = this.#makeRules();
    this.#updateIdentity();
  }

  /** The present rules; the same object until they change. */
  rules(): AdmissionRules {
    return this.#rules;
  }

  learn(facts: Partial<AddressFacts>): void {
    this.#facts = { ...this.#facts, ...facts };
    this.#updateRules();
  }

  /** Takes what gossip says of addresses at once, and not within a second: somebody was rejected for who they are. */
  readGossip(): void {
    const { gossip, clock } = this.#options;
    const latest = gossip?.addressRules(clock.now()) ?? NO_ADDRESS_RULES;
    if (latest === this.#gossip) return;
    this.#gossip = latest;
    this.#updateRules();
  }

  /**
   * Asks DNS about a peer, at most once a second. Resolves once an answer lists it and the rules say so, or all names were asked; at once where asking
   * cannot help. Never rejects.
   */
  async ask({ address }: UnclearPeer): Promise<void> {
    this.readGossip();
    // A peer that is listed already is rejected for another reason.
    if (this.#listed.has(address)) return;
    const roundOver = this.#resolver.ask();
    let check = () => {};
    const isListed = new Promise<void>((resolve) => {
      check = () => {
        if (this.#listed.has(address)) resolve();
      };
    });
    this.#waiting.add(check);
    await Promise.race([roundOver, isListed]);
    this.#waiting.delete(check);
  }

  /** The addresses of the last good answers of DNS. */
  listed(): readonly string[] {
    return this.#resolver.listed();
  }

  /** Addresses of one host each (SourceAnswer.hosts). */
  hosts(): readonly (readonly string[])[] {
    return this.#resolver.hosts();
  }

  /** Whether `address` is admitted for a while at most: DNS is asked and does not list it, and no configured CIDR holds it. */
  isLeaving(address: string): boolean {
    return this.#config.sources.length > 0 && !this.#listed.has(address) && !this.#byCidr.admits(address);
  }

  /** Which rule names `address` now, without any grace. */
  namedBy(address: string): 'cidr' | 'listing' | undefined {
    if (this.#byCidr.admits(address)) return 'cidr';
    return this.#listed.has(address) ? 'listing' : undefined;
  }

  /** Whether every name of DNS answered at least once. */
  answered(): boolean {
    return this.#resolver.answered();
  }

  /** Since when that is so; undefined: it never was. */
  answeredMs(): number | undefined {
    return this.#answeredMs;
  }

  sources(): readonly SourceStatus[] {
    return this.#resolver.sources();
  }

  /** Takes another configuration. `rules()` are new when it returns. */
  change(config: AdmissionConfig): void {
    const { cidrs, byDns } = this.#rules;
    const before = byDns || cidrs.length > 0 ? cidrs : EVERYONE;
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

  /** Keeps the rules current from now on. `onChange` is called with every change of them, by `change` as well. */
  start(onChange: (rules: AdmissionRules) => void): void {
    this.#onChange = onChange;
    this.#subscribe();
    this.#resolver.start();
    this.#cancel = every(this.#options.clock, GOSSIP_INTERVAL_MS, () => this.readGossip());
  }

  stop(): void {
    this.#onChange = () => {};
    this.#resolver.stop();
    this.#subscription?.stop();
    this.#cancelRefresh?.();
    this.#cancel?.();
    this.#cancel = undefined;
  }

  #subscribe(): void {
    const { discovery, clock, onFault } = this.#options;
    const onChange = () => {
      this.#cancelRefresh ??= clock.after(PODS_GAP_MS, () => {
        this.#cancelRefresh = undefined;
        this.#resolver.renewPods();
      });
    };
    this.#subscription?.stop();
    this.#subscription = discovery.subscribe(this.#config.pods, { clock, onFault, onChange });
  }

  #takeAnswer(newlyListed: readonly string[]): void {
    this.#listed = new Set(this.#resolver.listed());
    if (this.answered()) this.#answeredMs ??= this.#options.clock.now();
    this.#updateIdentity();
    this.#updateRules();
    // After the rules, so that an address is admitted by the time that its evidence ends.
    for (const address of newlyListed) this.#options.absolve(address);
    // One name may answer long before another: nobody has to wait for the rest of a round.
    for (const check of this.#waiting) check();
  }

  /** Tells the ring what members must fit. Until every name has answered, no address can be held against a member. */
  #updateIdentity(): void {
    const { cidrs, sources, names } = this.#config;
    const byDns = sources.length === 0 ? {} : { dns: this.#resolver.addresses(), ...LISTED_BY[listingOf(sources)] };
    const isUnknown = sources.length > 0 && !this.#resolver.answered();
    const identity: IdentityRules = isUnknown ? { cidrs: [], names } : { cidrs, names, ...byDns };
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
    const { changed, introduced, shared } = this.#facts;
    if (this.#resolver.answered()) this.#cidrs = this.#config.cidrs;
    const services = this.#resolver.services();
    return {
      cidrs: this.#cidrs,
      byDns: this.#config.sources.length > 0,
      dns: merged([this.#resolver.addresses(), introduced], this.#rules.dns),
      byName: this.#config.names.length > 0,
      misnamed: this.#gossip.misnamed,
      shared: merged([this.#gossip.shared, shared], this.#rules.shared),
      asksMembers: this.#options.asksMembers,
      newOwners: changed,
      ...(services && { services }),
    };
  }
}

function byCidrAlone({ cidrs }: AdmissionConfig): Admission {
  // `byDns` without an address: else no CIDR would mean everyone.
  return createAdmission({ ...NO_ADMISSION_RULES, cidrs, byDns: true });
}

/** Whether two sets of rules are the same. Their lists are replaced when they change, so they are compared by identity. */
function isSame<Rules extends object>(a: Rules, b: Rules): boolean {
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]) as Set<keyof Rules>;
  return [...keys].every((key) => a[key] === b[key] || (isEmpty(a[key]) && isEmpty(b[key])));
}

function isEmpty(list: unknown): boolean {
  return Array.isArray(list) && list.length === 0;
}

/** What the log says when a name begins to fail, lists nobody any more, or (without `why`) is well again. */
function dnsFault(name: string, why: string | undefined, sources: readonly SourceStatus[]): Fault {
  const about = escapeText(name);
  if (why === undefined) return { code: 'dns_answers', about, message: `DNS answers for ${about} again` };
  const { lastSuccessMs = 0, addresses = 0 } = sources.find((row) => row.kind === 'dns' && row.name === name) ?? {};
  const message = `DNS name ${about}: ${why};`;
  if (lastSuccessMs > 0 && addresses === 0) {
    return { code: 'dns_empty', about, message: `${message} whom it listed stays for admit.grace alone` };
  }
  const until = lastSuccessMs > 0 ? 'its last good answer stays' : 'nobody is admitted by it until it answers';
  return { code: 'dns_failing', about, message: `${message} ${until}` };
}
