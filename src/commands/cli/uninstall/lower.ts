/**
 * The first step of the uninstall hook. It lowers the rings that need their fences to `observe`, where a member with a
 * fence can gossip with one that has none. A gateway that is not ready need not respond, because the next step removes
 * its node's rules first.
 */

import { oneLine } from '../../../base/process/exit.ts';
import type { BriefFence } from '../../../control/api/adoption.ts';
import { isComplete } from '../../../control/api/read.ts';
import { isBelow, type Stage } from '../../../core/policy/stage.ts';
import type { Overview, RingOverview } from '../../../report/admin/overview/model.ts';
import { decisionText, isHandedOver } from '../../../report/handover/decision-text.ts';
import { askBriefAdoption, invalidAdoption } from '../client/adoption.ts';
import { askOverview } from '../client/overview.ts';
import { changeFleet } from '../stage/fleet-change.ts';
import { type FleetRing, requestKeyOf } from '../stage/fleet-members.ts';
import { type Criteria, resultLines, stagesMeeting } from '../stage/fleet-results.ts';
import {
  askEveryGateway,
  type HookedInstallation,
  listChartPods,
  NOT_READY_MAX_MS,
  POLICY_DELAY_MS,
  retryFor,
} from './installation.ts';

/** How long the gateways get for each stage, and for one attempt. A fence refuses during another stage change. */
const STAGE_MAX_MS = 30_000;
const ATTEMPT_MAX_MS = 10_000;

interface RunningGateway {
  readonly node: string;
  readonly admin: string;
  readonly fences: readonly BriefFence[];
}

/** Rejects if a ready gateway does not confirm a stage. Its rings are then at most one stage apart. */
export async function lowerRings(installation: HookedInstallation): Promise<void> {
  await retryFor(POLICY_DELAY_MS, () => listChartPods(installation, 'ringfence'));
  const gateways = await retryFor(NOT_READY_MAX_MS, () => readGateways(installation));
  const rings = await ringsThatNeedFences(installation, gateways);
  // Fences that are two stages apart reject each other, so all fences reach one stage before any takes the next.
  for (const stage of ['label', 'accept', 'observe'] as const) {
    await retryFor(STAGE_MAX_MS, async () => {
      // Pods start and stages change while the hook runs.
      const current = await readGateways(installation);
      await Promise.all(rings.map((ring) => lowerRing(installation, current, ring, stage)));
    });
  }
  installation.log('The fences are ready to be removed.');
}

async function readGateways(installation: HookedInstallation): Promise<readonly RunningGateway[]> {
  const gateways: RunningGateway[] = [];
  await askEveryGateway(installation, async (admin, node) => {
    const { fences } = await askBriefAdoption({ admin });
    if (!isComplete(fences)) throw invalidAdoption();
    gateways.push({ node, admin, fences });
  });
  return gateways.sort((a, b) => a.node.localeCompare(b.node));
}

/** Warns about each such ring that is filtering. The fences of the other rings can be removed at any stage. */
async function ringsThatNeedFences(
  { log }: HookedInstallation,
  gateways: readonly RunningGateway[],
): Promise<readonly string[]> {
  const overviews = new Map<string, Overview | undefined>();
  const needed: string[] = [];
  const all = gateways.flatMap(({ admin, fences }) => fences.map((fence) => ({ admin, ...fence })));
  for (const ring of new Set(all.map(({ cluster }) => cluster).sort())) {
    const fences = all.filter(({ cluster }) => cluster === ring);
    const admin = fences[0]?.admin ?? '';
    if (!overviews.has(admin)) overviews.set(admin, await askOverview(admin, undefined));
    const overview = overviews.get(admin)?.rings.find(({ id }) => id === ring);
    if (isHandedOver(overview?.labelHandover)) continue;
    needed.push(ring);
    if (fences.some(({ stage }) => stage !== 'observe')) log(oneLine(warningAbout(ring, overview, fences.length)));
  }
  return needed;
}

function warningAbout(ring: string, overview: RingOverview | undefined, fences: number): string {
  const { labelHandover, living } = overview ?? {};
  const decision = labelHandover ? decisionText(labelHandover) : 'It is not known whether the ring needs its fences.';
  const outside =
    (living?.total ?? 0) > fences
      ? ' It has members outside the running gateways. If they have their own fences, lower those to accept now.'
      : '';
  return `WARNING: ${ring}: ${decision} Without fences, it can merge with another ring, or split if its apps' labels differ.${outside}`;
}

/**
 * Fences that are already at `stage` get the request too: a busy one may be about to advance, and at `observe` the
 * request stops a fence from advancing later.
 */
async function lowerRing(
  { token }: HookedInstallation,
  gateways: readonly RunningGateway[],
  ring: string,
  stage: Stage,
): Promise<void> {
  const fencesOf = ({ fences }: RunningGateway) => fences.filter(({ cluster }) => cluster === ring);
  const [first, ...others] = gateways.filter((gateway) => fencesOf(gateway).length > 0);
  const [fence] = first === undefined ? [] : fencesOf(first);
  // The request also raises a fence that is lower already. That is right only if higher fences have cut it off.
  const stages = gateways.flatMap(fencesOf).flatMap((one) => (one.starting ? [] : one.stage));
  const isPassed = stages.some((one) => isBelow(one, stage)) && !stages.some((one) => isBelow(stage, one));
  if (first === undefined || fence === undefined || isPassed) return;
  // Each has just responded, so both gateways of a node must confirm.
  const target = ({ node, admin }: RunningGateway) => ({ node, name: node, admin, isServing: true });
  const fleet: FleetRing = {
    admin: first.admin,
    fence: fence.name,
    label: requestKeyOf(fence),
    ring,
    localMembers: new Set(),
    members: [],
    more: 0,
    lastOrder: undefined,
    // A gateway without a fence of the ring may have started one since it was read.
    gateways: { node: first.node, reported: others.map(target), listed: Promise.resolve(gateways.map(target)) },
    hasOnlyGateways: true,
  };
  const goal: Criteria = {
    wanted: stage,
    stages: stagesMeeting(stage),
    needsGateways: true,
    mayBeSilent: () => false,
    isForeign: () => false,
  };
  // With the sequence number 0, each gateway orders the request after every command that it knows.
  const order = { sequence: 0, atMs: Date.now() };
  const request = { stage, force: true, order, goal, timeMs: ATTEMPT_MAX_MS, gatewaysFirstMs: ATTEMPT_MAX_MS };
  const { change } = await changeFleet({ admin: '', token }, fleet, request);
  if (!change.isConfirmed)
    throw new Error(`${ring} did not change to ${stage}: ${resultLines(change.confirmations, false).join('; ')}.`);
}
