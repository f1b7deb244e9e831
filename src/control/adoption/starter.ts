/**
 * Asks the fences of the first peers for their stages, for a fence that has no stage yet (first-stage.ts). So a new app
 * in an enforcing ring is not cut off by its own fence. The app's first frames wait until then.
 */

import type { Clock } from '../../base/process/clock.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { areFarApart, type FirstStage } from './first-stage.ts';

/** The most addresses whose fences are asked. Each costs a connection while the app waits. */
export const ASKED_MAX = 8;

/** How many of them may come from DNS alone. The rest is kept for the peers that the app dials, which come later. */
export const ASKED_BY_DNS_MAX = 6;

/** The start is decided after this share of the time that frames wait, so that it is in force before the first of them is given up. */
const DECIDE_AT = 0.9;

/**
 * If no fence answers in time, the same peers are asked again at this interval, for 10 minutes. Otherwise a fence that took its lowest stage in an enforcing
 * ring would stay cut off, and would see no gossip that could let it advance.
 */
export const LATE_EVERY_MS = 5_000;
export const LATE_MAX = 120;

interface StarterOptions {
  readonly clock: Clock;
  /** How long a frame waits at most, ms. */
  readonly waitMs: number;
  /** Whether the app was gossiping before the fence started. Its ring then suspects it while its frames wait. */
  readonly foundRunning: boolean;
  /** The fence's first stage, given the stages that peers have reported. */
  choose(peerStages: readonly Stage[]): Pick<FirstStage, 'stage' | 'wanted'>;
  /** Addresses that DNS lists, without our own. */
  listed(): readonly string[];
  /** Whether `address` is admitted and not our own. */
  mayAsk(address: string): boolean;
  /** The stages that the fences at `addresses` report, without those that are starting themselves. `onAnswer` gets them as they arrive. Never rejects. */
  first(addresses: readonly string[], onAnswer?: (stages: readonly Stage[]) => void): Promise<readonly Stage[]>;
  /** Puts the start in force, and once more if it was the default and a fence answers later. `by` says why, in one line. */
  begin(stage: Stage, origin: 'peers' | 'default', by: string): Promise<void>;
}

export interface Starter {
  /**
   * Notes that a frame of the peer at `address` waits. `reached` means that no single forged datagram could have caused that. The first such frame, or the
   * first frame of an admitted address, starts the clock.
   */
  seen(peer: { readonly address: string; readonly reached: boolean }): void;
  /** Called when the sources may list more addresses. */
  look(): void;
  /** Resolves when the stage is in force, or the starter was stopped; at once while no frame waits. */
  ended(): Promise<void>;
  /** Asks no more, and drops answers that are under way. */
  stop(): void;
}

export function createStarter(options: StarterOptions): Starter {
  const { clock } = options;
  const asked = new Set<string>();
  /** Addresses that only datagrams came from. Anybody can forge those, so they are asked last, after the start is over. */
  const heard = new Set<string>();
  /** The answers to each batch of questions, as far as they have arrived. */
  const batches: (readonly Stage[])[] = [];
  const reported = () => batches.flatMap((stages) => stages.slice(0, ASKED_MAX));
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
    if (origin === 'default') askLate(LATE_MAX);
    void options.begin(stage, origin, by).finally(release);
  };
  const askLate = (left: number) => {
    if (left === 0) return;
    cancel = clock.after(LATE_EVERY_MS, async () => {
      const known = new Set([...asked, ...options.listed(), ...heard]);
      const peers = [...known].filter(options.mayAsk).slice(0, ASKED_MAX);
      const stages = peers.length === 0 ? [] : await options.first(peers);
      if (stopped) return;
      if (stages.length === 0) return askLate(left - 1);
      const { stage, by } = startFrom(stages.slice(0, ASKED_MAX), peers.length, options);
      void options.begin(stage, 'peers', `${by} (queried again after startup)`);
    });
  };
  const ask = async (addresses: readonly string[]) => {
    if (addresses.length === 0) return;
    for (const address of addresses) asked.add(address);
    waiting++;
    const batch = batches.push([]) - 1;
    batches[batch] = await options.first(addresses, (stages) => {
      batches[batch] = [...(batches[batch] ?? []), ...stages];
    });
    waiting--;
    // Everybody who was asked has answered, and at least one knew. An app that was found running must not be silent until another peer may know.
    if (waiting === 0 && (reported().length > 0 || options.foundRunning)) decide();
  };
  const look = () => {
    if (over || cancel === undefined) return;
    const room = ASKED_BY_DNS_MAX - asked.size;
    const fresh = options.listed().filter((address) => !asked.has(address) && options.mayAsk(address));
    void ask(fresh.slice(0, Math.max(0, room)));
  };
  return {
    seen({ address, reached }) {
      // Anybody can forge this datagram, and the app may not be there yet. If it started the clock, the time for real peers would be lost.
      if (over || (!reached && !options.mayAsk(address))) return;
      cancel ??= clock.after(options.waitMs * DECIDE_AT, decide);
      if (!reached && heard.size < ASKED_MAX) heard.add(address);
      if (reached && asked.size < ASKED_MAX && !asked.has(address) && options.mayAsk(address)) void ask([address]);
      look();
    },
    look,
    ended: () => (over || cancel !== undefined ? ended : Promise.resolve()),
    stop() {
      over = true;
      stopped = true;
      cancel?.();
      release();
    },
  };
}

/** The stage to start at when fences reported `stages`, and why. `asked` is how many were asked. */
export function startFrom(
  stages: readonly Stage[],
  asked: number,
  { choose }: Pick<StarterOptions, 'choose'>,
): { readonly stage: Stage; readonly origin: 'peers' | 'default'; readonly by: string } {
  const { stage, wanted } = choose(stages);
  if (stages.length === 0) {
    const by = asked === 0 ? 'there were no peers to query' : `no peer has a reachable fence (${asked} queried)`;
    return { stage, origin: 'default', by };
  }
  const counts = STAGES.map((name) => ({
    name,
    count: stages.filter((reportedStage) => reportedStage === name).length,
  }))
    .filter(({ count }) => count > 0)
    .map(({ name, count }) => `${count} at ${name}`)
    .join(', ');
  const loud = areFarApart(stages) ? '; THEY ARE MORE THAN ONE STAGE APART, which cuts members off' : '';
  const bound = stage === wanted ? '' : `; this fence cannot be at ${wanted}`;
  return { stage, origin: 'peers', by: `based on the peers' fences: ${counts}${loud}${bound}` };
}
