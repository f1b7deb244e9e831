/** `ringfence stage NAME`: moves a running fence to another stage. */

import { CliError, commandError, EXIT, oneLine, usageError } from '../../../base/process/exit.ts';
import type { Block } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { toned } from '../../../base/terminal/text.ts';
import { isComplete, readResponse } from '../../../control/api/read.ts';
import { fenceChangeSchema, type StageObstacles, stageRefusalSchema } from '../../../control/api/stage-change.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import { parseDuration } from '../../../inputs/config/units.ts';
import type { AdminCall } from '../client/admin.ts';
import { AdminRefusal, callAdmin, NoFenceError, noSuchFence, noSuchRing, severalRings } from '../client/admin.ts';
import { askBriefAdoption, invalidAdoption } from '../client/adoption.ts';
import { explainMissingFence } from '../client/off.ts';
import { readFenceResults } from '../client/stage-results.ts';
import { type CheckedStep, type CheckStep, isStarting } from './checked-step.ts';
import { dryRunStage } from './dry-run.ts';
import { checkFleet, openFleet, stepFleet } from './fleet.ts';
import type { FleetFlags } from './fleet-members.ts';
import { requestKeyOf } from './fleet-members.ts';
import { effectsOfChange, reasonsForRefusal } from './objections.ts';
import { offAdvice, remark, restartWarnings } from './remark.ts';
import { sayRing } from './ring.ts';
import { waitForStage } from './wait.ts';

export interface StageFlags extends FleetFlags {
  readonly fleet?: boolean;
  readonly dryRun?: boolean;
  /** How long to wait, such as "30m". */
  readonly wait?: string;
}

/**
 * Changes the stage. Rejects with a CliError if the fence refuses the change. The error gives the fence's reason, the
 * members that the change would cut off, and any information that the fence lacks to decide.
 */
export async function setStage(name: string, flags: StageFlags): Promise<number> {
  const stage = STAGES.find((known) => known === name);
  if (stage === undefined) throw usageError(`no stage named ${name}; the stages are: ${STAGES.join(', ')}`);
  if (flags.json === true && (flags.fleet !== true || flags.wait !== undefined || flags.dryRun === true))
    throw usageError('--json needs --fleet, and cannot be combined with --wait or --dry-run');
  try {
    return await runStage(stage, flags);
  } catch (error) {
    throw await explainMissingFence(error, flags);
  }
}

async function runStage(stage: Stage, flags: StageFlags): Promise<number> {
  const check: CheckStep = (step) => (flags.fleet === true ? checkFleet(step, flags) : checkHere(step, flags));
  if (flags.wait !== undefined) return waitForStage(stage, { check, timeoutMs: waitMs(flags) });
  if (flags.dryRun === true) return dryRunStage(stage, check);
  if (flags.fleet !== true) return stepHere(stage, flags);
  return stage === 'observe' && flags.force === true ? openFleet(flags).catch(addOffAdvice) : stepFleet(stage, flags);
}

/** `kubectl ringfence off` applies only to the chart's gateways, whose pods have this variable. */
function addOffAdvice(error: unknown): never {
  if (!(error instanceof CliError) || process.env['RELEASE_NAME'] === undefined) throw error;
  if (error instanceof Refusal) throw new Refusal([...error.blocks, offAdvice()]);
  throw new CliError(error.exitCode, [...error.lines, offAdvice()]);
}

function waitMs({ wait = '', force, dryRun: isDryRun }: StageFlags): number {
  if (force === true) throw usageError('--wait makes only safe stage changes, so it cannot be combined with --force');
  if (isDryRun === true) throw usageError('--wait cannot be combined with --dry-run');
  const timeoutMs = parseDuration(wait);
  if (timeoutMs === undefined) throw usageError('--wait takes a duration such as --wait=30s or --wait=20m');
  return timeoutMs;
}

/** Checks whether the fences at `--admin` would agree to change to `stage`. */
async function checkHere(stage: Stage, flags: StageFlags): Promise<CheckedStep> {
  const { admin, token, fence: only, force = false } = flags;
  const body = { label: await ringKeyAt(flags), stage, force, check: true };
  const answer = await callAdmin({ admin, token, path: '/api/v1/stage', timeoutMs: RING_TIME_MS, body });
  const results = readFenceResults(answer);
  if (results === undefined) throw invalidResponse();
  const fences = results.filter(({ fence }) => only === undefined || flags.ring !== undefined || fence === only);
  // A starting fence has no stage yet, and adopts the other fences' stage once its app gossips. A refusal from a
  // starting fence therefore counts only if all fences are starting.
  const refused = fences.filter((row) => row.error !== undefined && (!isStarting(row) || fences.every(isStarting)));
  const reasons = refused.map(({ fence, error = '' }) => `${fence}: ${oneLine(error)}`);
  const refusal = reasons.length === 0 ? undefined : new Refusal([toned('bad', `ringfence: ${reasons[0]}`)]);
  return { fences, reasons, refusal, take: () => stepHere(stage, flags) };
}

/** Changes the stage of the fences at `--admin` only. */
async function stepHere(stage: Stage, flags: StageFlags): Promise<number> {
  const { admin, token, fence: only, force = false } = flags;
  const whom = flags.ring === undefined ? { fence: only } : { label: await ringKeyAt(flags) };
  const call = { admin, token, path: '/api/v1/stage', timeoutMs: RING_TIME_MS };
  const answer = await ask({ ...call, body: { stage, force, ...whom } });
  const results = readFenceResults(answer);
  if (results !== undefined) return sayRing(stage, results);
  const change = readResponse(fenceChangeSchema, answer);
  if (change === undefined) throw invalidResponse();
  const { fence, from, stage: to } = change;
  print([
    from === to ? `${fence}: already at ${to}` : toned('good', `${fence}: ${from} -> ${to}`),
    ...effectsOfChange([change]),
    ...furtherRemarks(change),
    ...restartWarnings([change]),
  ]);
  return EXIT.ok;
}

function invalidResponse(): CliError {
  return commandError('the response to /api/v1/stage did not come from a fence');
}

/** The timeout of a stage request. It is long because each fence of the ring first queries all the others. */
const RING_TIME_MS = 30_000;

/** Rejects with a CliError unless the flags select exactly one ring. */
async function ringKeyAt({ admin, token, ring, fence }: StageFlags): Promise<string> {
  const { fences } = await askBriefAdoption({ admin, token });
  if (!isComplete(fences)) throw invalidAdoption();
  const names = fences.map(({ name }) => name);
  const rings = fences.map(({ cluster }) => cluster);
  const [found, ...others] = fences.filter(({ cluster, name }) =>
    ring === undefined ? fence === undefined || name === fence : cluster === ring,
  );
  if (found === undefined && ring !== undefined) throw noSuchRing(ring, rings);
  if (found === undefined && fence !== undefined) throw noSuchFence(fence, names);
  if (found === undefined) throw new NoFenceError('this process has no fence yet');
  if (others.every(({ cluster }) => cluster === found.cluster)) return requestKeyOf(found);
  throw severalRings(rings);
}

async function ask(call: AdminCall): Promise<unknown> {
  try {
    return await callAdmin(call);
  } catch (error) {
    if (!(error instanceof AdminRefusal)) throw error;
    throw new Refusal([toned('bad', error.message), ...refusalDetails(error)], { cause: error });
  }
}

function refusalDetails({ answer }: AdminRefusal): Block[] {
  const refusal = readResponse(stageRefusalSchema, answer);
  if (refusal === undefined) return [];
  const obstacles = { ...refusal, cuts: refusal.against };
  return [...reasonsForRefusal([obstacles]), ...furtherRemarks(obstacles)];
}

/**
 * Counts the objections that the response omits, and formats the notes that do not block the stage change. For example,
 * a note may say that the change cuts off foreign members.
 */
function furtherRemarks({ cuts, unknown, againstTotal, notes = [] }: StageObstacles): Block[] {
  const more = againstTotal - cuts.length - unknown.length;
  const noteLines = notes.map((note) => remark('note', oneLine(note)));
  return more > 0 ? [`  the fence did not list ${more} more`, ...noteLines] : noteLines;
}
