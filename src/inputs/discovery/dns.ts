/**
 * Resolves a name from `admit.dns` in the order of Go's resolver, which the apps use: the hosts file first, and then
 * DNS with the search list. It queries either A and AAAA concurrently, or SRV and then its targets. c-ares (node:dns)
 * queries the system's name servers, uses TCP for long responses, and has no cache.
 *
 * getaddrinfo would not do. It has no SRV records, hides the failure of one address family, and cannot be cancelled.
 * During a DNS outage, it would occupy Node.js's thread pool and delay the process's exit.
 *
 * A partial failure must not cut off any member. If one address family or one SRV target fails while others succeed,
 * the result keeps the previous addresses of the failed part and reports the failure.
 */
import { Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import { hostname } from 'node:os';
import { type Clock, within } from '../../base/process/clock.ts';
import type { PodResolver } from '../../core/policy/source.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../config/lookup-times.ts';
import { readSmallFile } from '../config/secrets/small-files.ts';
import { parseDnsName } from '../config/units.ts';
import { createHostsReader, expandOwnName, HOSTS_FILE, type HostsTable, hostsKeyOf, parseHosts } from './hosts-file.ts';
import { type ListedEndpoint, PortListing } from './listed-ports.ts';
import type { SourceAnswer } from './resolver.ts';

/**
 * The maximum number of targets of an SRV name. Each target costs two queries. With host names of typical length, even
 * a 64 KiB DNS message cannot hold this many targets.
 */
const TARGETS_MAX = 2_000;
const TARGETS_AT_ONCE = 32;

/** How long a name in the hosts file waits for DNS. A host that relies on that file may have no name server. */
export const DNS_BESIDE_HOSTS_MS = 500;

const WORDS: Readonly<Record<string, string>> = {
  ESERVFAIL: 'the server failed (SERVFAIL)',
  EREFUSED: 'the server refused (REFUSED)',
  ETIMEOUT: 'timed out',
  ECONNREFUSED: 'connection refused',
  EBADRESP: 'malformed response',
  EFORMERR: "the server rejected the query's format (FORMERR)",
  ENOTIMP: 'the server does not support this query (NOTIMP)',
  ECANCELLED: 'cancelled',
};

interface LookupOptions {
  /** Overrides the system's name servers. Each entry is `address` or `address:port`. */
  readonly servers?: readonly string[];
  /** Overrides reading /etc/resolv.conf. */
  readonly resolvConf?: () => Promise<ResolvConf>;
  /** Overrides reading /etc/hosts. */
  readonly hostsFile?: () => Promise<HostsTable>;
  readonly clock: Clock;
}

/** Resolves one name, and rejects with an Error that explains any failure. `signal` aborts it. */
export type DnsLookup = (
  name: string,
  signal: AbortSignal,
  times?: LookupTimes,
  pod?: PodResolver,
) => Promise<SourceAnswer>;

type Family = 'A' | 'AAAA';

/** The result of a query: records, a name that exists but has no such records, NXDOMAIN, or a failure. */
type Outcome<T> =
  | ({ readonly is: 'found'; readonly value: T } & Pick<SourceAnswer, 'problem' | 'ports' | 'optional'>)
  | { readonly is: 'empty' }
  | { readonly is: 'absent' }
  | { readonly is: 'failed'; readonly why: string };

/** The last known addresses of each host, by address family. */
type Memory = Map<string, Readonly<Partial<Record<Family, readonly string[]>>>>;

/** The result of the last successful lookup of a DNS name. */
interface Known {
  /** The full name that resolved, including the search domain if one was appended. */
  readonly candidate: string;
  readonly hosts: Memory;
}

/** Creates a look-up function that remembers the last result for each name. Callers must limit the number of names. */
export function createDnsLookup(options: LookupOptions): DnsLookup {
  const { servers, resolvConf = readResolvConf, hostsFile = createHostsReader(), clock } = options;
  const known = new Map<string, Known>();
  const besideHosts = new Map<string, readonly string[]>();
  const lookUpBesideHosts = async (questions: Questions, name: string): Promise<readonly string[]> => {
    const found = await within(clock, DNS_BESIDE_HOSTS_MS, host(questions, name, new Map(), new Map()));
    if (found !== undefined && found.is !== 'failed') besideHosts.set(name, foundIn(found));
    return besideHosts.get(name) ?? [];
  };
  return async (text, signal, times = DEFAULT_LOOKUP_TIMES, pod = undefined) => {
    const { name, isService } = parseDnsName(text);
    const [conf, fileHosts] = await Promise.all([resolvConf(), hostsFile()]);
    const hosts = pod === undefined ? fileHosts : parseHosts(pod.hostAliases ?? '');
    const listed = isService ? undefined : hosts.get(hostsKeyOf(name));
    // memberlist's own join asks DNS first if a name has a dot (`tcpLookupIP`). Alertmanager and `dns+` do not.
    const mayAskDnsFirst = name.includes('.') && !text.startsWith('dns+');
    if (listed !== undefined && !mayAskDnsFirst) return answerOfHostsFile(listed, []);
    const candidates = candidatesOf(name, pod === undefined ? conf : resolvConfOfPod(conf, pod));
    const key = `${text} ${pod?.namespace ?? ''}`;
    // Created for each look-up, to pick up changes to the system's name servers.
    const questions = createQuestions(clock, servers, [...times.dnsRetriesMs, LAST_RETRY_MS]);
    signal.addEventListener('abort', questions.end);
    try {
      if (signal.aborted) questions.end();
      if (listed !== undefined) return answerOfHostsFile(listed, await lookUpBesideHosts(questions, name));
      const { answer, latest } = await firstAnswer(candidates, known.get(key), (candidate, before, after) =>
        isService ? service(questions, hosts, candidate, before, after) : host(questions, candidate, before, after),
      );
      if (latest !== undefined) known.set(key, latest);
      return answer;
    } finally {
      signal.removeEventListener('abort', questions.end);
      questions.end();
    }
  };
}

/** If DNS has other addresses than the file, the app may use either, so a member is expected at neither. */
function answerOfHostsFile(listed: readonly string[], inDns: readonly string[]): SourceAnswer {
  const inFile = expandOwnName(listed);
  const addresses = [...new Set([...inFile.addresses, ...inDns])];
  if (inDns.every((address) => inFile.addresses.includes(address))) return { ...inFile, origin: HOSTS_FILE };
  return { addresses, optional: addresses, origin: `${HOSTS_FILE} and DNS` };
}

/**
 * Returns the result of the first candidate that resolves. The candidates are the DNS name itself, and that name with
 * each search domain appended. The search normally stops at the candidate that resolved last time, even if its query
 * now fails or returns no records. Only NXDOMAIN makes the search continue past that candidate.
 */
async function firstAnswer(
  candidates: readonly string[],
  before: Known | undefined,
  lookUp: (candidate: string, before: Memory, after: Memory) => Promise<Outcome<string[]>>,
): Promise<{ readonly answer: SourceAnswer; readonly latest?: Known }> {
  const begin = (candidate: string) => {
    const hosts: Memory = new Map();
    const isKnown = candidate === before?.candidate;
    return { candidate, hosts, isKnown, outcome: lookUp(candidate, isKnown ? before.hosts : new Map(), hosts) };
  };
  // One candidate may have resolved last time. That candidate and all those before it need a query in any case. Send
  // those queries concurrently, so that a slow server delays the look-up only once.
  const early = candidates.slice(0, candidates.indexOf(before?.candidate ?? '') + 1).map(begin);
  // If the name that resolved last time resolves again, stop waiting for the names that come before it in `candidates`.
  const overtaken = new Promise<Outcome<never>>((resolve) => {
    void early.at(-1)?.outcome.then(({ is }) => is === 'found' && resolve({ is: 'absent' }));
  });
  let failure: string | undefined;
  let isEmpty = false;
  let isGone = false;
  for (const [i, next] of candidates.entries()) {
    const { candidate, hosts, isKnown, outcome } = early[i] ?? begin(next);
    const found = await Promise.race([outcome, overtaken]);
    if (found.is === 'found') {
      const { is, value: addresses, ...details } = found;
      return { answer: { addresses, origin: `${candidate}.`, ...details }, latest: { candidate, hosts } };
    }
    if (found.is === 'failed') failure ??= found.why;
    if (found.is === 'empty') isEmpty = true;
    if (isKnown && found.is !== 'absent') break;
    if (isKnown) isGone = true;
  }
  // If the name that resolved last time now returns NXDOMAIN, report it as absent, even if a query in another search
  // domain failed.
  if (failure !== undefined && !isGone) throw new Error(failure);
  const problem = isEmpty ? 'no addresses' : 'no such name (NXDOMAIN)';
  return { answer: { addresses: [], isAbsent: !isEmpty, problem } };
}

async function service(
  questions: Questions,
  hosts: HostsTable,
  name: string,
  before: Memory,
  after: Memory,
): Promise<Outcome<string[]>> {
  const listed = await ask(`SRV of ${escapeText(name)}`, questions, (resolver) => resolver.resolveSrv(name));
  if (listed.is !== 'found') return listed;
  // A target of "." means that the service is not available (RFC 2782).
  const targets = [...new Set(listed.value.map((row) => row.name))].filter((target) => target !== '' && target !== '.');
  if (targets.length > TARGETS_MAX) return { is: 'failed', why: `more than ${TARGETS_MAX} targets` };
  const addressesOf = new Map<string, readonly string[]>();
  const optional: string[] = [];
  for (const target of targets) {
    const inFile = hosts.get(hostsKeyOf(`${target}.`));
    if (inFile === undefined) continue;
    const expanded = expandOwnName(inFile);
    addressesOf.set(target, expanded.addresses);
    optional.push(...expanded.optional);
  }
  const remaining = targets.filter((target) => !addressesOf.has(target));
  let problem: string | undefined;
  for (let at = 0; at < remaining.length; at += TARGETS_AT_ONCE) {
    const batch = remaining.slice(at, at + TARGETS_AT_ONCE);
    const found = await Promise.all(batch.map((target) => host(questions, target, before, after)));
    found.forEach((outcome, i) => {
      const target = batch[i] ?? '';
      if (outcome.is === 'found') addressesOf.set(target, outcome.value);
      if (outcome.is === 'found') problem ??= outcome.problem;
      if (outcome.is !== 'failed') return;
      problem ??= outcome.why;
      const kept = before.get(target);
      if (kept === undefined) return;
      after.set(target, kept);
      addressesOf.set(target, [...(kept.A ?? []), ...(kept.AAAA ?? [])]);
    });
  }
  const addresses = [...addressesOf.values()].flat();
  const endpoints = listed.value.flatMap(({ name: target, port }) =>
    (addressesOf.get(target) ?? []).map((address): ListedEndpoint => ({ address, port })),
  );
  if (addresses.length > 0)
    return { is: 'found', value: addresses, problem, optional, ports: new PortListing(endpoints) };
  return problem === undefined ? { is: 'empty' } : { is: 'failed', why: problem };
}

async function host(questions: Questions, name: string, before: Memory, after: Memory): Promise<Outcome<string[]>> {
  // Some servers return IP addresses as SRV targets. dskit's dnssrvnoa+ exists for this case.
  if (isIP(name) !== 0) return { is: 'found', value: [name] };
  const [a, aaaa] = await Promise.all([
    ask(`A of ${escapeText(name)}`, questions, (resolver) => resolver.resolve4(name)),
    ask(`AAAA of ${escapeText(name)}`, questions, (resolver) => resolver.resolve6(name)),
  ]);
  const having = (is: Outcome<unknown>['is']) => [a, aaaa].find((outcome) => outcome.is === is);
  const failed = having('failed');
  if (a.is !== 'found' && aaaa.is !== 'found') {
    // NXDOMAIN applies to the whole name, and therefore to both address families.
    if (having('absent') !== undefined) return { is: having('empty') === undefined ? 'absent' : 'empty' };
    return failed ?? { is: 'empty' };
  }
  const kept = before.get(name);
  const A = a.is === 'failed' ? (kept?.A ?? []) : foundIn(a);
  const AAAA = aaaa.is === 'failed' ? (kept?.AAAA ?? []) : foundIn(aaaa);
  after.set(name, { A, AAAA });
  return { is: 'found', value: [...A, ...AAAA], problem: failed?.is === 'failed' ? failed.why : undefined };
}

function foundIn(outcome: Outcome<string[]>): string[] {
  return outcome.is === 'found' ? outcome.value : [];
}

/** Runs one query. `what` describes the query in error messages, and must already be escaped. */
async function ask<T>(
  what: string,
  questions: Questions,
  question: (resolver: Resolver) => Promise<T[]>,
): Promise<Outcome<T[]>> {
  try {
    const value = await questions.ask(question);
    return value.length === 0 ? { is: 'empty' } : { is: 'found', value };
  } catch (error) {
    const code = codeOf(error);
    if (code === 'ENODATA') return { is: 'empty' };
    if (code === 'ENOTFOUND') return { is: 'absent' };
    return { is: 'failed', why: `${what}: ${WORDS[code] ?? `lookup failed (${escapeText(code)})`}` };
  }
}

/** The time of a query's last retry, measured from the first attempt. The earlier retries are in LookupTimes. */
export const LAST_RETRY_MS = 3_000;
/** The timeout of a query, including its retries. */
export const DNS_QUERY_TIMEOUT_MS = 5_000;
/**
 * The c-ares timeout is deliberately long, so that our own timeout (DNS_QUERY_TIMEOUT_MS) expires first. The second try
 * is used only if a server fails immediately.
 */
const ARES = { timeout: 60_000, tries: 2 } as const;

/**
 * Sends DNS queries with retries. When c-ares retries a query, it abandons the earlier attempt. It would therefore
 * never receive a response from a server that is slower than the c-ares timeout. To avoid that, each retry here is a
 * separate query. Earlier attempts stay open, and the first response wins.
 */
interface Questions {
  /** Resolves with the first response. Rejects with the resolver's error, or with ETIMEOUT on a timeout. */
  ask<T>(question: (resolver: Resolver) => Promise<T>): Promise<T>;
  /** Cancels all current and future queries. They reject with ECANCELLED. */
  end(): void;
}

/** Queries `servers` (`address` or `address:port`), or by default the system's current name servers. */
function createQuestions(
  clock: Clock,
  servers: readonly string[] | undefined,
  retriesMs: readonly number[],
): Questions {
  const resolvers: Resolver[] = [];
  let ended = false;
  /** If there are several servers, each retry starts with a different one. */
  const resolverOf = (repetition: number): Resolver => {
    if (ended) throw failure('ECANCELLED');
    const known = resolvers[repetition];
    if (known !== undefined) return known;
    const resolver = new Resolver(ARES);
    const all = servers ?? resolver.getServers();
    const first = repetition % all.length;
    if (servers !== undefined || first > 0) resolver.setServers([...all.slice(first), ...all.slice(0, first)]);
    resolvers[repetition] = resolver;
    return resolver;
  };
  return {
    ask: (question) =>
      new Promise((resolve, reject) => {
        const put = async (repetition: number) => {
          try {
            resolve(await question(resolverOf(repetition)));
          } catch (error) {
            // After a server has responded quickly, c-ares may time out sooner than configured. Ignore that timeout,
            // and keep waiting for the retries.
            if (codeOf(error) === 'ETIMEOUT') return;
            reject(error);
          }
          for (const cancel of cancels) cancel();
        };
        const cancels = [
          clock.after(DNS_QUERY_TIMEOUT_MS, () => reject(failure('ETIMEOUT'))),
          ...retriesMs.map((ms, i) => clock.after(ms, () => void put(i + 1))),
        ];
        void put(0);
      }),
    end() {
      ended = true;
      for (const resolver of resolvers) resolver.cancel();
    },
  };
}

function failure(code: string): Error {
  return Object.assign(new Error(code), { code });
}

function codeOf(error: unknown): string {
  return String((error as NodeJS.ErrnoException).code);
}

/** c-ares reads its name servers from this file, but does not apply the search list to our queries. */
const RESOLV_CONF = '/etc/resolv.conf';
const RESOLV_CONF_MAX_BYTES = 64 * 1024;
/** Kubernetes allows 32 search domains. */
const SEARCH_MAX = 32;
/** resolv.h RES_MAXNDOTS. */
const NDOTS_MAX = 15;
/** The maximum length of a DNS name, without the final dot (RFC 1035). */
const NAME_MAX_CHARS = 253;

/** The search list as glibc reads it (resolv.conf(5)). */
export interface ResolvConf {
  /** Domains to try, in order, without a final dot. */
  readonly search: readonly string[];
  /** A name with at least this many dots is tried as an absolute name first. */
  readonly ndots: number;
}

/** Reads /etc/resolv.conf. A missing or unreadable file counts as empty. */
export async function readResolvConf(): Promise<ResolvConf> {
  const bytes = await readSmallFile(RESOLV_CONF, RESOLV_CONF_MAX_BYTES).catch(() => new Uint8Array(0));
  return parseResolvConf(Buffer.from(bytes).toString('latin1'), hostname());
}

/**
 * The last `search` or `domain` line takes precedence. Without one, the search list is the domain of `hostName`.
 * Anything unrecognised is ignored.
 */
export function parseResolvConf(text: string, hostName = ''): ResolvConf {
  let search: string[] = /\.(.+)/.exec(hostName)?.slice(1) ?? [];
  let ndots = 1;
  for (const line of text.split('\n')) {
    const [keyword, ...words] = line.trim().split(/\s+/);
    if (keyword === 'search') search = words;
    if (keyword === 'domain') search = words.slice(0, 1);
    if (keyword !== 'options') continue;
    for (const word of words) {
      const count = /^ndots:(\d{1,6})$/.exec(word)?.[1];
      if (count !== undefined) ndots = Math.min(Number(count), NDOTS_MAX);
    }
  }
  return { search: search.slice(0, SEARCH_MAX).map((domain) => domain.replace(/\.$/, '')), ndots };
}

/**
 * Derives a member pod's search list from its gateway's. The kubelet starts each list with `NAMESPACE.svc.DOMAIN`. The
 * gateway's own entry stays behind the pod's, so that a name in the gateway's namespace resolves too.
 */
function resolvConfOfPod({ search, ndots }: ResolvConf, { namespace, searches = [] }: PodResolver): ResolvConf {
  const ofNamespace = search.filter((domain) => domain.startsWith('svc.')).map((domain) => `${namespace}.${domain}`);
  return { search: [...ofNamespace, ...search, ...searches.map((domain) => domain.replace(/\.$/, ''))], ndots };
}

/** Returns the names to query, in order. A name with a final dot is absolute. */
export function candidatesOf(name: string, { search, ndots }: ResolvConf): string[] {
  if (name.endsWith('.')) return [name.slice(0, -1)];
  const inDomains = search.map((domain) => (domain === '' ? name : `${name}.${domain}`));
  const absoluteFirst = name.split('.').length - 1 >= ndots;
  const all = absoluteFirst ? [name, ...inDomains] : [...inDomains, name];
  return [...new Set(all)].filter((candidate) => candidate.length <= NAME_MAX_CHARS);
}
