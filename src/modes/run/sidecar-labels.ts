/**
 * Finds the cluster label for the fences of an injected sidecar when the ring has no explicit name. Sidecars have no
 * leader. So each sidecar polls the fences at the addresses that DNS or the API server lists (label-choice.ts). The
 * sidecar polls before its fences start, and keeps polling until the other fences confirm its label. A running fence
 * cannot change its label, so the sidecar replaces the fence if it chooses a new label.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { predecessorOf } from '../../control/adoption/start/first-stage.ts';
import { Fence } from '../../control/fence/fence.ts';
import { createOwnAddresses } from '../../control/fence/own-addresses.ts';
import type { FenceEnv } from '../../control/fence/parts.ts';
import { wantedLabelOf } from '../../control/fence/state.ts';
import { createAdminClient, FLEET_IN_FLIGHT_MAX } from '../../control/probe/fleet.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import { escapeBytes, hexOf } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import { chooseLabel, confirmsLabel, mayChangeLabel, type Poll, type Voter } from './label-choice.ts';
import { startFence } from './process.ts';

/** How long startup waits for DNS or the API server to list the peers. */
const LOOKUP_TIMEOUT_MS = 3_000;

/**
 * The delay between polls is random, from one to two times this value. Without the jitter, two fences could keep
 * adopting each other's label forever.
 */
const POLL_INTERVAL_MS = 2_000;

/**
 * Before a fence is replaced, its open streams get time to finish, because one of them may be the app's only join
 * attempt. These values are the maximum wait, and the interval between checks.
 */
const IDLE_WAIT_MS = 5_000;
const IDLE_CHECK_MS = 20;

export class SidecarLabels {
  readonly #rings: Rings<Fence>;
  readonly #env: FenceEnv;
  readonly #log: Pick<Log, 'info'>;
  #pendingCheck: Promise<unknown> | undefined;
  #cancel = () => {};
  #isStopped = false;

  constructor(rings: Rings<Fence>, env: FenceEnv, log: Pick<Log, 'info'>) {
    this.#rings = rings;
    this.#env = env;
    this.#log = log;
  }

  /**
   * Returns `config` with the cluster label that the fence should start with, which is normally found by polling its
   * peers. If the state file has a label, the sidecar has restarted and the app may already be waiting for its fence,
   * so that label is used without a poll.
   */
  async initialConfig(config: FenceConfig): Promise<FenceConfig> {
    const stored = this.#env.stateFile?.labelOf(config.name);
    if (stored !== undefined) return withLabel(config, stored);
    const poll = await this.#poll(config, await this.#lookUp(config));
    const own = { label: hexOf(config.label), wantedLabel: null, stage: 'observe', starting: true } as const;
    return withLabel(config, Buffer.from(chooseLabel(own, poll), 'hex'));
  }

  /**
   * Starts polling. If replacing a fence fails, the promise rejection is deliberately left unhandled, so that it
   * terminates the process.
   */
  start(): void {
    this.#cancel = this.#env.clock.after(POLL_INTERVAL_MS * (1 + Math.random()), async () => {
      this.#pendingCheck = Promise.all(this.#rings.fences.map((fence) => this.#checkLabel(fence)));
      await this.#pendingCheck;
      if (!this.#isStopped) this.start();
    });
  }

  /** Stops polling, and resolves once no fence is being replaced. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancel();
    await this.#pendingCheck;
  }

  async #checkLabel(fence: Fence): Promise<void> {
    const { config, adoption } = fence;
    if (config.sources.length === 0 || (config.isLabelConfirmed && !mayChangeLabel(voterOf(fence)))) return;
    const poll = await this.#poll(config, adoption.admission.answered() ? adoption.admission.listed() : undefined);
    const choose = () => chooseLabel(voterOf(fence), poll);
    const label = hexOf(config.label);
    if (!config.isLabelConfirmed && confirmsLabel(poll, label))
      await fence.reconfigure({ ...fence.config, isLabelConfirmed: true });
    if (choose() === label) return;
    for (let ms = 0; ms < IDLE_WAIT_MS && hasOpenStreams(fence) && !this.#isStopped; ms += IDLE_CHECK_MS)
      await new Promise<void>((resolve) => this.#env.clock.after(IDLE_CHECK_MS, resolve));
    // The stage or the app's label may have changed during the wait.
    if (choose() !== label && !this.#isStopped) await this.#replace(fence, Buffer.from(choose(), 'hex'));
  }

  /**
   * Returns the peer addresses that the fence's sources (DNS or the API server) list. Undefined if no source responds
   * in time.
   */
  async #lookUp(config: FenceConfig): Promise<readonly string[] | undefined> {
    const listener = { clock: this.#env.clock, onChange() {}, onFault() {} };
    const subscription = this.#rings.of(config).discovery.subscribe(config.pods, listener);
    const abort = new AbortController();
    // No socket is open yet at startup, so this timer must keep the process alive. A Clock's timers would not.
    const timeout = sleep(LOOKUP_TIMEOUT_MS, undefined, { signal: abort.signal });
    timeout.catch(() => {});
    const answers = await Promise.all(
      config.sources.map((source) =>
        Promise.race([subscription.lookup(source, abort.signal, true), timeout]).catch(() => undefined),
      ),
    );
    abort.abort();
    subscription.stop();
    if (answers.every((answer) => answer === undefined)) return undefined;
    return answers.flatMap((answer) => answer?.addresses ?? []).flatMap((address) => canonicalAddress(address) ?? []);
  }

  /**
   * Asks the fences at a random sample of the addresses in `listed` for their cluster labels. Recognises this ring's
   * fences by the ring's name, because another ring may use the same cluster label.
   */
  async #poll(config: FenceConfig, listed: readonly string[] | undefined): Promise<Poll> {
    const { network, adminPort: port, clock } = this.#env;
    const own = createOwnAddresses(config.mode, network, clock.now);
    const sample = (listed ?? [])
      .filter((address) => !own.has(address))
      .map((address) => ({ address, rank: Math.random() }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, FLEET_IN_FLIGHT_MAX);
    const queryAdmin = createAdminClient({ network, port, clock });
    const answers = await Promise.all(sample.map(({ address }) => queryAdmin(address)));
    return {
      // Take at most one fence from each address, so that each address gets one vote on the cluster label.
      peers: answers.flatMap((answer) =>
        answer.outcome === 'fences' ? (answer.fences.find(({ cluster }) => cluster === ringIdOf(config)) ?? []) : [],
      ),
      isComplete: listed !== undefined && answers.every(({ outcome }) => outcome !== 'unknown'),
    };
  }

  /**
   * Replaces a fence with one that uses `label`. The new fence continues at the old fence's stage. If that stage was
   * only the default, the new fence asks its peers' fences for their stage, as the old fence would have done.
   */
  async #replace(old: Fence, label: Uint8Array): Promise<void> {
    const { config, adoption, app } = old;
    const next = { ...withLabel(config, label), learned: app.learned };
    const replaced = predecessorOf(adoption.machine, config);
    // If the app has not opened the gossip port yet, the old fence has merely copied its stage from peers.
    const isDoubtful = replaced?.origin === 'default' || adoption.unusedPort.state() !== 'used';
    const predecessor = replaced && { ...replaced, isDoubtful };
    const openJoins = old.inspection.gossip?.openJoins.all(old.context.now());
    const starts = new Map([[config.cluster, { predecessor, openJoins }]]);
    const text = escapeBytes(label, label.length);
    old.log('info', `the ring's cluster label is now "${text}", so the fence is restarting with it`, { label: text });
    await old.stop();
    const fence = await Fence.create(next, this.#rings.of(next), { ...this.#env, starts, foundRunning: true });
    await startFence(fence, this.#log);
    this.#rings.remove(old);
    this.#rings.add(fence);
    // The configuration may have been reloaded while the fence was being replaced.
    if (old.config !== config) await fence.reconfigure(withLabelOf(old.config, fence.config));
  }
}

/**
 * Returns `config` with the given cluster label. A label that differs from the ring's name came from the apps' own
 * configuration, and a sidecar cannot know whether another ring's apps set the same one. So such a label is marked as
 * shared, which means that sending it is not enough for a peer to be allowed.
 */
function withLabel(config: FenceConfig, label: Uint8Array): FenceConfig {
  const isLabelShared = !Buffer.from(config.cluster).equals(label);
  return { ...config, label, isLabelShared, takesAppLabel: true, isLabelConfirmed: false };
}

/** Returns `next` with the cluster label of the running fence. The configuration file does not contain that label. */
export function withLabelOf(next: FenceConfig, running: FenceConfig): FenceConfig {
  return running.takesAppLabel
    ? { ...withLabel(next, running.label), isLabelConfirmed: running.isLabelConfirmed }
    : next;
}

function voterOf(fence: Fence): Voter {
  const { machine } = fence.adoption;
  const label = hexOf(fence.config.label);
  return { label, wantedLabel: wantedLabelOf(fence), stage: machine.stage(), starting: machine.starting() };
}

function hasOpenStreams({ path }: Fence): boolean {
  const { streamsInbound, streamsOutbound, waitingFrames } = path.counts();
  return streamsInbound + streamsOutbound + waitingFrames > 0;
}
