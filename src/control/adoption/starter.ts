/**
 * Chooses the stage at which a fence starts. Without a stage in the configuration or the state file, it takes the stage of its first peers' fences, so that a
 * new app in an enforcing ring is not cut off by its own fence. The app's first frames wait until then.
 */

import type { Clock } from '../../base/process/clock.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { nearestPossible, type StageBounds, type StageOrigin } from './stage-guard.ts';
import type { StateFile } from './state-file.ts';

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

type StartBounds = StageBounds & Pick<FenceConfig, 'defaultStage'>;

interface StarterOptions {
  readonly clock: Clock;
  /** How long a frame waits at most, ms. */
  readonly waitMs: number;
  /** Whether the app was gossiping before the fence started. Its ring then suspects it while its frames wait. */
  readonly foundRunning: boolean;
  /** Asked when the start is decided, because a reload changes it. */
  bounds(): StartBounds;
  /** Addresses that DNS lists, without our own. */
  listed(): readonly string[];
  /** Whether `address` is admitted and not our own. */
  mayAsk(address: string): boolean;
  /** The stages that the fences at `addresses` report, without those that are starting themselves. Never rejects. */
  first(addresses: readonly string[]): Promise<readonly Stage[]>;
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
  const reported: Stage[] = [];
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
    const { stage, origin, by } = startFrom(reported, asked.size, options.bounds());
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
      const { stage, by } = startFrom(stages.slice(0, ASKED_MAX), peers.length, options.bounds());
      void options.begin(stage, 'peers', `${by}, asked late`);
    });
  };
  const ask = async (addresses: readonly string[]) => {
    if (addresses.length === 0) return;
    for (const address of addresses) asked.add(address);
    waiting++;
    const stages = await options.first(addresses);
    waiting--;
    reported.push(...stages.slice(0, ASKED_MAX));
    // Everybody who was asked has answered, and at least one knew. An app that was found running must not be silent until another peer may know.
    if (waiting === 0 && (reported.length > 0 || options.foundRunning)) decide();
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

/** The stage to start at when fences reported `stages`; `asked`: how many were asked. */
export function startFrom(
  stages: readonly Stage[],
  asked: number,
  bounds: StartBounds,
): { readonly stage: Stage; readonly origin: 'peers' | 'default'; readonly by: string } {
  const byDefault = nearestPossible(bounds.defaultStage ?? 'observe', bounds);
  if (stages.length === 0) {
    const by =
      asked === 0 ? 'no peer was there to ask' : `none of ${asked} peers that were asked has a fence that answers`;
    return { stage: byDefault, origin: 'default', by };
  }
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  const [least, greatest] = [Math.min(...indices), Math.max(...indices)];
  const apart = greatest - least > 1;
  // Fences may be one stage apart. So take the lowest, or, where they are further apart, the stage below the highest.
  const wanted = STAGES[apart ? greatest - 1 : least] as Stage;
  const stage = nearestPossible(wanted, bounds);
  const counts = STAGES.map((name) => ({
    name,
    count: stages.filter((reportedStage) => reportedStage === name).length,
  }))
    .filter(({ count }) => count > 0)
    .map(({ name, count }) => `${count} at ${name}`)
    .join(', ');
  const loud = apart ? '; THEY ARE MORE THAN ONE STAGE APART, which cuts members off' : '';
  const bound = stage === wanted ? '' : `; this fence cannot be at ${wanted}`;
  return { stage, origin: 'peers', by: `the fences of the first peers are ${counts}${loud}${bound}` };
}

export interface FirstStage {
  readonly stage: Stage;
  /** The stage that was asked for, where the fence cannot be at it. */
  readonly wanted: Stage;
  readonly origin: StageOrigin;
  /** Nobody named a stage, and `stage` stands in until the fences of the first peers have answered. */
  readonly starting: boolean;
  /** As in StageMachine. */
  readonly heldFrom?: Stage;
}

/** The stage of a fence that an operator took down, and its `heldFrom`. */
export interface HeldStage {
  readonly stage: Stage;
  readonly heldFrom: Stage;
}

/**
 * The stage comes from the configuration, else the state file, else the fences of the first peers. Otherwise it is the lowest. `former` stands for the fence
 * that this one replaces, and takes the place of the state file.
 */
export function firstStage(config: FenceConfig, stateFile: StateFile | undefined, former?: HeldStage): FirstStage {
  const { name, label, stage, floor, defaultStage = floor, adoption } = config;
  const kept = former?.stage ?? stateFile?.stageOf(name, label);
  const heldFrom = kept && (former?.heldFrom ?? stateFile?.heldFromOf(name, label));
  const known = { starting: false, ...(heldFrom && { heldFrom }) };
  if (stage !== undefined) return { stage, wanted: stage, origin: 'config', ...known };
  if (kept !== undefined) return { stage: nearestPossible(kept, config), wanted: kept, origin: 'state_file', ...known };
  // If frames do not wait, there is no time to ask.
  return { stage: defaultStage, wanted: defaultStage, origin: 'default', starting: adoption.strangerWaitMs > 0 };
}
