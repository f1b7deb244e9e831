/**
 * Looks up a name of `admit.dns`: A and AAAA together, or SRV and then its targets. c-ares (node:dns) asks the servers of the system, and takes
 * long answers by TCP; `/etc/hosts` and caches are not used.
 *
 * A part that fails cuts nobody: where one address family or one target fails and others answer, the answer keeps what that part last gave,
 * and says the failure.
 */
import { Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import type { Clock } from '../../base/process/clock.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../config/lookup-times.ts';
import { readSmallFile } from '../config/secrets/watched-files.ts';
import { parseDnsName } from '../config/units.ts';
import type { SourceAnswer } from './resolver.ts';

/** Targets of an SRV name: one message of 64 KiB holds fewer. Each costs two questions. */
const TARGETS_MAX = 2_000;
/** Targets that are looked up at once. */
const TARGETS_AT_ONCE = 32;

/** What c-ares reports, in words. */
const WORDS: Readonly<Record<string, string>> = {
  ESERVFAIL: 'the server failed (SERVFAIL)',
  EREFUSED: 'the server refused (REFUSED)',
  ETIMEOUT: 'no answer in time',
  ECONNREFUSED: 'no server there (connection refused)',
  EBADRESP: 'the answer cannot be read',
  EFORMERR: 'the server did not understand (FORMERR)',
  ENOTIMP: 'the server cannot answer this (NOTIMP)',
  ECANCELLED: 'cancelled',
};

interface LookupOptions {
  /** Servers as address or address:port instead of the system's. */
  readonly servers?: readonly string[];
  /** Instead of reading /etc/resolv.conf. */
  readonly resolvConf?: () => Promise<ResolvConf>;
  readonly clock: Clock;
}

/** Looks up one name; rejects with an Error that says why it cannot. Ends with `signal`. */
export type DnsLookup = (name: string, signal: AbortSignal, times?: LookupTimes) => Promise<SourceAnswer>;

type Family = 'A' | 'AAAA';

/** What a question gave: a value, nothing under a name that exists, no such name, or no answer. */
type Outcome<T> =
  | { readonly is: 'found'; readonly value: T; readonly problem?: string | undefined }
  | { readonly is: 'empty' }
  | { readonly is: 'absent' }
  | { readonly is: 'failed'; readonly why: string };

/** The last addresses of each host, by family. */
type Memory = Map<string, Readonly<Partial<Record<Family, readonly string[]>>>>;

/** The last answer of a name. */
interface Known {
  /** The name that answered, of those that the search list makes. */
  readonly candidate: string;
  readonly hosts: Memory;
}

/** Makes a look-up that remembers the last answer of each name. Callers bound the names. */
export function createDnsLookup({ servers, resolvConf = readResolvConf, clock }: LookupOptions): DnsLookup {
  const known = new Map<string, Known>();
  return async (text, signal, times = DEFAULT_LOOKUP_TIMES) => {
    const { name, isService } = parseDnsName(text);
    const candidates = candidatesOf(name, await resolvConf());
    // Made for each look-up, so that a change of the system's servers is seen.
    const questions = createQuestions(clock, servers, [...times.dnsRetriesMs, LAST_RETRY_MS]);
    signal.addEventListener('abort', questions.end);
    try {
      if (signal.aborted) questions.end();
      const { answer, latest } = await firstAnswer(candidates, known.get(text), (candidate, before, after) =>
        isService ? service(questions, candidate, before, after) : host(questions, candidate, before, after),
      );
      if (latest !== undefined) known.set(text, latest);
      return answer;
    } finally {
      signal.removeEventListener('abort', questions.end);
      questions.end();
    }
  };
}

/**
 * The answer of the first candidate that has one. A candidate that answered before is the name: if it fails or is empty, what another domain says
 * does not count; only if it is absent.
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
  // All candidates up to the one that answered last are asked in any case. They are asked together, so that a slow server delays once.
  const early = candidates.slice(0, candidates.indexOf(before?.candidate ?? '') + 1).map(begin);
  // Once that one has answered, nobody waits for a silent domain before it.
  const overtaken = new Promise<Outcome<never>>((resolve) => {
    void early.at(-1)?.outcome.then(({ is }) => is === 'found' && resolve({ is: 'absent' }));
  });
  let failure: string | undefined;
  let [isEmpty, isGone] = [false, false];
  for (const [i, next] of candidates.entries()) {
    const { candidate, hosts, isKnown, outcome } = early[i] ?? begin(next);
    const found = await Promise.race([outcome, overtaken]);
    if (found.is === 'found') {
      return { answer: { addresses: found.value, problem: found.problem }, latest: { candidate, hosts } };
    }
    if (found.is === 'failed') failure ??= found.why;
    if (found.is === 'empty') isEmpty = true;
    if (isKnown && found.is !== 'absent') break;
    if (isKnown) isGone = true;
  }
  // If the known name itself is gone, the failure of another domain does not matter.
  if (failure !== undefined && !isGone) throw new Error(failure);
  const problem = isEmpty ? 'no addresses' : 'no such name (NXDOMAIN)';
  return { answer: { addresses: [], isAbsent: !isEmpty, problem } };
}

async function service(questions: Questions, name: string, before: Memory, after: Memory): Promise<Outcome<string[]>> {
  const listed = await ask(`SRV of ${escapeText(name)}`, questions, (resolver) => resolver.resolveSrv(name));
  if (listed.is !== 'found') return listed;
  // The root as target says that there is no such service (RFC 2782).
  const targets = [...new Set(listed.value.map((row) => row.name))].filter((target) => target !== '' && target !== '.');
  if (targets.length > TARGETS_MAX) return { is: 'failed', why: `more than ${TARGETS_MAX} targets` };
  const addresses: string[] = [];
  let problem: string | undefined;
  for (let at = 0; at < targets.length; at += TARGETS_AT_ONCE) {
    const batch = targets.slice(at, at + TARGETS_AT_ONCE);
    const found = await Promise.all(batch.map((target) => host(questions, target, before, after)));
    found.forEach((outcome, i) => {
      if (outcome.is === 'found') addresses.push(...outcome.value);
      if (outcome.is === 'found') problem ??= outcome.problem;
      if (outcome.is !== 'failed') return;
      problem ??= outcome.why;
      const kept = before.get(batch[i] ?? '');
      if (kept === undefined) return;
      after.set(batch[i] ?? '', kept);
      addresses.push(...(kept.A ?? []), ...(kept.AAAA ?? []));
    });
  }
  if (addresses.length > 0) return { is: 'found', value: addresses, problem };
  return problem === undefined ? { is: 'empty' } : { is: 'failed', why: problem };
}

async function host(questions: Questions, name: string, before: Memory, after: Memory): Promise<Outcome<string[]>> {
  // Some servers name addresses as targets of a service, for which dskit has dnssrvnoa+.
  if (isIP(name) !== 0) return { is: 'found', value: [name] };
  const [a, aaaa] = await Promise.all([
    ask(`A of ${escapeText(name)}`, questions, (resolver) => resolver.resolve4(name)),
    ask(`AAAA of ${escapeText(name)}`, questions, (resolver) => resolver.resolve6(name)),
  ]);
  const having = (is: Outcome<unknown>['is']) => [a, aaaa].find((outcome) => outcome.is === is);
  const failed = having('failed');
  if (a.is !== 'found' && aaaa.is !== 'found') {
    // NXDOMAIN holds for the name, so for both families.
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

/** Asks one question. `what` names it in a failure, escaped. */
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
    return { is: 'failed', why: `${what}: ${WORDS[code] ?? `it cannot be looked up (${escapeText(code)})`}` };
  }
}

/** When a question is repeated for the last time, ms after the first. The earlier retries are in LookupTimes. */
export const LAST_RETRY_MS = 3_000;
/** How long an answer may take, ms. */
export const ANSWER_WAIT_MS = 5_000;
/** c-ares itself never times out before ANSWER_WAIT_MS. Its second try is for servers that fail at once. */
const ARES = { timeout: 60_000, tries: 2 } as const;

/**
 * Questions to the name servers. c-ares drops a question when it repeats it, and would never hear a server that is slower than its time-out. So
 * each repetition is a question of its own, the earlier ones stay open, and the first answer counts.
 */
interface Questions {
  /** The first answer to `question`. Rejects as the resolver does, with the code ETIMEOUT when no answer comes in time. */
  ask<T>(question: (resolver: Resolver) => Promise<T>): Promise<T>;
  /** Ends all questions, now and later, which reject with the code ECANCELLED. */
  end(): void;
}

/** Asks `servers` (address or address:port), or the system's as they are now. */
function createQuestions(
  clock: Clock,
  servers: readonly string[] | undefined,
  retriesMs: readonly number[],
): Questions {
  const resolvers: Resolver[] = [];
  let ended = false;
  /** Each repetition begins with another server, where there are several. */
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
            // c-ares may time out earlier than it was told, after servers that were fast.
            if (codeOf(error) === 'ETIMEOUT') return;
            reject(error);
          }
          for (const cancel of cancels) cancel();
        };
        const cancels = [
          clock.after(ANSWER_WAIT_MS, () => reject(failure('ETIMEOUT'))),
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

/** c-ares reads its servers there, but applies no search list for us. */
const RESOLV_CONF = '/etc/resolv.conf';
const RESOLV_CONF_MAX_BYTES = 64 * 1024;
/** Kubernetes allows 32. */
const SEARCH_MAX = 32;
/** resolv.h RES_MAXNDOTS. */
const NDOTS_MAX = 15;
/** Of a name in DNS, without the final dot (RFC 1035). */
const NAME_MAX_CHARS = 253;

/** The search list as glibc reads it (resolv.conf(5)). */
export interface ResolvConf {
  /** Domains to try, in order, without a final dot. */
  readonly search: readonly string[];
  /** A name with this many dots is tried as it is first. */
  readonly ndots: number;
}

/** Reads /etc/resolv.conf. Without one, or when it cannot be read, there is no search list. */
export async function readResolvConf(): Promise<ResolvConf> {
  const bytes = await readSmallFile(RESOLV_CONF, RESOLV_CONF_MAX_BYTES).catch(() => new Uint8Array(0));
  return parseResolvConf(Buffer.from(bytes).toString('latin1'));
}

/** The last `search` or `domain` line counts. What is not understood is left out. */
export function parseResolvConf(text: string): ResolvConf {
  let search: string[] = [];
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

/** The names to ask for, in order: a final dot, or enough dots, make a name absolute first. */
export function candidatesOf(name: string, { search, ndots }: ResolvConf): string[] {
  if (name.endsWith('.')) return [name.slice(0, -1)];
  const inDomains = search.map((domain) => (domain === '' ? name : `${name}.${domain}`));
  const absoluteFirst = name.split('.').length - 1 >= ndots;
  const all = absoluteFirst ? [name, ...inDomains] : [...inDomains, name];
  return [...new Set(all)].filter((candidate) => candidate.length <= NAME_MAX_CHARS);
}
