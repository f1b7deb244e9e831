/** The admission rules of one fence, kept current while it runs. They come from its CIDRs, from its sources, and from what gossip says about addresses. */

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
import type { PodSelection } from '../kubernetes/pod-selection.ts';
import type { Discovery, Subscription } from './discovery.ts';
import { merged, SourceResolver, type SourceStatus } from './resolver.ts';

/** How often the gossip view's facts about addresses are read, ms. */
const GOSSIP_INTERVAL_MS = 1_000;

/** Changes of pods within this time are applied together, ms, because each costs time in proportion to the ring's size. */
const PODS_GAP_MS = 50;

/** IdentityRules.listedBy. */
const LISTED_BY = {
  dns: {},
  pods: { listedBy: "the ring's pods" },
  both: { listedBy: "admit.dns and the ring's pods" },
};

/** The CIDRs that stand for having no rules. */
const EVERYONE: readonly Cidr[] = [
  { address: '0.0.0.0', prefix: 0, family: 'ipv4' },
  { address: '::', prefix: 0, family: 'ipv6' },
];

/** The most CIDRs in force at once. Those of several configurations add up when reload follows reload while a source does not answer. */
const CIDRS_MAX = 10_000;

/** The admission part of a fence's configuration (config/resolve.ts). */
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
  /** Whether members are asked by name whether they still live at their addresses. */
  readonly asksMembers: boolean;
  /** Undefined while inspection is off: then no names are known. */
  readonly gossip: Pick<GossipView, 'addressRules' | 'setIdentity'> | undefined;
  readonly discovery: Discovery;
  readonly clock: Clock;
  /** Clears the evidence that an address is foreign, because a source has newly listed it. */
  absolve(address: string): void;
  onFault(fault: Fault): void;
}

/** Addresses of which the fence knows more than the configuration, DNS and gossip say. */
interface AddressFacts {
  /** Addresses at which the members that gossip names no longer answer. */
  readonly changed: readonly string[];
  /** Addresses that are admitted temporarily, although no source lists them (identity/temporary-admission.ts). */
  readonly temporary: readonly string[];
  /** Addresses that several members shared before the restart. */
  readonly shared: readonly string[];
}

export class FenceAdmission {
  readonly #options: FenceAdmissionOptions;
  readonly #resolver;
  #config: AdmissionConfig;
  /** The configured CIDRs. After a reload the earlier ones stay until all sources have answered, so that a failing source cuts nobody off. */
  #cidrs: readonly Cidr[];
  /** Admits by the configured CIDRs alone. */
  #byCidr: Admission;
  #gossip: AddressRules = NO_ADDRESS_RULES;
  #facts: AddressFacts = { changed: [], temporary: [], shared: [] };
  #listed: ReadonlySet<string> = new Set();
  #rules = NO_ADMISSION_RULES;
  #identity: IdentityRules | undefined;
  #answeredMs: number | undefined;
  /** Called after each answer of a source, for the open questions. proxy/pending-frames.ts bounds their number. */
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
    const times = lookupTimesFor(config.adoption?.strangerWaitMs ?? STRANGER_WAIT_MS);
    this.#resolver = new SourceResolver({
      sources: config.sources,
      // The resolver runs only after `start`.
      lookup: (...question) => (this.#subscription as Subscription).lookup(...question, times),
      clock,
      refreshMs,
      graceMs: config.graceMs,
      onChange: (newlyListed) => this.#takeAnswer(newlyListed),
      onProblem: ({ kind, name }, why) => {
        // The watch of the pods reports its own problems.
        if (kind === 'dns') onFault(dnsFault(name, why, this.sources()));
        this.#updateRules();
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

  /** Reads the gossip view's facts now, and not within a second, because a peer was just rejected for its address. */
  readGossip(): void {
    const { gossip, clock } = this.#options;
    const latest = gossip?.addressRules(clock.now()) ?? NO_ADDRESS_RULES;
    if (latest === this.#gossip) return;
    this.#gossip = latest;
    this.#updateRules();
  }

  /**
   * Asks the sources about a peer, at most once a second. Resolves once an answer lists the peer and the rules admit it, or all sources were asked. Resolves
   * at once if asking cannot help. Never rejects.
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

  /** The addresses in the last good answers of the sources. */
  listed(): readonly string[] {
    return this.#resolver.listed();
  }

  /** Those of them that DNS lists. The same array until they change. */
  listedByDns(): readonly string[] {
    return this.#resolver.listedByDns();
  }

  /** The listed addresses that may have no member (SourceAnswer.optional). */
  optional(): ReadonlySet<string> {
    return this.#resolver.optional();
  }

  /** The listed addresses that should each have a member. */
  expected(): readonly string[] {
    const optional = this.optional();
    return optional.size === 0 ? this.listed() : this.listed().filter((address) => !optional.has(address));
  }

  /** Addresses of one host each (SourceAnswer.hosts). */
  hosts(): readonly (readonly string[])[] {
    return this.#resolver.hosts();
  }

  /** Whether `address` is admitted only for the grace period: there are sources, none lists it, and no configured CIDR holds it. */
  isLeaving(address: string): boolean {
    return this.#config.sources.length > 0 && !this.#listed.has(address) && !this.#byCidr.admits(address);
  }

  /** Which rule names `address` now, without any grace. */
  namedBy(address: string): 'cidr' | 'listing' | undefined {
    if (this.#byCidr.admits(address)) return 'cidr';
    return this.#listed.has(address) ? 'listing' : undefined;
  }

  /** Whether nothing is admitted by CIDR or DNS, and the list of the ring's pods is current. */
  admitsOnlyPods(): boolean {
    const sources = this.sources();
    const arePods = sources.length > 0 && sources.every(({ kind }) => kind === 'pods');
    return this.#cidrs.length === 0 && arePods && this.#isCurrent();
  }

  #isCurrent(): boolean {
    return this.answered() && this.sources().every(({ kind, problem }) => kind !== 'pods' || problem === undefined);
  }

  /** Whether every source has answered at least once. */
  answered(): boolean {
    return this.#resolver.answered();
  }

  /** Since when `answered` is true. Undefined if it never was. */
  answeredMs(): number | undefined {
    return this.#answeredMs;
  }

  sources(): readonly SourceStatus[] {
    return this.#resolver.sources();
  }

  /** Takes another configuration. `rules()` are new when it returns. */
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
    // One source may answer long before another, and no frame should wait for the rest of the round.
    for (const check of this.#waiting) check();
  }

  /** Tells the gossip view which rules members must match. Until every source has answered, no address counts against a member. */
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
    const { changed, temporary, shared } = this.#facts;
    if (this.#resolver.answered()) this.#cidrs = this.#config.cidrs;
    const services = this.#resolver.services();
    return {
      cidrs: this.#cidrs,
      byListing: this.#config.sources.length > 0,
      dns: merged([this.#resolver.addresses(), temporary], this.#rules.dns),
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
  // `byListing` is set without any address, because an empty list of CIDRs would otherwise admit everyone.
  return createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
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
    return {
      code: 'dns_empty',
      about,
      message: `${message} the addresses that it listed stay admitted only for admit.grace`,
    };
  }
  const until = lastSuccessMs > 0 ? 'its last good answer stays' : 'nobody is admitted by it until it answers';
  return { code: 'dns_failing', about, message: `${message} ${until}` };
}
