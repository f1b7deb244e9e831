/**
 * A new fence may have no stage yet (first-stage.ts). This file finds one by querying the fences of the app's first
 * peers. Otherwise the fence could cut off its own app when the app joins a ring at `enforce`. The fence buffers the
 * app's first frames until the stage is known.
 */

import type { Clock } from '../../base/process/clock.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { areFarApart, type FirstStage } from './first-stage.ts';

/** The maximum number of addresses to query at startup, and in each retry. Each needs a connection. */
export const QUERIED_MAX = 8;

/**
 * Of the QUERIED_MAX addresses to query, at most this many may be known only from DNS. The rest are reserved for the
 * peers that the app dials, because the fence learns of those peers later.
 */
export const QUERIED_FROM_DNS_MAX = 6;

/**
 * A buffered frame may wait only for a limited time. The fence decides its stage after this fraction of that time, so
 * that the stage takes effect before the first frame times out.
 */
const DECIDE_AT_FRACTION = 0.9;

/**
 * If no peer's fence responds in time, the local fence starts at its default stage. If the ring is at `enforce`, the
 * app may then be cut off, and the fence would never see the gossip that it needs in order to advance. So the fence
 * queries the peers again at this interval, including those that the app has reached in the meantime.
 */
export const RETRY_INTERVAL_MS = 5_000;

/**
 * For this many retries, at least 10 minutes, the fence queries every address that it knows, in turn. After that, it
 * queries an address only after new traffic, and only until the app has joined a ring. The fence adopts a peer's stage
 * without safety checks, which must not happen to a member of a ring that has long been running without fences.
 */
export const FULL_RETRIES = 120;

/** An address that the app has exchanged traffic with. */
export interface ContactedPeer {
  readonly address: string;
  readonly lastMs: number;
}

interface StarterOptions {
  readonly clock: Clock;
  /** The longest time that a frame may wait. */
  readonly waitMs: number;
  /**
   * Whether the app was gossiping before the fence started. If so, the other members suspect the app while the fence
   * buffers its frames.
   */
  readonly foundRunning: boolean;
  /** The fence's first stage, given the stages that peers have reported. */
  choose(peerStages: readonly Stage[]): Pick<FirstStage, 'stage' | 'wanted'>;
  /** The addresses that DNS lists, without our own. */
  listed(): readonly string[];
  /** The app's recent peers. An address may appear more than once. */
  contacted(): readonly ContactedPeer[];
  /** Whether the app's gossip lists another member that is alive. */
  hasJoined(): boolean;
  /** Whether a peer's stage would still replace the fence's current one. */
  isStageProvisional(): boolean;
  /** Whether `address` is allowed and not our own. */
  mayQuery(address: string): boolean;
  /**
   * Queries the fences at `addresses`, and resolves to their stages. Ignores any fence that is still starting up.
   * `onAnswer` receives the stages as they arrive. Never rejects.
   */
  queryStages(addresses: readonly string[], onAnswer?: (stages: readonly Stage[]) => void): Promise<readonly Stage[]>;
  /**
   * Puts the fence at its first stage. If the fence started at the default stage and a peer's fence responds later,
   * this method is called again. `by` is a one-line reason for the stage.
   */
  begin(stage: Stage, origin: 'peers' | 'default', by: string): Promise<void>;
}

export interface Starter {
  /**
   * Records that the fence is buffering a frame for the peer at `address`. `reached` is true if the peer is certainly
   * real, and false if the frame could be the result of one forged datagram. The first call for a real peer or an
   * allowed address starts a timer. The fence decides its stage at the latest when that timer expires.
   */
  noteWaitingFrame(peer: { readonly address: string; readonly reached: boolean }): void;
  /**
   * Queries the fences at any addresses that DNS or the API server has newly listed. Does nothing before the first
   * frame is buffered, or once the stage is decided.
   */
  querySources(): void;
  /**
   * Resolves once the fence's first stage is in effect, or once `stop` is called. Resolves immediately if no frame is
   * waiting.
   */
  ended(): Promise<void>;
  /** Stops querying, and ignores the responses that are still in flight. */
  stop(): void;
}

export function createStarter(options: StarterOptions): Starter {
  const { clock } = options;
  const asked = new Set<string>();
  /**
   * Addresses that have only sent datagrams. Datagrams can be forged, so the fence queries these addresses last, in the
   * retries after startup.
   */
  const unverifiedSenders = new Set<string>();
  /** The responses received so far, for each batch of queries. */
  const batches: (readonly Stage[])[] = [];
  const reported = () => batches.flatMap((stages) => stages.slice(0, QUERIED_MAX));
  let waiting = 0;
  let over = false;
  let stopped = false;
  let cancel: (() => void) | undefined;
  let release = () => {};
  const ended = new Promise<void>((resolve) => {
    release = resolve;
  });

  const decide = () => {
    if (over) return;
    over = true;
    cancel?.();
    const { stage, origin, by } = startFrom(reported(), asked.size, options);
    if (origin === 'default') retryLater(0);
    void options.begin(stage, origin, by).finally(release);
  };
  /** When a retry last queried each address that is still known. */
  const retriedMs = new Map<string, number>();
  const nextPeers = (isFullRetry: boolean): readonly string[] => {
    const contacted = options.contacted().toSorted((a, b) => b.lastMs - a.lastMs);
    const known = new Set([
      ...contacted.map(({ address }) => address),
      ...asked,
      ...options.listed(),
      ...unverifiedSenders,
    ]);
    for (const address of retriedMs.keys()) if (!known.has(address)) retriedMs.delete(address);
    const lastRetryMs = (address: string) => retriedMs.get(address) ?? -1;
    const withNewTraffic = contacted.filter(({ address, lastMs }) => lastMs >= lastRetryMs(address));
    const due = isFullRetry ? known : new Set(withNewTraffic.map(({ address }) => address));
    // The addresses take turns, so that no number of dead ones keeps a live one from being queried.
    return [...due]
      .filter(options.mayQuery)
      .sort((a, b) => lastRetryMs(a) - lastRetryMs(b))
      .slice(0, QUERIED_MAX);
  };
  const retryLater = (retries: number) => {
    cancel = clock.after(RETRY_INTERVAL_MS, async () => {
      if (!options.isStageProvisional()) return;
      const isFullRetry = retries < FULL_RETRIES;
      // The peer that the app has just joined must still be queried, so check this before the peers are chosen.
      const isLast = !isFullRetry && options.hasJoined();
      const peers = nextPeers(isFullRetry);
      for (const address of peers) retriedMs.set(address, clock.now());
      const stages = peers.length === 0 ? [] : await options.queryStages(peers);
      if (stopped) return;
      if (stages.length > 0) {
        const { stage, by } = startFrom(stages.slice(0, QUERIED_MAX), peers.length, options);
        void options.begin(stage, 'peers', `${by} (queried again after startup)`);
      } else if (!isLast) retryLater(retries + 1);
    });
  };
  const ask = async (addresses: readonly string[]) => {
    if (addresses.length === 0) return;
    for (const address of addresses) asked.add(address);
    waiting++;
    const batch = batches.push([]) - 1;
    batches[batch] = await options.queryStages(addresses, (stages) => {
      batches[batch] = [...(batches[batch] ?? []), ...stages];
    });
    waiting--;
    // Choose the initial stage once all queries have finished and at least one fence has reported a stage. For an app
    // that was already running, choose it even if no fence has reported one, because its gossip must not stay blocked
    // while we wait for another peer.
    if (waiting === 0 && (reported().length > 0 || options.foundRunning)) decide();
  };
  const querySources = () => {
    if (over || cancel === undefined) return;
    const capacity = QUERIED_FROM_DNS_MAX - asked.size;
    const fresh = options.listed().filter((address) => !asked.has(address) && options.mayQuery(address));
    void ask(fresh.slice(0, Math.max(0, capacity)));
  };
  return {
    noteWaitingFrame({ address, reached }) {
      // The first buffered frame starts a timer, and the fence decides its stage when that timer expires. A forged
      // datagram could start the timer before the app is running, so that it expires before the app dials its real
      // peers. So ignore a datagram that may be forged, unless its address is allowed.
      if (over || (!reached && !options.mayQuery(address))) return;
      cancel ??= clock.after(options.waitMs * DECIDE_AT_FRACTION, decide);
      if (!reached && unverifiedSenders.size < QUERIED_MAX) unverifiedSenders.add(address);
      if (reached && asked.size < QUERIED_MAX && !asked.has(address) && options.mayQuery(address)) void ask([address]);
      querySources();
    },
    querySources,
    ended: () => (over || cancel !== undefined ? ended : Promise.resolve()),
    stop() {
      over = true;
      stopped = true;
      cancel?.();
      release();
    },
  };
}

/**
 * Returns the stage to start at and the reason, given the `stages` that other fences reported. `asked` is the number of
 * addresses queried.
 */
export function startFrom(
  stages: readonly Stage[],
  asked: number,
  { choose }: Pick<StarterOptions, 'choose'>,
): { readonly stage: Stage; readonly origin: 'peers' | 'default'; readonly by: string } {
  const { stage, wanted } = choose(stages);
  if (stages.length === 0) {
    const by =
      asked === 0
        ? 'there were no peers to query'
        : `no peer has a reachable fence (${asked} ${asked === 1 ? 'peer was' : 'peers were'} queried)`;
    return { stage, origin: 'default', by };
  }
  const counts = STAGES.map((name) => ({
    name,
    count: stages.filter((reportedStage) => reportedStage === name).length,
  }))
    .filter(({ count }) => count > 0)
    .map(({ name, count }) => `${count} at ${name}`)
    .join(', ');
  const loud = areFarApart(stages) ? '; THOSE FENCES ARE MORE THAN ONE STAGE APART, which cuts members off' : '';
  const bound = stage === wanted ? '' : `; this fence cannot be at ${wanted}`;
  return { stage, origin: 'peers', by: `based on the peers' fences: ${counts}${loud}${bound}` };
}
