/** One fence. It combines the filtering rules, the data path, gossip inspection and the rollout of stages. */

import { isDeepStrictEqual } from 'node:util';
import { NO_OTHER_PODS, type OtherPods, trackOtherPods } from '../../core/gossip/merge/other-pods.ts';
import { createPeerTable, type PeerTable, peerTableBytes } from '../../core/gossip/peers.ts';
import { isLabelProofAt } from '../../core/policy/admission.ts';
import { COUNTER_BYTES, createCounters } from '../../core/policy/counters.ts';
import type { AppModes } from '../../core/policy/learned-label.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { FenceConfig, ListenMode } from '../../inputs/config/resolve.ts';
import { type FenceTls, openCertificates } from '../../inputs/config/secrets/certificates.ts';
import { type GossipKeys, openGossipKeys } from '../../inputs/config/secrets/keys.ts';
import { appSeals } from '../../proxy/app.ts';
import type { Cut, DataPath, FailedDial, Fault, FenceContext, Rejection, WorkerOptions } from '../../proxy/contract.ts';
import { isAboutPeer } from '../../proxy/judge.ts';
import { createLabelProofs, type LabelProofs } from '../../proxy/label-proofs.ts';
import type { ListenPath } from '../../proxy/listen/listen.ts';
import { canAsk, createTimedPendingFrames, type TimedPendingFrames } from '../../proxy/pending-frames.ts';
import type { FirstStage } from '../adoption/first-stage.ts';
import { NO_RING } from '../adoption/state-file.ts';
import type { CutOffWatch } from '../identity/cut-off.ts';
import type { Neighbours } from '../identity/neighbours.ts';
import { createRecentRejections, type RecentRejections } from '../telemetry/recent-rejections.ts';
import { composeAdoption, type FenceAdoption, firstStageOf } from './adoption.ts';
import { AdvertisedPortCheck } from './advertised-port.ts';
import { FenceApp } from './app.ts';
import { AppLabelWatch } from './app-modes.ts';
import { composeCutOffWatch, reportedCutOffs } from './cut-off.ts';
import { composeInspection, type FenceInspection } from './inspection.ts';
import { createKernelFallbackSync } from './kernel-fallback-sync.ts';
import { KernelPath } from './kernel-path.ts';
import { NO_LEADER } from './leader.ts';
import { mergeAlarmsOf, mergeWarningsOf } from './merge-findings.ts';
import { composeNeighbours } from './neighbours.ts';
import { isAdvancing } from './pace.ts';
import type { FenceEnv, FenceParts, FenceRing } from './parts.ts';
import { admissionSettings, PendingStage } from './reconfigure.ts';
import { composeRepairs, type Repairs } from './repairs.ts';
import { FenceRuleSet, policyOf, type RulesChange } from './rules.ts';
import { isRingHealthy, ScanThrottle } from './scan-throttle.ts';
import type { FenceState } from './state.ts';
import { SymptomWatch } from './symptoms.ts';

/** The maximum length of an error message in the log. */
const CAUSE_BYTES = 200;

interface Secrets {
  readonly keys: GossipKeys;
  readonly tls: FenceTls;
}

export class Fence<Path extends DataPath = DataPath> implements FenceState, FenceParts {
  readonly ring: FenceRing;
  readonly env: FenceEnv;
  readonly firstStage: FirstStage;
  readonly appLabel: AppLabelWatch;
  readonly app: FenceApp = new FenceApp(this, () => this.adoption.admission.expected());
  readonly rules: FenceRuleSet;
  readonly rejections: RecentRejections;
  readonly proofs: LabelProofs;
  readonly tls: FenceTls;
  readonly inspection: FenceInspection;
  readonly context: FenceContext;
  readonly adoption: FenceAdoption & FenceState['adoption'];
  readonly symptoms: SymptomWatch;
  readonly rest: ScanThrottle;
  readonly path: Path;
  readonly engineReason: string;
  readonly #counterBuffer = new SharedArrayBuffer(COUNTER_BYTES);
  readonly #peersBuffer: SharedArrayBuffer;
  readonly #pendingFrames: TimedPendingFrames;
  readonly #advertisedPort = new AdvertisedPortCheck(this);
  readonly #pendingStage = new PendingStage();
  readonly #repairs: Repairs;
  readonly #cutOffs: CutOffWatch;
  readonly #neighbours: Neighbours | undefined;
  readonly #kernelPath: KernelPath;
  readonly #syncKernelFallback: () => void;
  #config: FenceConfig;
  #incoming: FenceConfig | undefined;

  /**
   * Creates the fence that `config` describes. Its sockets stay closed until `start`. Rejects with a FileError if its
   * files cannot be read, and with a StartError if this process cannot run its engine.
   */
  static async create(config: FenceConfig, ring: FenceRing, env: FenceEnv): Promise<Fence> {
    // The engine thread takes a while to start, so read the secret files in the meantime.
    const [secrets, engine] = await Promise.all([openSecrets(config, env), env.engines.choose(config, env.network)]);
    return new Fence(config, ring, env, secrets, engine.why, (fence) =>
      engine.createPath({
        context: fence.context,
        streams: secrets.tls.streams,
        worker: fence.#workerOptions(),
        counterBuffer: fence.#counterBuffer,
      }),
    );
  }

  /**
   * Creates a fence for an app that runs in this process. The fence listens on its own port and forwards to the app.
   * The app also sends its traffic through the fence (`outboundPacket`, `outboundStream`).
   */
  static async createInside(
    config: FenceConfig & { readonly mode: ListenMode },
    ring: FenceRing,
    env: FenceEnv,
  ): Promise<Fence<ListenPath>> {
    const secrets = await openSecrets(config, env);
    const { ListenPath } = await import('../../proxy/listen/listen.ts');
    const options = { listen: config.mode.listen, app: config.mode.app, streams: secrets.tls.streams };
    const createPath = ({ context }: Fence) => new ListenPath(context, options);
    return new Fence(config, ring, env, secrets, 'the app runs in this process', createPath);
  }

  private constructor(
    config: FenceConfig,
    ring: FenceRing,
    env: FenceEnv,
    { keys, tls }: Secrets,
    engineReason: string,
    createPath: (fence: Fence) => Path,
  ) {
    this.#config = config;
    this.ring = ring;
    this.env = env;
    this.tls = tls;
    this.engineReason = engineReason;
    this.firstStage = firstStageOf(this);
    this.appLabel = new AppLabelWatch(this, () => this.#applyPolicy());
    this.rules = new FenceRuleSet(config, this.labelModes, this.firstStage);
    this.rejections = createRecentRejections({ windowMs: config.memory.windowMs });
    this.#peersBuffer = new SharedArrayBuffer(peerTableBytes(config.memory.peers));
    const peers = createPeerTable(this.#peersBuffer, config.memory);
    this.proofs = createLabelProofs(peers, (address) => !isLabelProofAt(this.#config, this.rules.admission, address));
    this.#pendingFrames = createTimedPendingFrames({
      canAsk: () => canAsk(this.rules.current.admission),
      starting: () => this.rules.current.starting,
      ask: (peer) => this.adoption.lookUpPeer(peer),
      now: env.clock.now,
      ...waitLimitsOf(config),
    });
    this.inspection = this.#createInspection(keys);
    this.context = this.#createContext(peers);
    const before = env.stateFile?.ringOf(config.name, config.label) ?? NO_RING;
    this.rest = this.#createRest();
    const adoption = composeAdoption(this, before);
    const cutOffs = () => reportedCutOffs(this, adoption, this.#cutOffs);
    this.#repairs = composeRepairs(this, adoption, () => this.#cutOffs);
    this.#cutOffs = composeCutOffWatch(this, adoption, this.#repairs.vetoed);
    this.#neighbours = composeNeighbours(this, adoption);
    this.#syncKernelFallback = createKernelFallbackSync(this, adoption.evidence, before);
    this.#kernelPath = new KernelPath(this, adoption);
    this.symptoms = new SymptomWatch(this, adoption);
    const { rejoin, withoutKeys, vetoed } = this.#repairs;
    this.adoption = {
      ...adoption,
      rejoin,
      cutOffs,
      lastCutOffMs: () => this.#cutOffs.lastCutOffMs(),
      unreachable: () => adoption.identity.unreachable.all(),
      joinsWithoutKeys: withoutKeys,
      vetoedJoins: vetoed,
      kernelPath: this.#kernelPath,
    };
    this.rules.change({ admission: this.adoption.admission.rules() });
    this.inspection.start(
      () => this.path.payloadRulesChanged(),
      () => void this.#tick(),
    );
    this.path = createPath(this);
    tls.start();
  }

  get config(): FenceConfig {
    return this.#config;
  }

  get incoming(): FenceConfig {
    return this.#incoming ?? this.#config;
  }

  get labelModes(): AppModes {
    return this.appLabel.of(this.#config);
  }

  /** Opens the sockets. Rejects with a StartError, in which case the caller must stop the fence. */
  async start(): Promise<void> {
    // `adoption` starts the DNS lookups. Start it first, so that DNS has been queried by the time the first frame
    // arrives.
    this.adoption.start();
    this.#repairs.start();
    this.app.start();
    await this.path.start();
  }

  /** Stops all parts of the fence. Returns how many TCP streams and UDP sessions were interrupted. */
  async stop(): Promise<Cut> {
    this.#repairs.stop();
    this.app.stop();
    this.adoption.stop();
    this.inspection.stop();
    this.tls.stop();
    const cut = await this.path.stop();
    this.#pendingFrames.stop();
    return cut;
  }

  /**
   * Applies the configuration `next`, or returns why the fence cannot enter the stage that `next` asks for. The safety
   * check of a stage change depends on the allowlist. So the allowlist settings are applied first, even if the stage is
   * then refused. With `onlyCheck`, this method stops after the safety check, and applies no other settings.
   */
  async reconfigure(next: FenceConfig, { onlyCheck = false } = {}): Promise<string | undefined> {
    const { admission, machine } = this.adoption;
    const admitted = admissionSettings(next);
    if (!isDeepStrictEqual(admitted, admissionSettings(this.#config))) {
      this.#config = { ...this.#config, ...admitted, installation: next.installation };
      admission.change(admitted);
      await this.setRules({ admission: admission.rules() });
    }
    const { secondLabel, isLabelShared } = next;
    if (!isDeepStrictEqual(secondLabel, this.#config.secondLabel) || isLabelShared !== this.#config.isLabelShared) {
      this.#config = { ...this.#config, secondLabel, isLabelShared };
      await this.#applyPolicy();
    }
    const request = this.#pendingStage.requestFor(next, this.#config, machine);
    this.#incoming = next;
    try {
      if (onlyCheck) return request && machine.refusal(request)?.why;
      const answer = request && (await machine.request(request));
      if (answer?.ok === false) return answer.why;
      this.#config = next;
    } finally {
      this.#incoming = undefined;
    }
    // If a user has lowered the stage, turning `auto` on normally lets the fence advance again. A gateway's fence is an
    // exception, because its `auto` setting comes from the Helm chart's values, which apply to many rings. Someone may
    // have lowered one ring's stage to turn off filtering. A change to the shared values must not undo that.
    machine.setAuto(next.auto, this.ring.leader !== NO_LEADER);
    await this.#applyPolicy();
    return undefined;
  }

  setRules(change: RulesChange): Promise<void> {
    this.rules.change(change);
    return this.path.rulesChanged();
  }

  counterBuffers(): readonly ArrayBufferLike[] {
    return [this.#counterBuffer, ...this.path.counterBuffers()];
  }

  log(level: 'info' | 'warn', message: string, fields?: object): void {
    this.env.sink.log(this.#config.name, level, message, fields);
  }

  #applyPolicy(): Promise<void> {
    return this.setRules({ policy: policyOf(this.#config, this.labelModes) });
  }

  #createInspection(keys: GossipKeys): FenceInspection {
    const { config, env, rules, proofs } = this;
    const isObserving = () => rules.current.policy.stage === 'observe';
    const podsIn = env.pods && trackOtherPods(env.pods, proofs.ownLabelMs);
    const otherPods = (): OtherPods => {
      const { stripsOtherRings, cluster: ring, cidrs } = this.config;
      if (podsIn === undefined || !stripsOtherRings) return NO_OTHER_PODS;
      return podsIn({
        ring,
        cidrs,
        isObserving: isObserving(),
        dns: this.adoption.admission.listedByDns(),
        places: isObserving() ? undefined : this.#neighbours?.places(),
      });
    };
    return composeInspection({
      config,
      keys,
      scheduler: env.scheduler,
      network: env.network,
      foundRunning: env.foundRunning,
      clock: env.clock,
      sentOwnLabelRecently: proofs.sentOwnLabelRecently,
      // A configuration reload may turn on quarantine and set the stage to `accept` at the same time. The safety check
      // for that stage change must run with quarantine on. So at `observe`, read the setting from the configuration
      // that is being loaded. This is harmless, because quarantine has no effect on traffic at `observe`.
      quarantine: () => (isObserving() ? this.incoming : this.config).quarantine,
      otherPods,
      pods: env.pods,
      graceMs: () => this.config.graceMs,
      mayChange: () => !isObserving(),
      replacedLabel: () => rules.snapshot.app?.label,
      appDemands: () => ({
        label: this.labelModes.takes === 'own',
        noLabel: this.labelModes.takes === 'none' && isObserving(),
        encryption: appSeals(this.context) === true,
      }),
      isAdmitted: (address) => this.context.admission().admits(address),
      hasNoListener: () => this.adoption.unusedPort.hasNoListener(),
      ringPorts: () => env.ringPorts?.().intercepted ?? [],
      onExcerpt: (source, text) => {
        this.appLabel.noteFrame(source);
        this.rejections.excerpt(source, text);
      },
      onFault: (fault) => env.sink.fault(config.name, fault),
    });
  }

  #createContext(peers: PeerTable): FenceContext {
    const { name, label } = this.config;
    const { rules, env } = this;
    return {
      name,
      label,
      snapshot: () => rules.snapshot,
      admission: () => rules.admission,
      starting: () => rules.current.starting,
      pendingFrames: this.#pendingFrames,
      peers,
      counters: createCounters(this.#counterBuffer),
      payload: this.inspection.payload,
      now: env.clock.now,
      onRejection: (rejection) => this.#noteRejection(rejection),
      onLabelOverMtu: (datagram) =>
        this.adoption.evidence.noteRejection({
          ...datagram,
          direction: 'outbound',
          labelState: 'none',
          reason: 'label_over_mtu',
        }),
      onFailedDial: (dial) => this.#noteFailedDial(dial),
      onExchange: (exchange) => this.symptoms.noteExchange(exchange),
      onAbsence: (absence) => env.sink.absence(name, absence),
      onFault: (fault) => env.sink.fault(name, fault),
    };
  }

  #createRest(): ScanThrottle {
    const { gossip } = this.inspection;
    const { now } = this.env.clock;
    return new ScanThrottle({
      now,
      windowMs: this.config.memory.windowMs,
      watchedValues: () => [
        this.config,
        this.rules.current,
        this.ring.leader.stages().join(),
        this.adoption.admission.listed(),
        this.adoption.admission.optional().size,
        this.#repairs.vetoed().length,
        gossip?.changes(),
        gossip?.appLabel(),
        this.path.appUp(),
        this.path.unmarked?.(),
      ],
      isBusy: () =>
        isAdvancing(this, this.adoption.machine) ||
        this.#cutOffs.isTrackingAny() ||
        this.adoption.loneApp.isQuiet() ||
        this.path.isBlocked?.() === true,
      // A healthy fence scans its tables less often. But only a scan notices that a pending warning's grace period has
      // ended, and activates the warning. So a fence with a pending warning counts as unhealthy too.
      isHealthy: () =>
        isRingHealthy(this.adoption.evidence.situation()) &&
        gossip?.warnings(now(), { includePending: true }).length === 0 &&
        gossip.foreignMembers.suspects(now()).length === 0,
    });
  }

  #workerOptions(): WorkerOptions {
    const { config, inspection } = this;
    return {
      label: config.label,
      peersBuffer: this.#peersBuffer,
      peers: config.memory,
      rules: () => this.rules.current,
      ask: (peer) => this.adoption.lookUpPeer(peer),
      waits: waitLimitsOf(config),
      floodPacketsPerSecond: config.floodPacketsPerSecond,
      payload: inspection.rules,
      pods: this.env.pods,
      queues: inspection.queues,
      inspect: inspection.inspect,
    };
  }

  #noteRejection(rejection: Rejection): void {
    // Recent gossip may show that several members share the rejected address. So update the allowlist from gossip
    // first.
    if (isAboutPeer(rejection.reason)) this.adoption.admission.readGossip();
    const unlisted = rejection.reason === 'peer_not_admitted' && this.rules.admission.awaitsDns(rejection.peer.address);
    const noted = unlisted ? { ...rejection, unlisted } : rejection;
    this.rejections.note(noted);
    this.symptoms.noteRejection(noted);
    this.rest.noteChange();
    if (noted.wouldRejectAt === undefined) this.#kernelPath.noteRejection(noted.atMs);
    this.adoption.evidence.noteRejection(noted);
    this.env.sink.rejection(this.config.name, noted);
  }

  /**
   * Logs a failed outbound connection. By this time the fence has already accepted the connection from the app, so the
   * app itself sees only a reset or a read timeout.
   */
  #noteFailedDial(dial: FailedDial): void {
    const message = `cannot connect to ${formatEndpoint(dial.peer)} for the app: ${escapeText(dial.cause, CAUSE_BYTES)}`;
    this.context.onFault({ code: 'dial_failed', message });
    this.adoption.identity.unreachable.recordFailure(dial);
    this.symptoms.noteFailedDial(dial);
  }

  /**
   * Runs the periodic checks every few seconds. They run together because they read the same cached data about the
   * members.
   */
  async #tick(): Promise<void> {
    void this.#advertisedPort.tick();
    void this.adoption.identity.unreachable.tick();
    this.symptoms.tick();
    const { gossip } = this.inspection;
    const unanswered = gossip?.openJoins.takeUnanswered();
    if (unanswered !== undefined) this.appLabel.noteUnansweredJoin(unanswered);
    const isScanning = this.rest.beginScan();
    this.#kernelPath.reconcile(!isScanning);
    if (!isScanning) return;
    this.#syncKernelFallback();
    this.symptoms.scan();
    this.app.recheck();
    void this.#cutOffs.tick();
    if (this.config.stripsOtherRings && this.rules.current.policy.stage !== 'observe') void this.#neighbours?.poll();
    const findings = gossip && {
      alarms: (nowMs: number) => mergeAlarmsOf(this, nowMs),
      warnings: (nowMs: number) => mergeWarningsOf(this, nowMs),
    };
    const logFindings = (): void =>
      findings && this.env.sink.findings(this.config.name, findings, this.env.clock.now());
    // `watchPeers` may wait for unresponsive peers. So if a merge is already confirmed, log it first.
    if (gossip?.alarmsRaised()) logFindings();
    await this.adoption.watchPeers();
    logFindings();
  }
}

/** Rejects with a FileError when a file cannot be read. */
async function openSecrets(config: FenceConfig, { sink, clock, lastGoodFiles }: FenceEnv): Promise<Secrets> {
  const onFault = (fault: Fault) => sink.fault(config.name, fault);
  const keys = await openGossipKeys(config.encryption.keyFiles, onFault, lastGoodFiles);
  return { keys, tls: await openCertificates(config, clock.wallNow, onFault, lastGoodFiles) };
}

/** Returns the time limit and the size limit for buffering frames from unknown peers. */
function waitLimitsOf({ adoption }: FenceConfig): WorkerOptions['waits'] {
  return { waitMs: adoption.strangerWaitMs, bytesMax: adoption.strangerWaitBytes };
}
