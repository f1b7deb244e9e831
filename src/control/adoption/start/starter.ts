/**
 * A new fence may have no stage yet (first-stage.ts). This file finds one by querying the fences of the app's first
 * peers. Otherwise the fence could cut off its own app when the app joins a ring at `enforce`. The fence buffers the
 * app's first frames meanwhile. If no fence knows the stage, stage-search.ts takes over.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import { areFarApart } from '../stage-guard.ts';
import type { FirstStage } from './first-stage.ts';
import { type PeerStage, stagesWith } from './peer-stages.ts';

/** The maximum number of addresses to query at a time. Each needs a connection. */
export const QUERIED_MAX = 8;

/**
 * Of the QUERIED_MAX addresses to query, at most this many may be known only from DNS. The rest are reserved for the
 * peers that the app dials, because the fence learns of those peers later.
 */
export const QUERIED_FROM_DNS_MAX = 6;

/** A fence that does not know the stage either frees its place for another address, up to this many times. */
const REPLACED_MAX = 64;

/**
 * A buffered frame may wait only for a limited time. The fence decides its stage after this fraction of that time, so
 * that the stage takes effect before the first frame times out.
 */
const DECIDE_AT_FRACTION = 0.9;

interface StarterOptions {
  readonly clock: Clock;
  readonly waitMs: number;
  /**
   * Whether the app was gossiping before the fence started. If so, the other members suspect the app while the fence
   * buffers its frames.
   */
  readonly foundRunning: boolean;
  /** The stage that applies to frames while the fence is starting. */
  readonly placeholder: Stage;
  /** The fence's first stage, given the stages that peers have reported. */
  choose(peers: readonly PeerStage[]): Pick<FirstStage, 'stage' | 'wanted'>;
  /** The addresses that DNS lists, without our own. */
  listed(): readonly string[];
  /** Whether `address` is allowed and not our own. */
  mayQuery(address: string): boolean;
  /** Queries the fences at `addresses`. `onAnswer` receives their stages as they arrive. Never rejects. */
  queryStages(
    addresses: readonly string[],
    onAnswer?: (answers: readonly PeerStage[]) => void,
  ): Promise<readonly PeerStage[]>;
  /** Puts the fence at its first stage. `by` is a one-line reason for the stage. */
  begin(stage: Stage, origin: 'peers' | 'default', by: string): Promise<void>;
}

export interface Starter {
  /**
   * Records that the fence is buffering a frame for the peer at `address`. `reached` is true if the peer is certainly
   * real, and false if the frame could be the result of one forged datagram. The first call for a real peer or an
   * allowed address starts a timer. The fence decides its stage at the latest when that timer expires.
   *
   * Resolves to false once the first stage is in effect, or at once if no timer runs. Resolves to true earlier if the
   * peer's fence is just as new, and at the same stage. Apps dial their peers one after the other, so the frame would
   * otherwise keep the app from reaching a fence that knows the stage.
   */
  noteWaitingFrame(peer: { readonly address: string; readonly reached: boolean }): Promise<boolean>;
  /**
   * Queries the fences at any addresses that DNS or the API server has newly listed. Does nothing before the first
   * frame is buffered, or once the stage is decided.
   */
  querySources(): void;
  /** The addresses that the fence has queried, or that have sent it datagrams. */
  peers(): readonly string[];
  /** Stops querying, and ignores the responses that are still in flight. */
  stop(): void;
}

export function createStarter(options: StarterOptions): Starter {
  const { clock } = options;
  const asked = new Set<string>();
  /** Addresses that have only sent datagrams. Datagrams can be forged, so they are queried only after startup. */
  const unverifiedSenders = new Set<string>();
  const answers = new Set<PeerStage>();
  /** The addresses whose fences do not know the stage, and are at the same stage as this one. */
  const equals = new Set<string>();
  let earlyReleases: { readonly address: string; readonly isUrgent: boolean; release(): void }[] = [];
  let hasReleasedEarly = false;
  let waiting = 0;
  let over = false;
  let cancel: (() => void) | undefined;
  const { promise: ended, resolve } = Promise.withResolvers<false>();
  const release = () => resolve(false);

  const decide = () => {
    if (over) return;
    over = true;
    cancel?.();
    const { stage, origin, by } = startFrom([...answers], asked.size, options);
    void options.begin(stage, origin, by).finally(release);
  };
  const isEqual = ({ status, stage }: PeerStage) => status !== 'known' && stage === options.placeholder;
  const isDecisive = (answer: PeerStage) => answer.status !== 'starting' && !isEqual(answer);
  const releaseEquals = () => {
    if (over || [...answers].some(isDecisive)) return;
    for (const early of earlyReleases.filter(({ address }) => equals.has(address))) {
      early.release();
      hasReleasedEarly = true;
    }
    earlyReleases = earlyReleases.filter(({ address }) => !equals.has(address));
    if (waiting === 0 && earlyReleases.some(({ isUrgent }) => isUrgent)) decide();
  };
  const noteAnswers = (received: readonly PeerStage[]) => {
    for (const answer of received) {
      answers.add(answer);
      if (isEqual(answer) && answer.address !== undefined) equals.add(answer.address);
    }
  };
  const usedPlaces = () => asked.size - Math.min(equals.size, REPLACED_MAX);
  const ask = async (addresses: readonly string[]) => {
    if (addresses.length === 0) return;
    for (const address of addresses) asked.add(address);
    waiting++;
    noteAnswers(await options.queryStages(addresses, noteAnswers));
    waiting--;
    if (![...answers].some(isDecisive)) querySources();
    // For an app that was already running, choose the stage even if no fence has reported one, because its gossip must
    // not stay blocked while we wait for another peer.
    if (waiting === 0 && ([...answers].some(isDecisive) || options.foundRunning)) decide();
    releaseEquals();
  };
  const querySources = () => {
    if (over || cancel === undefined) return;
    const fresh = options.listed().filter((address) => !asked.has(address) && options.mayQuery(address));
    void ask(fresh.slice(0, Math.max(0, QUERIED_FROM_DNS_MAX - usedPlaces())));
  };
  return {
    async noteWaitingFrame({ address, reached }) {
      if (over) return ended;
      // The first buffered frame starts a timer, and the fence decides its stage when that timer expires. A forged
      // datagram could start the timer before the app is running, so that it expires before the app dials its real
      // peers. So ignore a datagram that may be forged, unless its address is allowed.
      if (!reached && !options.mayQuery(address)) return cancel === undefined ? false : ended;
      cancel ??= clock.after(options.waitMs * DECIDE_AT_FRACTION, decide);
      if (!reached && unverifiedSenders.size < QUERIED_MAX) unverifiedSenders.add(address);
      if (reached && usedPlaces() < QUERIED_MAX && !asked.has(address) && options.mayQuery(address))
        void ask([address]);
      querySources();
      if (!reached) return ended;
      // A released frame may have been the app's join. From then on, members suspect the app if its frames wait.
      const isUrgent = hasReleasedEarly && options.mayQuery(address);
      const early = new Promise<true>((resolve) => {
        earlyReleases.push({ address, isUrgent, release: () => resolve(true) });
      });
      releaseEquals();
      return Promise.race([ended, early]);
    },
    querySources,
    peers: () => [...asked, ...unverifiedSenders],
    stop() {
      over = true;
      cancel?.();
      release();
    },
  };
}

export function startFrom(
  answers: readonly PeerStage[],
  asked: number,
  { choose }: Pick<StarterOptions, 'choose'>,
): { readonly stage: Stage; readonly origin: 'peers' | 'default'; readonly by: string } {
  const { stage, wanted } = choose(answers);
  const stages = stagesWith('known', answers);
  if (stages.length === 0) {
    const queried = `${asked} ${asked === 1 ? 'peer was' : 'peers were'} queried`;
    const why = answers.length === 0 ? 'no peer has a reachable fence' : "no peer's fence knows the ring's stage yet";
    const by = asked === 0 ? 'there were no peers to query' : `${why} (${queried})`;
    return { stage, origin: 'default', by };
  }
  const byStage = Object.groupBy(stages, (one) => one);
  const counts = STAGES.flatMap((name) => (byStage[name] ? `${byStage[name].length} at ${name}` : [])).join(', ');
  const loud = areFarApart(stages) ? '; THOSE FENCES ARE MORE THAN ONE STAGE APART, which cuts members off' : '';
  const bound = stage === wanted ? '' : `; this fence cannot be at ${wanted}`;
  return { stage, origin: 'peers', by: `based on the peers' fences: ${counts}${loud}${bound}` };
}
