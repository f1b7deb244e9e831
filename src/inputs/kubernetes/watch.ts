/** Keeps a local copy of all objects of one kind: it lists them first, and then watches for changes. */
import { isDeepStrictEqual } from 'node:util';
import { Backoff } from '../../base/process/backoff.ts';
import { type Clock, wallTime } from '../../base/process/clock.ts';
import { LiveRows, LiveUnion } from '../../base/process/differences.ts';
import { memoize } from '../../base/process/memoize.ts';
import { type KubernetesApi, type Query, WATCH_GRACE_MS, WATCH_SECONDS } from './api.ts';
import { ApiError } from './api-error.ts';
import { cachedListQuery } from './cached-list.ts';
import { fieldsOf } from './fields.ts';

const PAGE_OBJECTS = 200;

/** Limits memory use. It is far more than the largest gossip rings have. */
export const OBJECTS_MAX = 50_000;

/** The pause after OBJECTS_MAX was exceeded, because listing that many objects is expensive for the API server. */
const TOO_MANY_PAUSE_MS = 600_000;

export const BACKOFF_MAX_MS = 30_000;

/** The maximum backoff after the first failure. It doubles with each further failure. */
const PAUSE_FIRST_MS = 1_000;

/**
 * The maximum delay before a watch lists a large collection again. The gateways of all nodes need to do so at the same
 * moment, such as after a restart of the API server. A gateway whose node starts a pod does not wait (`relistNow`), and
 * the other fences learn the new member from that gateway.
 */
export const RELIST_SPREAD_MS = 10_000;

/** Many API servers send a bookmark every minute even if nothing changes. */
const SILENCE_MAX_MS = 90_000;

/** The backoff is reset after a round (a list and a watch) that lasted this long. */
const SETTLED_MS = 10_000;

/** Which objects to request, and how to parse one. */
export interface Collection<T> {
  readonly path: string;
  readonly query: Query;
  /** Parses one object. Returns undefined if it is not a valid object of this collection. */
  read(object: unknown): T | undefined;
  /** Whether the path covers a kind with many objects in all namespaces. A watch then lists it from the cache. */
  readonly mayBeLarge?: boolean;
}

export interface WatchOptions {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  /** Called when a parsed field of an object changes, and when a list is complete. A list comes in several pages. */
  onChange(): void;
  /**
   * Called with a one-line reason when updates fail or the reason changes, and with undefined on recovery. The known
   * objects are kept meanwhile.
   */
  onProblem(why: string | undefined): void;
}

export interface Watch<T> {
  start(): void;
  /** Stops watching. The known objects are kept. */
  stop(): void;
  /** The current objects, as last reported by the server. The array stays the same until an object changes. */
  objects(): readonly T[];
  /** The same objects without a copy, for a caller that follows their changes. Each call brings them up to date. */
  live(): LiveRows<T>;
  /** Whether a first list has been read completely. */
  synced(): boolean;
  /**
   * Returns when the objects were last known to be up to date: the wall-clock time of the server's last response, or 0
   * if it has never responded. On a healthy watch, this is at most about two minutes ago.
   */
  lastAnswerMs(): number;
  /** Returns why updates are currently failing, or undefined if they work. */
  problem(): string | undefined;
  /** Whether the last request failed for lack of permission (403). */
  isForbidden(): boolean;
  /** Whether the last request failed because the server does not know this resource type (404). */
  isMissing(): boolean;
}

interface Page<T> {
  readonly items: readonly T[];
  /** The resource version of the whole list, from which a watch can continue. */
  readonly version: string;
}

/** Lists the objects once. Rejects with an ApiError. */
export async function listAll<T extends { readonly uid: string }>(
  api: KubernetesApi,
  collections: readonly Collection<T>[],
  signal?: AbortSignal,
): Promise<readonly T[]> {
  const found: T[] = [];
  for (const collection of collections) {
    for await (const { items } of listPages(api, collection, signal)) found.push(...items);
  }
  // An object may be in several collections.
  return [...new Map(found.map((object) => [object.uid, object])).values()];
}

/** All objects of a collection, page by page. `firstPage` is added to the first request's query. */
async function* listPages<T>(
  api: KubernetesApi,
  { path, query, read }: Collection<T>,
  signal?: AbortSignal,
  firstPage: Query = { limit: String(PAGE_OBJECTS) },
): AsyncGenerator<Page<T>, void> {
  let next = '';
  do {
    const page: Query = { ...query, ...(next === '' ? firstPage : { limit: String(PAGE_OBJECTS), continue: next }) };
    const found: T[] = [];
    const take = (object: unknown): void => {
      const item = read(object);
      if (item !== undefined && found.push(item) > OBJECTS_MAX) throw tooManyObjects(path);
    };
    const { metadata, items } = fieldsOf(await api.get(path, page, take, signal));
    const { resourceVersion, continue: more } = fieldsOf(metadata);
    if (!Array.isArray(items) || typeof resourceVersion !== 'string')
      throw new ApiError(`${path} did not return a list`);
    yield { items: found, version: resourceVersion };
    next = typeof more === 'string' ? more : '';
  } while (next !== '');
}

function tooManyObjects(path: string): ApiError {
  const why = `${path}: more than ${OBJECTS_MAX} objects match; use a narrower selector`;
  return new ApiError(why, { retryAfterMs: TOO_MANY_PAUSE_MS });
}

/** Whether a list from the cache failed for a reason that pages from etcd avoid, such as a lagging cache. */
function isCacheFailure(error: unknown): boolean {
  return (
    error instanceof ApiError && (error.status === 504 || (error.status === undefined && error.retryAfterMs === 0))
  );
}

/** For each client, when its watches next retry. */
const nextRetryMs = new WeakMap<KubernetesApi, number>();

/**
 * Returns a random delay of up to `maxMs`, which ends at the same time for all watches of `api`. A gateway combines
 * several watches. With separate delays, it would wait for the longest one at startup, and would mix current and stale
 * objects after an outage.
 */
function retryDelayMs(api: KubernetesApi, nowMs: number, maxMs: number): number {
  const plannedMs = (nextRetryMs.get(api) ?? nowMs) - nowMs;
  const delayMs = plannedMs > 0 && plannedMs <= maxMs ? plannedMs : Math.random() * maxMs;
  nextRetryMs.set(api, nowMs + delayMs);
  return delayMs;
}

/** For each client, the functions that end the delays of RELIST_SPREAD_MS. */
const delayedRelists = memoize((_api: KubernetesApi) => new Set<() => void>());

export function relistNow(api: KubernetesApi): void {
  for (const relist of [...delayedRelists(api)]) relist();
}

function createSingleWatch<T extends { readonly uid: string }>(
  collection: Collection<T>,
  { api, clock, onChange, onProblem }: WatchOptions,
): Watch<T> {
  const known = new LiveRows<T>();
  /** The resource version at which the next watch starts. Undefined if the objects must be listed first. */
  let version: string | undefined;
  /** Whether a request has been interrupted since the server last sent an object or a bookmark. */
  let mayBeRestored = false;
  let isLarge = false;
  let isSynced = false;
  let lastAnswerMs = 0;
  let problem: string | undefined;
  /** The HTTP status of the last failure, until a watch works again. */
  let failedWith: number | undefined;
  const backoff = new Backoff(PAUSE_FIRST_MS, BACKOFF_MAX_MS);
  let isRunning = false;
  /** Cancels the current round, or the backoff before the next one. */
  let cancel = () => {};

  const setProblem = (why: string | undefined): void => {
    if (why === problem) return;
    problem = why;
    onProblem(why);
  };

  const take = (items: readonly T[]): void => {
    const changed = items.filter((item) => !isDeepStrictEqual(known.byUid.get(item.uid), item));
    for (const item of changed) known.set(item.uid, item);
    if (changed.length > 0) onChange();
    if (known.byUid.size > OBJECTS_MAX) throw tooManyObjects(collection.path);
  };

  /** Deletions can be detected only once the list is complete, so all known objects are kept until then. */
  const list = async (signal: AbortSignal, firstPage?: Query): Promise<string> => {
    const listed = new Set<string>();
    let latest = '';
    for await (const { items, version: listVersion } of listPages(api, collection, signal, firstPage)) {
      signal.throwIfAborted();
      lastAnswerMs = clock.now();
      for (const { uid } of items) listed.add(uid);
      take(items);
      latest = listVersion;
    }
    for (const { uid } of known) if (!listed.has(uid)) known.set(uid, undefined);
    isSynced = true;
    mayBeRestored = false;
    onChange();
    return latest;
  };

  const listCheaply = async (signal: AbortSignal): Promise<string> => {
    const fromCache = collection.mayBeLarge ? await cachedListQuery(api, collection.path, signal) : undefined;
    isLarge = fromCache !== undefined;
    try {
      return await list(signal, fromCache);
    } catch (error) {
      if (fromCache === undefined || signal.aborted || !isCacheFailure(error)) throw error;
      return list(signal);
    }
  };

  const follow = async (from: string, signal: AbortSignal): Promise<void> => {
    const events = await api.watch(collection.path, { ...collection.query, resourceVersion: from }, signal);
    signal.throwIfAborted();
    lastAnswerMs = clock.now();
    failedWith = undefined;
    setProblem(undefined);
    for await (const { type, object } of events) {
      signal.throwIfAborted();
      lastAnswerMs = clock.now();
      mayBeRestored = false;
      const item = type === 'BOOKMARK' ? undefined : collection.read(object);
      if (item !== undefined && type !== 'DELETED') take([item]);
      else if (item !== undefined && known.set(item.uid, undefined)) onChange();
      const { resourceVersion } = fieldsOf(fieldsOf(object)['metadata']);
      if (typeof resourceVersion === 'string') version = resourceVersion;
    }
    // An API server that was restored from a backup has an older resource version than this client. The server sends
    // nothing until it catches up with the client's version. List the objects again to recover. A restore
    // interrupts every watch, so without an interruption, silence only means that nothing has changed.
    if (mayBeRestored && clock.now() - lastAnswerMs > SILENCE_MAX_MS) version = undefined;
  };

  const round = async (): Promise<void> => {
    const controller = new AbortController();
    const { signal } = controller;
    cancel = () => controller.abort();
    const startMs = clock.now();
    let isListed = false;
    let waitMs = 0;
    let hasFailed = false;
    try {
      version ??= await listCheaply(signal);
      isListed = true;
      await follow(version, signal);
    } catch (error) {
      if (signal.aborted) return;
      const { status, retryAfterMs } = error instanceof ApiError ? error : { status: undefined, retryAfterMs: 0 };
      waitMs = retryAfterMs;
      hasFailed = true;
      failedWith = status;
      // Our resource version has expired, so list again.
      if (status === 410 && version !== undefined) version = undefined;
      else setProblem(error instanceof Error ? error.message : String(error));
    }
    if (signal.aborted) return;
    const lastedMs = clock.now() - startMs;
    if (lastedMs >= SETTLED_MS) backoff.reset();
    // Reconnect immediately only if the watch ran for its full time. Otherwise back off with jitter, because all
    // clients reconnect at the same moment after the API server restarts.
    const backoffMs = backoff.next();
    const ranFullTime = lastedMs >= WATCH_SECONDS * 1_000;
    mayBeRestored ||= hasFailed || !ranFullTime || lastedMs >= WATCH_SECONDS * 1_000 + WATCH_GRACE_MS;
    const isSpread = isLarge && isListed && version === undefined;
    const pauseMs = Math.max(isSpread ? RELIST_SPREAD_MS : 0, ranFullTime ? 0 : backoffMs);
    const jitterMs = pauseMs === 0 ? 0 : retryDelayMs(api, clock.now(), pauseMs);
    const next = (): void => {
      cancel();
      void round();
    };
    const cancelTimer = clock.after(waitMs + jitterMs, next);
    if (isSpread) delayedRelists(api).add(next);
    cancel = () => {
      cancelTimer();
      delayedRelists(api).delete(next);
    };
  };

  return {
    start() {
      if (isRunning) return;
      isRunning = true;
      void round();
    },
    stop() {
      isRunning = false;
      cancel();
    },
    objects: () => known.list(),
    live: () => known,
    synced: () => isSynced,
    lastAnswerMs: () => wallTime(clock, lastAnswerMs),
    isForbidden: () => failedWith === 403,
    isMissing: () => failedWith === 404,
    problem: () => problem,
  };
}

/** Watches several collections as one. An object may be in more than one of them. */
export function createWatch<T extends { readonly uid: string }>(
  collections: readonly Collection<T>[],
  { onProblem, ...options }: WatchOptions,
): Watch<T> {
  const [only] = collections;
  if (only !== undefined && collections.length === 1) return createSingleWatch(only, { onProblem, ...options });
  const union = new LiveUnion<T>();
  const problems = new Map<Collection<T>, string>();
  let problem: string | undefined;
  const watches = collections.map((collection) =>
    createSingleWatch(collection, {
      ...options,
      onProblem(why) {
        if (why === undefined) problems.delete(collection);
        else problems.set(collection, why);
        const [first] = problems.values();
        if (first === problem) return;
        problem = first;
        onProblem(first);
      },
    }),
  );
  const live = (): LiveRows<T> => union.of(watches.map((watch) => watch.live()));
  return {
    start() {
      for (const watch of watches) watch.start();
    },
    stop() {
      for (const watch of watches) watch.stop();
    },
    objects: () => live().list(),
    live,
    synced: () => watches.every((watch) => watch.synced()),
    isForbidden: () => watches.some((watch) => watch.isForbidden()),
    isMissing: () => watches.some((watch) => watch.isMissing()),
    lastAnswerMs: () => Math.min(...watches.map((watch) => watch.lastAnswerMs())),
    problem: () => problem,
  };
}
