/**
 * `ringfence status --fleet`: lists each ring's members, whether they belong to it, and the stages of their fences. It
 * also queries the ring's other fences or gateways.
 */

import { commandError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { type Block, firstOf, paragraph } from '../../../base/terminal/layout.ts';
import { count, toned } from '../../../base/terminal/text.ts';
import type { AdoptionFence, AdoptionMember } from '../../../control/api/adoption.ts';
import { isIntact } from '../../../control/api/read.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { isBroken } from '../../../report/verdict/decide.ts';
import { type AdminCall, noSuchRing, withRecheck } from '../client/admin.ts';
import { adoptionPath, askAdoption, askBriefAdoption } from '../client/adoption.ts';
import { clusterRows, remoteRingLines } from '../client/cluster.ts';
import { handoverLines } from '../client/handover.ts';
import { isOffOrRetired } from '../client/off.ts';
import { askOtherGateways, fencesOf, type GatewayFences } from '../client/other-gateways.ts';
import { askOverview, chosenRings, chosenVerdict, sentenceOf } from '../client/overview.ts';
import { signalFields } from '../client/signals.ts';
import { adoptionTable } from './adoption-table.ts';
import { exitCodeOf } from './exit-code.ts';
import { printReport, readinessTone, stepLines } from './findings.ts';
import { overviewOfFleet, ringOfFleet } from './fleet-health.ts';
import { printJson } from './json.ts';
import { printOff } from './off.ts';
import type { StatusFlags } from './status.ts';
import { awayLines, summaryParts } from './summary.ts';

/** The maximum number of members, and of unresponsive nodes, in the summary. */
const MEMBERS_MAX = 12;
const MISSING_MAX = 3;
const NAME_WIDTH = 8;

/** Resolves with the exit code. Rejects with a CliError if a request fails, or if `--fence` matches no fence. */
export async function printFleet(flags: StatusFlags): Promise<number> {
  const { admin, token, fence: only, ring } = flags;
  const brief = await askBriefAdoption({ admin, token });
  const local = await askOverview({ admin, token });
  if (isOffOrRetired(local)) {
    printOff(brief, local, flags);
    return flags.exitCode === true ? exitCodeOf(local, flags) : EXIT.ok;
  }
  if (brief.node !== undefined && flags.json !== true && only === undefined)
    return printRings(flags, { admin, fences: brief.fences }, brief.node, local);
  const adoption = await askAdoption({ admin, token, path: withRecheck(adoptionPath(only)) });
  const all = adoption.fences.filter(({ name }) => only === undefined || name === only);
  if (all.length === 0) throw commandError(`no fence named ${only}`);
  const fences = all.filter(({ cluster }) => ring === undefined || cluster === ring);
  const rings = all.map(({ cluster }) => cluster);
  if (ring !== undefined && fences.length === 0) throw noSuchRing(ring, rings);
  // At a gateway, the leader has already combined the signals.
  const { combined: overview, missing } =
    adoption.node !== undefined ? { combined: local, missing: [] } : await overviewOfFleet(local, fences, admin);
  const verdict = chosenVerdict(overview, flags);
  if (flags.json === true) {
    printJson(adoption, { fences, ...(missing.length > 0 && { unresponsive: missing }) }, overview, flags);
  } else if (flags.verbose === true || verdict === undefined) {
    const parts = fences.map((fence) => {
      const [judged] = chosenRings(overview, { fence: fence.name });
      const signals = signalFields(judged, NAME_WIDTH, { shown: verdict?.text ?? '', isVerbose: true });
      const handover = judged === undefined ? [] : handoverLines(judged, judged.ladder.stage, NAME_WIDTH);
      return fleetLines(fence, [...signals, ...handover]);
    });
    printReport(verdict, [missingLines(missing, missing.length), ...parts]);
  } else {
    const head = [...missingLines(missing, MISSING_MAX), ...awayLines(overview.away, Date.now())];
    printReport(verdict, [head, ...fleetSummary(chosenRings(overview, flags), verdict)]);
  }
  const isIncomplete = missing.length > 0 || !isIntact(local);
  return flags.exitCode === true ? exitCodeOf(overview, flags, { isIncomplete }) : EXIT.ok;
}

function missingLines(missing: readonly string[], max: number): Block[] {
  const lines = missing.map((line) => toned('warn', line));
  return firstOf(lines, max, (more) => `and ${more} more; see --verbose`);
}

function fleetSummary(rings: readonly RingOverview[], verdict: Verdict | undefined): Block[][] {
  const shown = rings.map((ring) => {
    const stages = ring.ladder.rungs.flatMap(({ stage, fences }) => (fences === 0 ? [] : `${fences} at ${stage}`));
    const subtitle = `${count(ring.living.total, 'live member')}; known fences: ${stages.join(', ')}`;
    return { ring, fences: [], subtitle, detailFlags: '--verbose' };
  });
  return summaryParts(shown, { verdict, membersMax: MEMBERS_MAX });
}

/** Prints the rings of all gateways. Each ring appears once, because its fences know the same members. */
async function printRings(flags: StatusFlags, here: GatewayFences, node: string, overview: Overview): Promise<number> {
  const { ring, token, verbose } = flags;
  const { answered, missing } = await askOtherGateways(flags, node);
  const all = fencesOf([here, ...answered]);
  const rings = [...new Set(all.map(({ fence }) => fence.cluster))].sort();
  const overviews = new Map([[here.admin, overview]]);
  const asked: AskedRing[] = [];
  for (const name of rings.filter((one) => ring === undefined || one === ring)) {
    const ours = all
      .filter(({ fence }) => fence.cluster === name)
      .map(({ gateway, fence }) => ({
        admin: gateway.admin,
        token,
        isDiscovered: gateway !== here,
        path: withRecheck(adoptionPath(fence.name)),
        fence: fence.name,
      }));
    asked.push(await askRing(name, ours, overviews));
  }
  // The leader may know rings whose gateways this command cannot reach.
  const unreached = clusterRows(overview, ring).filter(({ id }) => !rings.includes(id));
  if (ring !== undefined && asked.length + unreached.length === 0) throw noSuchRing(ring, rings, missing);
  const isUrgent = ({ judged }: AskedRing): number => Number(judged !== undefined && isBroken(judged.verdict));
  asked.sort((a, b) => isUrgent(b) - isUrgent(a));
  const figures = `${count(all.length, 'fence')} in ${count(rings.length, 'ring')} on ${count(answered.length + 1, 'node')}`;
  const judged = asked.flatMap((one) => one.judged ?? []);
  const remote = unreached.map((row) => remoteRingLines(row, { shown: '', isVerbose: verbose === true }));
  if (verbose === true || judged.length < asked.length) {
    const parts = asked.map(({ fences, judged }) => ringLines(fences, healthLines(judged)));
    printReport(undefined, [[figures, ...missingLines(missing, missing.length)], ...parts, ...remote]);
  } else {
    const verdict = judged.length === 1 && unreached.length === 0 ? judged[0]?.verdict : undefined;
    const head = [figures, ...missingLines(missing, MISSING_MAX), ...awayLines(overview.away, Date.now(), node)];
    printReport(verdict, [head, ...fleetSummary(judged, verdict), ...remote]);
  }
  const isIncomplete = [...overviews.values()].some((one) => !isIntact(one));
  return flags.exitCode === true ? exitCodeOf(overview, flags, { rings: judged, isIncomplete }) : EXIT.ok;
}

function healthLines(ring: RingOverview | undefined): Block[] {
  if (ring === undefined) return [];
  const signals = signalFields(ring, NAME_WIDTH, { shown: ring.verdict.text, isVerbose: true });
  return [paragraph('  ', sentenceOf(ring.verdict)), ...signals, ...handoverLines(ring, ring.ladder.stage, NAME_WIDTH)];
}

interface AskedRing {
  /** The responses of up to two of the ring's fences. */
  readonly fences: readonly AdoptionFence[];
  /**
   * The ring's entry in the overview of the gateway that runs the ring's first fence. If that gateway has no leader,
   * the verdict and the signals also cover the ring's other gateways.
   */
  readonly judged: RingOverview | undefined;
}

/**
 * Queries the state of one ring. `calls` has one admin API request for each of the ring's fences. `overviews` caches
 * each gateway's overview, so that it is fetched only once.
 */
async function askRing(
  ring: string,
  calls: readonly (AdminCall & { readonly fence: string })[],
  overviews: Map<string, Overview>,
): Promise<AskedRing> {
  const fences: AdoptionFence[] = [];
  // A fence lists all members except its own, so query a second fence too.
  for (const call of calls.slice(0, 2)) fences.push(...(await askAdoption(call)).fences);
  const { admin = '', ...first } = calls[0] ?? {};
  const overview = overviews.get(admin) ?? (await askOverview({ ...first, admin }));
  overviews.set(admin, overview);
  const [judged] = chosenRings(overview, { ring });
  if (judged === undefined || clusterRows(overview, ring).length > 0) return { fences, judged };
  const others = groups(calls, (call) => call.admin)
    .slice(1)
    .map(([call]) => ({ name: call.fence, admin: call.admin, token: call.token, mustRespond: false }));
  return { fences, judged: (await ringOfFleet(judged, others)).combined };
}

/** Formats the first fence, with the members that only the other fences list. */
function ringLines(fences: readonly AdoptionFence[], health: readonly Block[]): Block[] {
  const [first] = fences;
  if (first === undefined) return [...health];
  const all = fences.flatMap(({ members }) => members);
  const named = new Set(all.flatMap(({ name, address }) => (name === null ? [] : address)));
  const found = new Map<string, AdoptionMember>();
  for (const member of all) {
    const { name, address, port } = member;
    const key = JSON.stringify([name, address, port]);
    if (!found.has(key) && (name !== null || !named.has(address))) found.set(key, member);
  }
  const members = [...found.values()];
  const membersTotal = members.length + Math.max(0, first.membersTotal - first.members.length);
  return fleetLines({ ...first, name: `${first.cluster}, as seen by ${first.name}`, members, membersTotal }, health);
}

/** Formats one fence: its stage, the obstacles to the next stage, and its member table with foreign members first. */
function fleetLines(fence: AdoptionFence, health: readonly Block[]): Block[] {
  const more = fence.membersTotal - fence.members.length;
  const step = fence.steps.find(({ to }) => to === fence.next);
  const next = step && toned(readinessTone(step.readiness), `${step.to} is ${step.readiness}`);
  return [
    [toned('strong', `${oneLine(fence.name)}: ${fence.stage}`), '; ', next ?? 'no higher stage'],
    ...health,
    ...(step === undefined ? [] : stepLines(step, 2)),
    fence.members.length === 0 ? '  No other member is known yet.' : adoptionTable(fence),
    ...(more > 0 ? [`and ${more} more members`] : []),
  ];
}
