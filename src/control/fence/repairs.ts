/**
 * Repairs the app's member table. The app may lack members after a failed join (identity/repair/join-retries.ts) or a
 * network partition (identity/repair/survivors.ts), or may have met another ring before its fence started
 * (identity/repair/foreign-removal.ts). On request, the fence also reconnects the halves of any other split ring
 * (identity/repair/rejoin.ts). This file gives those modules access to the app, its peers and the fence's view of the
 * ring.
 */

import { namesText } from '../../base/terminal/text.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import { ownershipLookup } from '../adoption/readiness/ownership.ts';
import { areFarApart } from '../adoption/stage-guard.ts';
import type { CutOffWatch } from '../identity/cut-off/cut-off.ts';
import { createForeignRemoval } from '../identity/repair/foreign-removal.ts';
import { createJoinRetries, type IntroductionOptions, type JoinRetries } from '../identity/repair/join-retries.ts';
import type { JoinFacts } from '../identity/repair/join-veto.ts';
import { type Rejoined, type RejoinOptions, rejoin } from '../identity/repair/rejoin.ts';
import { reconnectSurvivors, type SurvivorOptions } from '../identity/repair/survivors.ts';
import { fencesOfRing } from '../probe/fleet.ts';
import { type PushPullAnswer, pushPull } from '../probe/push-pull.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';
import type { FenceAdoption } from './adoption.ts';
import { type ConnectionParts, wireConnection } from './app-connection.ts';
import { membersBehindNat } from './member-addresses.ts';
import type { FenceParts } from './parts.ts';
import { interceptedPorts } from './unfenced-ports.ts';

export interface Repairs extends JoinRetries {
  /** Resolves to the result for each missing member, or to why nothing was tried. Never rejects. */
  rejoin(): Promise<readonly Rejoined[] | string>;
}

type Parts = ConnectionParts & Pick<FenceParts, 'ring' | 'log' | 'proofs' | 'inspection' | 'app'>;

type Send = (contact: Pick<Contact, 'address' | 'transport'>, rows: readonly PushPullNode[]) => Promise<PushPullAnswer>;

const NAMES_LOGGED = 10;

const NO_REPAIRS: Repairs = {
  withoutKeys: () => [],
  vetoed: () => [],
  rejoin: async () => 'rejoin requires transparent mode with inspection turned on',
  start() {},
  stop() {},
};

/**
 * Creates the repairs for one fence. They do nothing while inspection is off. They also do nothing in listen mode,
 * where the app never runs without its fence.
 */
export function composeRepairs(parts: Parts, adoption: FenceAdoption, watch: () => CutOffWatch): Repairs {
  const { context, settings } = parts;
  const { clock } = parts.env;
  const { gossip } = parts.inspection;
  if (gossip === undefined || settings.current.mode.kind !== 'transparent') return NO_REPAIRS;
  const { admission, identity, learning, machine, own, portAt } = adoption;
  const { port } = own;
  const { openJoins } = gossip;
  for (const { address, atMs, transport } of parts.env.starts?.get(settings.current.cluster)?.openJoins ?? [])
    openJoins.renew(address, atMs, transport);
  const toApp: Send = (contact, rows) => parts.app.pushRows(contact, rows, rows.length === 0);
  const toPeer: Send = ({ address, transport }, rows) => {
    const how = wireConnection(parts, adoption, transport);
    return pushPull({ ...how, readsInstances: rows.length === 0 }, { address, port: portAt(address) }, rows);
  };
  const cutOffs = () => watch().all();
  const lostJoins = () => cutOffs().filter(({ cause }) => cause.code === 'join_lost');
  const factsWith = (admits: (address: string) => boolean): JoinFacts => {
    const listed = new Set(admission.listed());
    const signsOf = gossip.signs(context.now());
    // A list of pods can be stale, and a join cannot be undone. So a foreign cluster label always counts here.
    const strictSignsOf: typeof signsOf = (name, address) => ({ ...signsOf(name, address), mayBeOwnPod: false });
    return {
      ownershipOf: ownershipLookup(strictSignsOf, adoption.evidence.evidence()),
      isListed: (address) => listed.has(address),
      isAdmitted: (address) => own.has(address) || admits(address),
    };
  };
  let isStopped = false;
  const unlessStopped =
    (send: Send): Send =>
    async (contact, rows) =>
      isStopped ? { outcome: 'failed' } : send(contact, rows);
  const introduction: Omit<IntroductionOptions, 'onJoined'> = {
    port,
    portAt,
    probeOwnership: identity.probeOwnership,
    facts: () => factsWith((address) => context.admission().admits(address) || parts.proofs.ownLabelMs(address) > 0),
    quarantine: () => gossip.quarantineSet(context.now()),
    isLocal: own.has,
    toPeer: unlessStopped(toPeer),
    toApp: unlessStopped(toApp),
  };
  const recovered = new Set<string>();
  const isAllowed = (address: string) => context.admission().admits(address);
  const lateJoins = createJoinRetries({
    ...introduction,
    // The fence retries joins only with these addresses. At `observe` it must not affect the ring. So at that stage it
    // retries a join only if Ringfence is known to have blocked that join, for example while the stage was higher.
    listed: () => [
      ...lostJoins().map(({ address }) => address),
      ...(machine.stage() === 'observe' ? [] : admission.listed()),
      ...(learning.isRecovering()
        ? openJoins
            .all(clock.now())
            .map(({ address }) => address)
            .filter(isAllowed)
        : []),
    ],
    cutOffAt: (address) => lostJoins().find((one) => one.address === address)?.name,
    clock,
    joins: {
      close(address) {
        openJoins.close(address);
        watch().noteJoined(address);
      },
      all(nowMs) {
        // A member may stay cut off for days. Renew the record of its failed join, so that the fence still retries the
        // join once the member is no longer cut off. A member can also be cut off because it lost its fence. No join
        // failed in that case, but the member will not rejoin by itself either. So record a failed join for that member
        // too, once the proof that it belongs to this ring has lasted long enough.
        for (const { address, hasLastingProof } of cutOffs())
          openJoins.renew(address, nowMs, hasLastingProof ? parts.app.transport() : undefined);
        // The fence's earlier stage may have made the app declare running members dead.
        for (const { address, state } of learning.isRecovering() ? adoption.evidence.evidence() : [])
          if (state === 'dead' && !recovered.has(address)) {
            recovered.add(address);
            openJoins.renew(address, nowMs, parts.app.transport());
          }
        if (!learning.isRecovering()) recovered.clear();
        return openJoins.all(nowMs);
      },
      renew: (address, atMs) => openJoins.renew(address, atMs),
    },
    onJoined(name, address) {
      const who = `${escapeText(name)} ${address}`;
      parts.log(
        'info',
        `retried a join with ${who} on the app's behalf, using a push/pull. The first attempt failed while either the app or that peer had no fence yet`,
        {
          peer: address,
        },
      );
    },
  });
  const contactsAt = (addresses: readonly string[]): Contact[] => {
    // At `observe`, the fence must not affect the ring.
    const transport = addresses.length > 0 && machine.stage() !== 'observe' ? parts.app.transport() : undefined;
    return transport === undefined ? [] : addresses.map((address) => ({ address, transport, atMs: clock.now() }));
  };
  const survivors: SurvivorOptions = {
    ...introduction,
    clock,
    survivors: () => contactsAt(identity.missing.survivors()),
    accusers: () => contactsAt(gossip.missedRefutations.peers(context.now())),
    aliveCount: () => gossip.members(context.now()).filter(isAliveOrSuspect).length,
    onJoined(name, address) {
      const text = `reconnected the app with ${escapeText(name)} ${address}: both are running, but one listed the other as suspect or dead`;
      parts.log('info', text, { peer: address });
    },
  };
  let stopSurvivors = () => {};
  const removal = createForeignRemoval({
    clock,
    async toApp(contact, rows) {
      // The app's response to this push/pull lists its hash ring instances, so record them. The push/pulls that the app
      // starts would also reveal any foreign instances. However, for several minutes the app might pick only dead and
      // foreign members as its partners.
      const answer = await toApp(contact, rows);
      if (answer.outcome === 'table') gossip.appInstances(answer.instances ?? [], context.now());
      return answer;
    },
    sighting: gossip.otherPodSighting,
    isOtherPod: (member) => gossip.isOtherPod(member, context.now()),
    onFound: (members) => gossip.setDeclaredLeft(members),
    onRemoved(members) {
      const names = members.map(({ name }) => escapeText(name));
      const who = namesText(names, { max: NAMES_LOGGED });
      parts.log('warn', `the app listed members of another ring, so the fence marked them as left: ${who}`, {});
    },
  });
  const rejoinNow: Repairs['rejoin'] = async () => {
    const ring = rejoinFactsOf(parts, adoption);
    if (typeof ring === 'string') return ring;
    const [first] = ring.addresses;
    if (first === undefined) return [];
    const transport = parts.app.transport();
    if (transport === undefined)
      return 'the fence has not seen any gossip from its app yet; run the command on another member';
    const send = (to: Send, address: string, rows: readonly PushPullNode[]): Promise<PushPullAnswer> =>
      unlessStopped(to)({ address, transport }, rows);
    const members = await rejoin({
      ...ring,
      facts: () => factsWith((address) => admission.namedBy(address) !== undefined),
      clock,
      port,
      portAt,
      isLocal: own.has,
      toPeer: (address, rows) => send(toPeer, address, rows),
      toApp: (rows) => send(toApp, gossip.appAddress() ?? first, rows),
    });
    if (typeof members !== 'string') logRejoin(parts, members);
    return members;
  };
  const once = createSingleFlight<readonly Rejoined[] | string>();
  return {
    withoutKeys: lateJoins.withoutKeys,
    vetoed: lateJoins.vetoed,
    // Reading the pod's addresses throws if its network namespace has disappeared.
    rejoin: () => once('', rejoinNow).catch((error: Error) => escapeText(error.message)),
    start() {
      lateJoins.start();
      removal.start();
      stopSurvivors = reconnectSurvivors(survivors);
    },
    stop() {
      isStopped = true;
      lateJoins.stop();
      removal.stop();
      stopSurvivors();
    },
  };
}

/** Returns the facts about the ring that a rejoin needs, or the reason why a rejoin is not possible. */
function rejoinFactsOf(
  parts: Parts,
  { admission, evidence, identity, machine, own, probes }: FenceAdoption,
): Pick<RejoinOptions, 'addresses' | 'hasOwnershipProofSince' | 'stageConflict'> | string {
  const { env, settings } = parts;
  const { gossip } = parts.inspection;
  const { stage } = machine;
  if (settings.current.sources.length === 0)
    return 'the fence has no list of expected members: set admit.dns or admit.pods';
  if (!admission.answered())
    return 'the fence is still waiting for the list of expected members from DNS or the API server';
  const behindNat = membersBehindNat(evidence.evidence(), gossip, parts.context.now());
  const inRing = new Set(behindNat.flatMap(({ listedAddress, isConfirmed }) => (isConfirmed ? listedAddress : [])));
  return {
    addresses: admission
      .expected()
      .filter((address) => !inRing.has(address))
      .filter((address) => !own.has(address) && !evidence.isSpare(address) && !evidence.isIdle(address)),
    async stageConflict(address) {
      const answer =
        parts.ring.leader.fencesAt(address) ?? (env.adminPort === 0 ? undefined : await probes.queryAdmin(address));
      const ours = fencesOfRing(answer, settings.current).filter((one) => !one.starting);
      const far = ours.find((one) => areFarApart([one.stage, stage()]));
      return (
        far &&
        `that member's fence is at ${far.stage} and the local fence is at ${stage()}, so they would cut each other off; bring both fences within one stage of each other first`
      );
    },
    async hasOwnershipProofSince({ name, address, port }, sinceMs) {
      // The proofs below concern the address. Gossip alone does not show that a port there belongs to this ring.
      const ports = interceptedPorts({ config: settings.current, env });
      if (!ports.includes(port) && admission.listedPortAt(address, ports) !== port) return false;
      const roster = parts.ring.leader.fencesAt(address);
      const isGuarded = fencesOfRing(roster, settings.current).some((one) => one.member === name);
      const pingMs = settings.current.isLabelShared ? 0 : (gossip?.labelledPingMs(address) ?? 0);
      const labelMs = Math.max(parts.proofs.ownLabelMs(address), pingMs);
      return isGuarded || labelMs >= sinceMs || identity.probeOwnership(address);
    },
  };
}

function logRejoin(parts: Parts, members: readonly Rejoined[]): void {
  for (const { name, address, outcome, why } of members.slice(0, NAMES_LOGGED)) {
    const who = name === undefined ? address : `${escapeText(name)} ${address}`;
    parts.log('warn', `rejoin of ${who}: ${outcome}${why === undefined ? '' : `: ${why}`}`, { peer: address });
  }
}
