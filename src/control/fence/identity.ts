/**
 * Finds out who has an address: whether the member that gossip names there still does, whether a member from before the fence's restart does, and which
 * members belong to another cluster. Each is asked by its name, because a member answers to no other.
 */

import { lacksListing } from '../../core/policy/admission.ts';
import { type LabelMode, type Stage, wireLabelMode } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import { lookupTimesFor } from '../../inputs/config/lookup-times.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import { knowsMembers } from '../adoption/readiness/situation.ts';
import type { RingMemory } from '../adoption/state-file.ts';
import { createAddressOwners, createForeignerWatch } from '../identity/address-owners.ts';
import { type MissingMembers, watchMissingMembers } from '../identity/missing-members.ts';
import { createRememberedMembers, type RememberedMembers } from '../identity/remembered-members.ts';
import { createLabelCheck, createTemporaryAdmission } from '../identity/temporary-admission.ts';
import { UnreachableMembers } from '../identity/unreachable-members.ts';
import { fencesOfRing } from '../probe/fleet.ts';
import { createIdentityProbe, type IdentityProbe } from '../probe/identity-probe.ts';
import { spokenTransport } from '../probe/ping.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import type { FenceEvidence } from './evidence.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';
import type { Probes } from './probes.ts';
import type { UnusedPort } from './unused-port.ts';

interface IdentityParts {
  /** What the state file remembers of the ring. */
  readonly before: RingMemory;
  readonly admission: FenceAdmission;
  readonly evidence: FenceEvidence;
  readonly probes: Probes;
  /** The app's addresses and gossip port. A member that is known only by its address is taken to have the same port. */
  readonly own: OwnAddresses;
  readonly unusedPort: Pick<UnusedPort, 'state'>;
  stage(): Stage;
}

export interface FenceIdentity {
  /** Resolves once the admission rules hold all that can be found out about `peer`. Never rejects. */
  ask(peer: UnclearPeer): Promise<void>;
  /** Asks members that look like another cluster's; resolves when all have answered or time is over. Never rejects. */
  findForeigners(): Promise<void>;
  readonly missing: MissingMembers;
  readonly unreachable: UnreachableMembers;
  /** The label mode of the app's frames when they leave the fence. */
  labelMode(): LabelMode;
  /** Whether another member at the address shows the ring's label or a fence of the ring. */
  isProven(address: string): Promise<boolean>;
  start(): void;
  stop(): void;
}

export function composeIdentity(fence: FenceParts, parts: IdentityParts): FenceIdentity {
  const { context } = fence;
  const { clock, adminPort, pods } = fence.env;
  const { gossip } = fence.inspection;
  const { admission, evidence, probes, own, stage } = parts;
  const { ownLabelMs } = fence.proofs;
  const labelMode = () => {
    const { wire } = fence.labelModes;
    const now = stage();
    return now === 'observe' ? wire : wireLabelMode(now, wire);
  };
  let isStopped = false;
  // A question may come up after a pause, when the pod's network is closed already.
  const round = () => (isStopped ? undefined : probes.pinger.round(labelMode()));
  const isFenced = async (address: string) => {
    if (adminPort === 0 || isStopped) return false;
    // The API server lists a new pod seconds after it starts. Until then only a gateway of this cluster can vouch for it.
    const isUnlisted = lacksListing(context.admission(), address);
    const told = isUnlisted ? fence.ring.leader.fencesAt(address) : undefined;
    // The leader's roster keeps a deleted pod's fence for seconds, so it vouches only for an address at which no earlier pod is known.
    if (fencesOfRing(told, fence.config).length > 0 && pods?.at(new Set([address])).length === 0) return true;
    const fences = fencesOfRing(await probes.askAdmin(address), fence.config);
    return fences.some(({ installation }) => !isUnlisted || installation === fence.config.installation);
  };
  const showsLabel = async (address: string) => !lacksListing(context.admission(), address) && checkLabel(address);
  const checkLabel = createLabelCheck({
    round: () => (labelMode() === 'own' && !fence.config.isLabelShared ? round() : undefined),
    port: own.port,
    ownLabelMs,
    now: context.now,
  });
  const share = fence.ring.answers.paced;
  const times = lookupTimesFor(fence.config.adoption.strangerWaitMs);
  const callAnybody = createIdentityProbe({ clock, round, secondaryChecks: [showsLabel, isFenced], share, times });
  // Gossip may have named another ring's pod before the API server did. That it answers to its name does not make it a member.
  const isOtherPod = ({ name = '', address, port }: ProbeTarget) =>
    gossip?.isOtherPod({ name, address, port }, context.now());
  const call: IdentityProbe = (address, members, isPatient) =>
    callAnybody(
      address,
      members.filter((member) => !isOtherPod(member)),
      isPatient,
    );
  const known = composeKnownMembers(fence, parts, call);
  const owners = createAddressOwners({
    clock,
    at: (address) => (stage() === 'observe' ? [] : known.at(address)),
    wasIdle: (address) => stage() !== 'observe' && evidence.wasIdle(address),
    call,
    ownLabelMs,
    isNamed: (address, sinceMs) =>
      !admission.isLeaving(address) &&
      context.admission().admits(address) &&
      admission.sources().every(({ lastSuccessMs }) => lastSuccessMs >= sinceMs),
    onChange: (changed) => admission.learn({ changed }),
  });
  const findForeigners =
    gossip === undefined
      ? async () => {}
      : createForeignerWatch({
          gossip,
          fleet: probes.fleet,
          members: evidence.targets,
          now: context.now,
          // There are no secondary checks, because they only recognise members of this cluster.
          call: createIdentityProbe({ clock, round, secondaryChecks: [] }),
        });
  const missing = watchMissingMembers({
    clock,
    round,
    isLabelled: () => labelMode() === 'own',
    evidence() {
      const situation = evidence.situation();
      return knowsMembers(situation) ? situation.evidence : [];
    },
    mayPing(address) {
      if (evidence.isSpare(address)) return false;
      const hasNewOwner = context.admission().hasNewOwner(address);
      // After a long partition the app sends nothing there any more, so no frame would have the owner asked again.
      if (hasNewOwner) void owners.ask(address);
      return !hasNewOwner;
    },
  });
  const unreachable = new UnreachableMembers({
    clock,
    round,
    members: () =>
      gossip?.members(context.now()).flatMap((member) => {
        // Frames are counted by their source address, which a member may share or may not advertise. Its pings name it.
        const lastHeardMs = Math.max(member.lastHeardMs ?? 0, gossip.pingedMs(member.name));
        return member.app ? [] : { ...member, lastHeardMs };
      }) ?? [],
  });
  const isProven = async (address: string) => !own.has(address) && (await call(address, [])) === 'answered';
  return {
    async ask(peer) {
      const { address, appFrame } = peer;
      if (appFrame !== undefined) await fence.appLabel.ask(appFrame.label, { address, transport: appFrame.transport });
      else await Promise.all([known.ask(peer), owners.ask(peer.address)]);
    },
    findForeigners,
    missing,
    unreachable,
    labelMode,
    isProven,
    start: known.start,
    stop() {
      isStopped = true;
      known.stop();
    },
  };
}

interface KnownMembers {
  /** Resolves once the admission rules name `peer`, a member or fence vouches for it, or neither will. Never rejects. */
  ask(peer: UnclearPeer): Promise<void>;
  /** The members that gossip names at `address`. While it names none, those remembered from before the restart. */
  at(address: string): readonly ProbeTarget[];
  start(): void;
  stop(): void;
}

/** Knows members that the admission rules do not name: those from before the restart, and those that another member or fence vouches for. */
function composeKnownMembers(
  fence: FenceParts,
  { before, admission, evidence, unusedPort, stage }: IdentityParts,
  call: IdentityProbe,
): KnownMembers {
  const { context } = fence;
  const { clock, stateFile, podUid } = fence.env;
  const { gossip } = fence.inspection;
  const { name, label, memory } = fence.config;
  const { windowMs } = memory;
  const remembering: RememberedMembers = createRememberedMembers({
    clock,
    windowMs,
    before,
    answered: () => admission.answered(),
    isResting: fence.rest.isResting,
    now() {
      const shared = new Set(gossip?.addressRules(context.now()).shared);
      return {
        evidence: evidence.evidence(),
        isShared: (address) => shared.has(address) || recall(address)?.ambiguous === true,
        ownMs: (address) => (recall(address)?.proven === true ? fence.proofs.ownLabelMs(address) : 0),
      };
    },
    transport: () => spokenTransport(fence.counterBuffers()),
    app: () => fence.appLabel.learned,
    appPort: () => unusedPort.state(),
    joins: gossip?.indirectJoins,
    save: (known) => void stateFile?.remember(name, label, { ...known, podUid }),
  });
  const recall = (address: string) => {
    const bytes = parseAddress(address);
    return bytes === undefined ? undefined : context.peers.recall(bytes, context.now());
  };
  const temporary = createTemporaryAdmission({
    clock,
    windowMs,
    remembering,
    isNamed: (address) => stage() === 'observe' || context.admission().admits(address),
    isListedPod: (address) => admission.namedBy(address) === 'listing' && !admission.listedByDns().includes(address),
    byListing: () => fence.config.sources.length > 0,
    answeredMs: () => admission.answeredMs(),
    call,
    onChange: (temporary) => admission.learn({ temporary }),
  });
  let forgetShared = () => {};
  return {
    async ask(peer) {
      // DNS has nothing to add about a peer that the rules admit already.
      if (peer.mayHaveLeft === true) return;
      const byListing = admission.ask(peer);
      const byOthers = temporary.ask(peer);
      await Promise.race([byListing, byOthers.then((isOurs) => (isOurs ? undefined : byListing))]);
      if (!context.admission().admits(peer.address)) await byOthers;
    },
    at(address) {
      const members = gossip?.at(address, context.now()) ?? [];
      if (members.length > 0) return members;
      return remembering.of(address)?.members.map((member) => ({ ...member, address })) ?? [];
    },
    start() {
      const nowMs = context.now();
      const known = remembering.all();
      for (const { address, ownMs } of known) {
        const bytes = parseAddress(address);
        if (ownMs > 0 && bytes !== undefined) context.peers.restore(bytes, ownMs, nowMs);
      }
      const shared = known.filter(({ sharedMs }) => nowMs - sharedMs <= windowMs).map(({ address }) => address);
      if (shared.length > 0) {
        admission.learn({ shared });
        forgetShared = clock.after(windowMs, () => admission.learn({ shared: [] }));
      }
      remembering.start();
    },
    stop() {
      forgetShared();
      remembering.stop();
      temporary.stop();
    },
  };
}
