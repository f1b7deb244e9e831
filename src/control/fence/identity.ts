/**
 * Verifies which member is running at an IP address. The fence pings a member by name, because memberlist ignores a
 * ping for any other name. The code answers three questions:
 * - Gossip lists a member at the address. Is that member still there?
 * - Before the fence restarted, it knew a member at the address. Is that member still there?
 * - Which members belong to another ring?
 */

import { isAliveOrSuspect, type MemberView } from '../../core/gossip/members.ts';
import { lacksListing } from '../../core/policy/admission.ts';
import type { Claim } from '../../core/policy/allowances.ts';
import { type LabelMode, type Stage, wireLabelMode } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import { lookupTimesFor } from '../../inputs/config/lookup-times.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import { knowsMembers } from '../adoption/readiness/situation.ts';
import type { RingMemory } from '../adoption/state-format.ts';
import { createAddressOwners, createForeignMemberWatch } from '../identity/address-owners.ts';
import { createAppMembers } from '../identity/app-members.ts';
import { type FenceClaimOptions, findFenceClaim } from '../identity/fence-claims.ts';
import { type MissingMembers, watchMissingMembers } from '../identity/missing-members.ts';
import { createRememberedMembers, type RememberedMembers } from '../identity/remembered-members.ts';
import { type AddressChecks, createLabelCheck, createTemporaryAdmission } from '../identity/temporary-admission.ts';
import { queryUnlistedPeers } from '../identity/unlisted-pods.ts';
import { createIdentityProbe } from '../probe/identity-probe.ts';
import { mostUsedTransport } from '../probe/ping.ts';
import type { PingRound, ProbeTarget } from '../probe/prober.ts';
import type { FenceEvidence } from './evidence.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';
import type { Probes } from './probes.ts';
import type { UnusedPort } from './unused-port.ts';

type Parts = Omit<FenceParts, 'tls' | 'log' | 'firstStage' | 'rules' | 'rejections' | 'path'>;

interface AdoptionParts {
  /** The ring data from the state file. */
  readonly before: RingMemory;
  readonly admission: FenceAdmission;
  readonly evidence: FenceEvidence;
  readonly probes: Probes;
  readonly own: OwnAddresses;
  portAt(address: string): number;
  readonly unusedPort: Pick<UnusedPort, 'state'>;
  stage(): Stage;
}

export interface FenceIdentity {
  /** Looks up `peer`, and resolves once the allowlist reflects the result. Never rejects. */
  lookUp(peer: UnclearPeer): Promise<void>;
  /** Probes the members that appear to be foreign. Resolves once all have responded or timed out. Never rejects. */
  findForeignMembers(): Promise<void>;
  readonly missing: MissingMembers;
  /** Prepares pings that carry the cluster label if the app's frames do. Undefined while the fence cannot ping. */
  round(): PingRound | undefined;
  /** Whether the member at the address should have a fence, and that fence is not running. Never rejects. */
  isFenceDown(address: string): Promise<boolean>;
  /** Returns the members other than the app, each with its last sign of life. */
  otherMembers(): readonly MemberView[];
  /** `own` if the app's frames carry the ring's cluster label when they leave the fence, and otherwise `none`. */
  labelMode(): LabelMode;
  /**
   * Probes whether the member at the address is ours. Either of two results proves it: the member responds to a ping
   * with the ring's label, or it has one of the ring's fences.
   */
  probeOwnership(address: string): Promise<boolean>;
  start(): void;
  stop(): void;
}

export function composeIdentity(parts: Parts, adoption: AdoptionParts): FenceIdentity {
  const { context, settings } = parts;
  const { clock, adminPort, podRecords } = parts.env;
  const { gossip } = parts.inspection;
  const { admission, evidence, probes, own, stage } = adoption;
  const { ownLabelMs } = parts.proofs;
  const labelMode = () => {
    const { wire } = parts.labels.current;
    const now = stage();
    return now === 'observe' ? wire : wireLabelMode(now, wire);
  };
  let isStopped = false;
  // Start no pings once the fence has stopped. A delayed probe may still run after the pod's network namespace has been
  // closed.
  const round = () => (isStopped ? undefined : probes.pinger.round(labelMode()));
  const checkLabel = createLabelCheck({
    round: () => (labelMode() === 'own' && !settings.current.isLabelShared ? round() : undefined),
    portAt: adoption.portAt,
    ownLabelMs,
    now: context.now,
  });
  const share = parts.ring.answers.paced;
  const times = lookupTimesFor(settings.current.adoption.strangerWaitMs);
  const accepts = (claim: Claim): Promise<boolean> => admission.allowances.accepts(claim, times.nextCheckMs);
  const fenceClaimOptions: FenceClaimOptions = {
    config: () => settings.current,
    lacksListing: (address) => lacksListing(context.admission(), address),
    roster: (address) => parts.ring.leader.fencesAt(address),
    query: async (address) => (isStopped ? undefined : probes.queryAdmin(address)),
    accepts,
    isOwnPod: (uid) => podRecords?.get(uid)?.rings.includes(settings.current.cluster) === true,
    onPodFound: (uid, address) => parts.env.onPodFound?.(uid, address),
    now: () => clock.now(),
  };
  // Do not ping a member that is a pod of another ring. Such a pod may have entered our gossip before the API server
  // listed it. It would respond to a ping for its name, and the fence would mistake it for one of our members.
  const mayBeOurs = ({ name = '', address, port }: ProbeTarget): boolean =>
    !gossip?.isOtherPod({ name, address, port }, context.now());
  const checks: AddressChecks = {
    knowsPods: podRecords !== undefined,
    createProbe(secondaryChecks) {
      const probe = createIdentityProbe({ clock, round, secondaryChecks, share, times });
      return (address, members, isPatient) => probe(address, members.filter(mayBeOurs), isPatient);
    },
    respondsWithOwnLabel: async (address) => !lacksListing(context.admission(), address) && checkLabel(address),
    fenceClaim: async (address) =>
      adminPort === 0 || isStopped ? undefined : findFenceClaim(address, fenceClaimOptions),
    accepts,
  };
  const hasFenceOfRing = async (address: string): Promise<boolean> => {
    const claim = await checks.fenceClaim(address);
    return claim !== undefined && accepts(claim);
  };
  const probeIdentity = checks.createProbe([checks.respondsWithOwnLabel, hasFenceOfRing]);
  const known = composeKnownMembers(parts, adoption, checks);
  const owners = createAddressOwners({
    clock,
    // Without the ring's key, a member that returns to its address could never prove who it is.
    at: (address) => (stage() === 'observe' || parts.inspection.keysMismatch() === true ? [] : known.at(address)),
    wasIdle: (address) => stage() !== 'observe' && evidence.wasIdle(address),
    probeIdentity,
    ownLabelMs,
    isAllowlisted: (address, sinceMs) =>
      !admission.isLeaving(address) &&
      context.admission().admits(address) &&
      admission.sources().every(({ lastSuccessMs }) => lastSuccessMs >= sinceMs),
    onChange: (changed) => admission.learn({ changed }),
  });
  const findForeignMembers =
    gossip === undefined
      ? async () => {}
      : createForeignMemberWatch({
          gossip,
          fleet: probes.fleet,
          members: evidence.targets,
          now: context.now,
          // This probe must succeed only if the suspected foreign member itself responds. So leave out the secondary
          // checks, which look for our cluster label or one of our fences. They would also succeed if one of our own
          // members had that address.
          probeIdentity: createIdentityProbe({ clock, round, secondaryChecks: [] }),
        });
  const missing = watchMissingMembers({
    clock,
    round,
    isLabelled: () => labelMode() === 'own',
    isNodeSilent: (address) => parts.env.podAt?.(address)?.isNodeSilent === true,
    evidence() {
      const situation = evidence.situation();
      return knowsMembers(situation) ? situation.evidence : [];
    },
    mayPing(address) {
      if (evidence.isSpare(address)) return false;
      const hasNewOwner = context.admission().hasNewOwner(address);
      // Check again which member is at the address. Normally the fence does this when the app sends a frame there, but
      // after a long partition the app no longer sends to the address.
      if (hasNewOwner) void owners.check(address);
      return !hasNewOwner;
    },
  });
  const otherMembers = (): readonly MemberView[] =>
    gossip?.members(context.now()).flatMap((member) => {
      // The fence updates `lastHeardMs` by looking at each frame's source address. That does not work if the member
      // shares its address with another member, or sends from an address that it does not advertise. A ping contains
      // the sender's name, so also use the time of the member's last ping.
      const lastHeardMs = Math.max(member.lastHeardMs ?? 0, gossip.wrongAddresses.pingedMs(member.name));
      return member.app ? [] : { ...member, lastHeardMs };
    }) ?? [];
  const probeOwnership = async (address: string) =>
    !own.has(address) && (await probeIdentity(address, [])) === 'answered';
  /** The peers that have tried to join, or are members and have sent the cluster label, but are not in the pod list. */
  const unlistedPeers = (): readonly string[] => {
    if (gossip === undefined || admission.arePodsCurrent()) return [];
    const listed = new Set(admission.listed());
    const members = otherMembers().filter((member) => isAliveOrSuspect(member) && ownLabelMs(member.address) > 0);
    const addresses = [...gossip.openJoins.all(context.now()), ...members].map(({ address }) => address);
    return [...new Set(addresses)].filter((address) => !listed.has(address));
  };
  let stopQueries = (): void => {};
  return {
    async lookUp(peer) {
      const { address, appFrame } = peer;
      if (appFrame !== undefined) {
        const contact = { address, transport: appFrame.transport };
        if (appFrame.isFromPeer) await parts.appLabel.tryPeerLabel(appFrame.label, contact);
        else await parts.appLabel.verifyLabel(appFrame.label, contact);
      } else if (peer.mayHaveLeft === true) {
        await known.findMembersAt(address);
        await owners.check(address);
      } else await Promise.all([known.lookUp(peer), owners.check(address)]);
    },
    findForeignMembers,
    missing,
    round,
    async isFenceDown(address) {
      const pod = parts.env.podAt?.(address);
      const shouldHaveFence = pod !== undefined && pod.whySkipped === undefined;
      return shouldHaveFence && adminPort !== 0 && !isStopped && (await probes.queryAdmin(address)).outcome === 'none';
    },
    otherMembers,
    labelMode,
    probeOwnership,
    start() {
      known.start();
      if (podRecords !== undefined)
        stopQueries = queryUnlistedPeers({ clock, candidates: unlistedPeers, query: checks.fenceClaim });
    },
    stop() {
      isStopped = true;
      stopQueries();
      known.stop();
    },
  };
}

interface KnownMembers {
  /**
   * Looks `peer` up in two ways. It queries the DNS names and pod lists that make up the allowlist, and it probes the
   * member or fence at the peer's address. Resolves once either lookup has confirmed the peer, or both have failed.
   * Never rejects.
   */
  lookUp(peer: UnclearPeer): Promise<void>;
  /**
   * Returns the members that gossip lists at `address`. If there are none, returns the members that the fence stored
   * for that address before it restarted, or else those that `findMembersAt` has found.
   */
  at(address: string): readonly ProbeTarget[];
  /** If the fence knows no member at `address`, looks for one in the app's member table. Never rejects. */
  findMembersAt(address: string): Promise<void>;
  start(): void;
  stop(): void;
}

/**
 * Tracks two kinds of members that are not on the allowlist: members that the fence stored before it restarted, and
 * members that it has confirmed by probing their address.
 */
function composeKnownMembers(
  parts: Parts,
  { before, admission, evidence, unusedPort, stage }: AdoptionParts,
  checks: AddressChecks,
): KnownMembers {
  const { context, settings } = parts;
  const { clock, stateFile, podUid } = parts.env;
  const { gossip } = parts.inspection;
  const { name, label, memory } = settings.current;
  const { windowMs } = memory;
  const rememberedMembers: RememberedMembers = createRememberedMembers({
    clock,
    windowMs,
    before,
    answered: () => admission.answered(),
    isResting: parts.rest.isResting,
    currentFacts() {
      const shared = new Set(gossip?.addressRules(context.now()).shared);
      return {
        evidence: evidence.evidence(),
        isShared: (address) => shared.has(address) || recall(address)?.ambiguous === true,
        holderOf: (address) => admission.allowances.holderOf(address, clock.now()),
        ownMs: (address) => (recall(address)?.proven === true ? parts.proofs.ownLabelMs(address) : 0),
      };
    },
    transport: () => mostUsedTransport(parts.counterBuffers()),
    app: () => parts.labels.learned,
    labelVerification: () => parts.appLabel.verificationToStore(),
    appPort: () => unusedPort.state(),
    joins: gossip?.indirectJoins,
    save: (known) => void stateFile?.saveRing(name, label, { ...known, podUid }),
  });
  const recall = (address: string) => {
    const bytes = parseAddress(address);
    return bytes === undefined ? undefined : context.peers.recall(bytes, context.now());
  };
  const temporary = createTemporaryAdmission({
    clock,
    windowMs,
    rememberedMembers,
    allowances: admission.allowances,
    checks,
    isAllowlisted: (address) => stage() === 'observe' || context.admission().admits(address),
    byListing: () => settings.current.sources.length > 0,
    answeredMs: () => admission.answeredMs(),
  });
  const appMembers = createAppMembers({
    clock,
    windowMs,
    readTable: (address) => parts.app.tableForFrame(address, before.transport),
  });
  const at = (address: string): readonly ProbeTarget[] => {
    const members = gossip?.at(address, context.now()) ?? [];
    if (members.length > 0) return members;
    const stored = rememberedMembers.of(address)?.members ?? [];
    if (stored.length > 0) return stored.map((member) => ({ ...member, address }));
    // Behind NAT, the app may share its advertised address with a peer, and a ping to the app there may not return.
    return appMembers.at(address).filter(({ name }) => !gossip?.isApp(name));
  };
  let forgetShared = () => {};
  return {
    async lookUp(peer) {
      const byListing = admission.ask(peer);
      const byOthers = temporary.lookUp(peer);
      await Promise.race([byListing, byOthers.then((isOurs) => (isOurs ? undefined : byListing))]);
      if (!context.admission().admits(peer.address)) await byOthers;
    },
    at,
    async findMembersAt(address) {
      if (stage() !== 'observe' && at(address).length === 0) await appMembers.lookUp(address);
    },
    start() {
      const nowMs = context.now();
      const known = rememberedMembers.all();
      for (const { address, ownMs } of known) {
        const bytes = parseAddress(address);
        if (ownMs > 0 && bytes !== undefined) context.peers.restore(bytes, ownMs, nowMs);
      }
      const shared = known.filter(({ sharedMs }) => nowMs - sharedMs <= windowMs).map(({ address }) => address);
      if (shared.length > 0) {
        admission.learn({ shared });
        forgetShared = clock.after(windowMs, () => admission.learn({ shared: [] }));
      }
      rememberedMembers.start();
    },
    stop() {
      forgetShared();
      rememberedMembers.stop();
    },
  };
}
