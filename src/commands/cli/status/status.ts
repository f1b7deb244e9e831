/** `ringfence status`: queries a running process for its fences, and prints a summary, full details, or JSON. */

import { commandError, EXIT } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import type { Block } from '../../../base/terminal/layout.ts';
import { count, type Text, toned } from '../../../base/terminal/text.ts';
import type { AdoptionStep } from '../../../control/api/adoption.ts';
import { readResponse } from '../../../control/api/read.ts';
import type { FenceStatus, Status } from '../../../control/api/status.ts';
import { statusResponseSchema } from '../../../control/api/status.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import type { Overview, RingOverview } from '../../../report/admin/overview/model.ts';
import { callAdmin, noSuchFence, noSuchRing, withRecheck } from '../client/admin.ts';
import { clusterLines, clusterRows, remoteRingLines, remoteRings, remoteSignalParts } from '../client/cluster.ts';
import { handoverLines } from '../client/handover.ts';
import { isOffOrRetired } from '../client/off.ts';
import type { AdminFlags } from '../client/overview.ts';
import { askOverview, chosenRings, chosenVerdict } from '../client/overview.ts';
import { signalFields } from '../client/signals.ts';
import { exitCodeOf } from './exit-code.ts';
import { fenceLines } from './fence.ts';
import { gatewayProblemLines, printReport } from './findings.ts';
import { gatewayParts, nodeHeading, podParts } from './gateway.ts';
import { printJson } from './json.ts';
import { printOff } from './off.ts';
import type { ShownRing } from './ring-summary.ts';
import { awayLines, summaryParts } from './summary.ts';

/** The summary shows at most MEMBERS_MAX members, and at most `POD_LINES.max` pods in each list of pods. */
const MEMBERS_MAX = 6;
const POD_LINES = { max: 3, flag: '--verbose' };

export interface StatusFlags extends AdminFlags {
  readonly json?: boolean;
  readonly verbose?: boolean;
  readonly exitCode?: boolean;
  readonly fleet?: boolean;
}

/** Resolves with the exit code. Rejects with a CliError if a request fails, or if `--fence` matches no fence. */
export async function printStatus(flags: StatusFlags): Promise<number> {
  const body = await callAdmin({ admin: flags.admin, path: withRecheck('/api/v1/status'), token: flags.token });
  const status = readResponse(statusResponseSchema, body);
  if (status === undefined) throw commandError("the response is not a fence's status");
  const overview = await askOverview({ admin: flags.admin, token: flags.token });
  if (isOffOrRetired(overview)) printOff(status, overview, flags);
  else await printRings(status, overview, flags);
  return flags.exitCode === true ? exitCodeOf(overview, flags) : EXIT.ok;
}

async function printRings(status: Status, overview: Overview, flags: StatusFlags): Promise<void> {
  const verdict = chosenVerdict(overview, flags);
  const [elsewhere] = verdict === undefined ? remoteRings(overview, flags) : [];
  if (flags.json === true) {
    printJson(status, { fences: elsewhere === undefined ? pickFences(status.fences, flags) : [] }, overview, flags);
  } else if (elsewhere !== undefined) {
    printReport(elsewhere.verdict, [
      clusterLines(overview, flags.ring),
      signalFields(elsewhere, 'signals'.length, { shown: elsewhere.verdict.text, isVerbose: flags.verbose === true }),
      handoverLines(elsewhere, elsewhere.stage, 'handover'.length),
      ['This node has no fence in this ring. Use --fleet to list its members.'],
    ]);
  } else if (flags.verbose !== true && verdict !== undefined) {
    printReport(verdict, summaryOf(status, overview, flags));
  } else if (status.gateway !== undefined && flags.fence === undefined) {
    const format = { shown: verdict?.text ?? '', isVerbose: true };
    printReport(verdict, [
      ...gatewayParts(status.gateway, shownRings(status, overview, flags), {
        ring: flags.ring,
        said: verdict,
        nowMs: Date.now(),
      }),
      ...remoteRings(overview, flags).map((ring) => remoteRingLines(ring, format)),
    ]);
  } else {
    const fences = pickFences(status.fences, flags).toSorted((a, b) => urgencyOf(b) - urgencyOf(a));
    const steps = await askNextSteps(flags);
    const parts = fences.map((fence) => {
      const [ring] = chosenRings(overview, { fence: fence.name });
      return fenceLines(fence, { step: steps.get(fence.name), ring, verdict });
    });
    printReport(verdict, parts);
  }
}

function shownRings(status: Status, overview: Overview, flags: StatusFlags): ShownRing[] {
  const isNode = flags.fence === undefined && status.gateway !== undefined;
  return chosenRings(overview, flags).map((ring) => {
    const fences = status.fences.filter(({ name }) => ring.fences.includes(name) && (flags.fence ?? name) === name);
    // On a gateway, --verbose alone omits some obstacles to the next stage change, and some notes about it.
    const detailFlags = isNode ? `--verbose --fence ${shellWord(ring.fences[0] ?? '')}` : '--verbose';
    return { ring, fences, subtitle: fencesText(ring, fences), detailFlags, areProblemsListed: isNode };
  });
}

export function summaryOf(status: Status, overview: Overview, flags: StatusFlags): (readonly Block[])[] {
  const node = flags.fence === undefined ? status.gateway : undefined;
  const chosen = pickFences(status.fences, flags);
  // Omit the table of rings on all nodes if --fence is set. Also omit it if it would only repeat this node's summary:
  // it has one ring, all of that ring's fences are on this node, and there is no target stage or progress to show.
  const rows = clusterRows(overview, flags.ring);
  const isAllHere =
    rows.length === 1 && rows[0]?.progress === null && !rows[0].goal && rows[0].members === chosen.length;
  const verdict = chosenVerdict(overview, flags);
  return [
    node === undefined || isAllHere ? [] : clusterLines(overview, flags.ring),
    ...remoteSignalParts(overview, flags, verdict?.text ?? ''),
    [
      ...(node === undefined ? [] : [nodeHeading(node, flags.ring)]),
      ...gatewayProblemLines(overview, flags.ring),
      ...awayLines(overview.away, Date.now()),
    ],
    ...(node === undefined ? [] : podParts(node, flags.ring, POD_LINES)),
    ...summaryParts(shownRings(status, overview, flags), { verdict, membersMax: MEMBERS_MAX }),
  ];
}

/**
 * Summarises the fences, as in "fence NAME, ready" or "3 fences (1 at accept), 2 NOT READY". The text leaves out the
 * lowest stage, because the heading already shows it.
 */
function fencesText({ ladder }: RingOverview, fences: readonly FenceStatus[]): Text {
  const [only] = fences.length === 1 ? fences : [];
  const some = (part: readonly FenceStatus[]) => (only === undefined ? `${part.length} ` : '');
  const ahead = [...groupBy(fences, ({ stage }) => stage)]
    .filter(([stage]) => stage !== ladder.stage)
    .map(([stage, part]) => `${some(part)}at ${stage}`);
  const idle = fences.filter(({ app }) => app.idle);
  const active = fences.filter(({ app }) => !app.idle);
  const notReady = active.filter(({ ready }) => !ready);
  const starting = active.filter(({ adoption }) => adoption.starting);
  return [
    only === undefined ? count(fences.length, 'fence') : `fence ${only.name}`,
    ahead.length === 0 ? ', ' : ` (${ahead.join(', ')}), `,
    notReady.length === 0 ? 'ready' : toned('bad', `${some(notReady)}NOT READY`),
    idle.length === 0 ? '' : `, ${some(idle)}idle`,
    starting.length === 0 ? '' : [', ', toned('warn', `${some(starting)}STARTING (stage not known yet)`)],
  ];
}

function urgencyOf({ ring, ready }: FenceStatus): number {
  return (ring?.mergeAlarms.total ?? 0) > 0 ? 2 : Number(!ready);
}

/**
 * Returns the fences that --fence and --ring select. The list can be empty, because a gateway may have no fences yet.
 * Throws a CliError if a flag matches nothing.
 */
function pickFences(fences: readonly FenceStatus[], { fence, ring }: StatusFlags): readonly FenceStatus[] {
  const named = fences.filter(({ name }) => fence === undefined || name === fence);
  const names = fences.map(({ name }) => name);
  if (fence !== undefined && named.length === 0) throw noSuchFence(fence, names);
  const ours = named.filter(({ cluster }) => ring === undefined || cluster === ring);
  const rings = fences.map(({ cluster }) => cluster);
  if (ring !== undefined && ours.length === 0) throw noSuchRing(ring, rings);
  return ours;
}

/** Lists all obstacles, whereas /api/v1/status lists only the first few. */
async function askNextSteps({ admin, token, fence }: StatusFlags): Promise<Map<string, AdoptionStep | undefined>> {
  // Only --verbose needs this response, so the summary does not build its schema.
  const { adoptionPath, askAdoption } = await import('../client/adoption.ts');
  const { fences } = await askAdoption({ admin, token, path: adoptionPath(fence) });
  return new Map(fences.map(({ name, next, steps }) => [name, steps.find(({ to }) => to === next)]));
}
