/**
 * Gives the fences of an injected sidecar their ring's label, where nobody has named the ring. Sidecars have no leader, so each asks the fences that its
 * sources list (label-choice.ts): before it starts, and again until they confirm its label. A fence keeps its label for life, so a new label replaces it.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { predecessorOf } from '../../control/adoption/first-stage.ts';
import { Fence } from '../../control/fence/fence.ts';
import { createOwnAddresses } from '../../control/fence/own-addresses.ts';
import type { FenceEnv } from '../../control/fence/parts.ts';
import { wantedLabelOf } from '../../control/fence/state.ts';
import { createAdminAsker, FLEET_IN_FLIGHT_MAX } from '../../control/probe/fleet.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import { escapeBytes, hexOf } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import { chooseLabel, confirms, mayWantAnother, type Poll, type Voter } from './label-choice.ts';
import { startFence } from './process.ts';

/** How long a start waits for the sources, ms. */
const LOOKUP_WAIT_MS = 3_000;

/** The fences are asked again after one to two times this, ms. It is random, so that two fences do not swap their labels for ever. */
const ASK_AGAIN_MS = 2_000;

/** How long a replacement waits for open streams to end, and how often it checks, ms. One of them may be the app's only join. */
const IDLE_WAIT_MS = 5_000;
const IDLE_CHECK_MS = 20;

export class SidecarLabels {
  readonly #rings: Rings<Fence>;
  readonly #env: FenceEnv;
  readonly #log: Pick<Log, 'info'>;
  #looking: Promise<unknown> | undefined;
  #cancel = () => {};
  #isStopped = false;

  constructor(rings: Rings<Fence>, env: FenceEnv, log: Pick<Log, 'info'>) {
    this.#rings = rings;
    this.#env = env;
    this.#log = log;
  }

  /** The configuration with which a fence starts. After a restart it has the label from the state file, because the app may be waiting. */
  async first(config: FenceConfig): Promise<FenceConfig> {
    const kept = this.#env.stateFile?.labelOf(config.name);
    if (kept !== undefined) return withLabel(config, kept);
    const poll = await this.#poll(config, await this.#lookUp(config));
    const own = { label: hexOf(config.label), wantedLabel: null, stage: 'observe', starting: true } as const;
    return withLabel(config, Buffer.from(chooseLabel(own, poll), 'hex'));
  }

  /** A fence that cannot be replaced ends the process, by a rejection that nobody handles. */
  start(): void {
    this.#cancel = this.#env.clock.after(ASK_AGAIN_MS * (1 + Math.random()), async () => {
      this.#looking = Promise.all(this.#rings.fences.map((fence) => this.#look(fence)));
      await this.#looking;
      if (!this.#isStopped) this.start();
    });
  }

  /** Resolves once no fence is being replaced. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancel();
    await this.#looking;
  }

  async #look(fence: Fence): Promise<void> {
    const { config, adoption } = fence;
    if (config.sources.length === 0 || (config.isLabelConfirmed && !mayWantAnother(voterOf(fence)))) return;
    const poll = await this.#poll(config, adoption.admission.answered() ? adoption.admission.listed() : undefined);
    const choose = () => chooseLabel(voterOf(fence), poll);
    const label = hexOf(config.label);
    if (!config.isLabelConfirmed && confirms(poll, label))
      await fence.reconfigure({ ...fence.config, isLabelConfirmed: true });
    if (choose() === label) return;
    for (let ms = 0; ms < IDLE_WAIT_MS && hasOpenStreams(fence) && !this.#isStopped; ms += IDLE_CHECK_MS)
      await new Promise<void>((resolve) => this.#env.clock.after(IDLE_CHECK_MS, resolve));
    // The stage or the app's label may have changed meanwhile.
    if (choose() !== label && !this.#isStopped) await this.#replace(fence, Buffer.from(choose(), 'hex'));
  }

  /** The addresses that the sources list; undefined if none of them answers in time. */
  async #lookUp(config: FenceConfig): Promise<readonly string[] | undefined> {
    const listener = { clock: this.#env.clock, onChange() {}, onFault() {} };
    const subscription = this.#rings.of(config).discovery.subscribe(config.pods, listener);
    const ending = new AbortController();
    // No socket is open yet at the start, so this timer must keep the process alive. The timers of a Clock do not.
    const late = sleep(LOOKUP_WAIT_MS, undefined, { signal: ending.signal });
    late.catch(() => {});
    const answers = await Promise.all(
      config.sources.map((source) =>
        Promise.race([subscription.lookup(source, ending.signal, true), late]).catch(() => undefined),
      ),
    );
    ending.abort();
    subscription.stop();
    if (answers.every((answer) => answer === undefined)) return undefined;
    return answers.flatMap((answer) => answer?.addresses ?? []).flatMap((address) => canonicalAddress(address) ?? []);
  }

  /** Asks a random sample of the listed addresses. A fence counts by its ring's name, because another ring may have the same label. */
  async #poll(config: FenceConfig, listed: readonly string[] | undefined): Promise<Poll> {
    const { network, adminPort: port, clock } = this.#env;
    const own = createOwnAddresses(config.mode, network, clock.now);
    const sample = (listed ?? [])
      .filter((address) => !own.has(address))
      .map((address) => ({ address, rank: Math.random() }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, FLEET_IN_FLIGHT_MAX);
    const ask = createAdminAsker({ network, port, clock });
    const answers = await Promise.all(sample.map(({ address }) => ask(address)));
    return {
      // An address has one vote, however many fences it tells of.
      peers: answers.flatMap((answer) =>
        answer.outcome === 'fences' ? (answer.fences.find(({ cluster }) => cluster === ringIdOf(config)) ?? []) : [],
      ),
      isComplete: listed !== undefined && answers.every(({ outcome }) => outcome !== 'unknown'),
    };
  }

  /** The new fence goes on at the stage of the old one. Where that was only the default, it asks its peers' fences, as the old one would have. */
  async #replace(old: Fence, label: Uint8Array): Promise<void> {
    const { config, adoption, app } = old;
    const next = { ...withLabel(config, label), learned: app.learned };
    const replaced = predecessorOf(adoption.machine, config);
    // The fence of an app that has not listened yet has only followed its peers.
    const isProvisional = replaced?.origin === 'default' || adoption.unusedPort.state() !== 'used';
    const predecessor = replaced && { ...replaced, isProvisional };
    const openJoins = old.inspection.gossip?.openJoins.all(old.context.now());
    const starts = new Map([[config.cluster, { predecessor, openJoins }]]);
    const text = escapeBytes(label, label.length);
    old.say('info', `the ring's label is "${text}" now, so the fence starts again with it`, { label: text });
    await old.stop();
    const fence = await Fence.create(next, this.#rings.of(next), { ...this.#env, starts, foundRunning: true });
    await startFence(fence, this.#log);
    this.#rings.remove(old);
    this.#rings.add(fence);
    // A reload may have reached the old fence meanwhile.
    if (old.config !== config) await fence.reconfigure(withLabelOf(old.config, fence.config));
  }
}

/** A sidecar cannot know whether its app's label is a copy of another ring's. So any label but the ring's name counts as shared. */
function withLabel(config: FenceConfig, label: Uint8Array): FenceConfig {
  const isLabelShared = !Buffer.from(config.cluster).equals(label);
  return { ...config, label, isLabelShared, takesAppLabel: true, isLabelConfirmed: false };
}

/** `next` with the label that the running fence has, which a file does not say. */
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
