/**
 * Handles `POST /api/v1/stage`, which requests a stage change. adoption/stage-guard.ts decides whether to allow the
 * change.
 */

import { isRecord, parseJson } from '../../base/process/json.ts';
import type { StepOrder } from '../../control/adoption/manual-step.ts';
import type { Objection } from '../../control/adoption/readiness/readiness.ts';
import type { StageAnswer, StageRequest } from '../../control/adoption/stage-guard.ts';
import type {
  FenceChange,
  FenceResult,
  RingChange,
  StageObstacles,
  StageRefusal,
} from '../../control/api/stage-change.ts';
import type { ShownObjection } from '../../control/api/steps.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';
import { offFindings } from '../findings/of-process.ts';
import { type AdminRequest, type AdminResponse, failure, json } from './http.ts';
import type { ProcessState } from './state.ts';

/** Responds once the change has taken effect in every thread. */
export async function changeStage(view: ProcessState, request: AdminRequest): Promise<AdminResponse> {
  const wanted = readRequest(request);
  if (typeof wanted === 'string') return failure(400, wanted);
  const { stage, force, check } = wanted;
  // The last fences run for some seconds after Ringfence is turned off. They may still be lowered.
  const [off] = offFindings(view.gateway);
  if (off !== undefined && (stage !== 'observe' || view.fences.length === 0)) return failure(409, off.text);
  const asked = { stage, force, origin: 'api', by: request.remoteAddress, fleet: fleetOrderOf(request) } as const;
  const label = wanted.label ?? (view.gateway !== undefined && wanted.fence === undefined ? onlyRing(view) : undefined);
  if (typeof label === 'object') return failure(400, label.why);
  if (label !== undefined) return json<RingChange>(200, { fences: await changeRing(view, label, asked, check) });
  const fence = pickFence(view.fences, wanted.fence);
  if (typeof fence === 'string') return failure(wanted.fence === undefined ? 400 : 404, fence);
  const answer = await fence.adoption.machine.request(asked);
  const { cuts, ...details } = showObstacles(answer);
  if (!answer.ok)
    return json<StageRefusal>(409, {
      error: answer.why,
      code: answer.code,
      final: answer.final,
      against: cuts,
      ...details,
    });
  const { from, to } = answer;
  return json<FenceChange>(200, {
    fence: fence.config.name,
    from,
    stage: to,
    changed: from !== to,
    cuts,
    ...details,
    restart: restartNote(fence, to),
  });
}

/**
 * `?fleet=TIME&sequence=COUNTER` identifies the requests of one `--fleet` command. The kubectl plugin's emergency
 * command sends no counter.
 */
function fleetOrderOf({ query }: AdminRequest): StepOrder | undefined {
  const atMs = query.get('fleet');
  if (atMs === null) return undefined;
  const sequence = query.get('sequence') ?? '0';
  // A user may be changing the stage in an emergency, so do not refuse the request because `fleet` or `sequence` is
  // malformed. Return sequence 0 instead, which makes this process assign the next sequence number.
  if (!/^\d{1,15}$/.test(atMs) || !/^\d{1,9}$/.test(sequence)) return { sequence: 0, atMs: 0 };
  return { sequence: Number(sequence), atMs: Number(atMs) };
}

/** Explains how a restart would undo the change to `stage`. Returns undefined if the change survives a restart. */
function restartNote({ config, env }: FenceState, stage: Stage): string | undefined {
  if (config.stage === stage) return undefined;
  if (config.stage !== undefined && config.ownStage !== undefined)
    return `a restart will undo this change, because an annotation or the gateway's configuration sets the stage to ${config.stage}: remove that setting, or change it to ${stage}`;
  if (env.stateFile !== undefined && env.stateFile.problem() === undefined) return undefined;
  const why = env.stateFile === undefined ? 'no stateFile is set' : 'the stateFile cannot be written';
  const after =
    config.stage === undefined
      ? "takes the stage of its peers' fences. If no peer has a fence, it starts at the lowest stage"
      : `starts at ${config.stage}, unless a peer's fence reports a --fleet command`;
  return `a restart may undo this change, because ${why}. After a restart, the fence ${after}`;
}

/** Formats the obstacles to a stage change, as listed in a StageAnswer. */
function showObstacles({ step }: StageAnswer): StageObstacles {
  const { against = [], againstTotal = 0, notes = [] } = step ?? {};
  return {
    cuts: against.filter((row) => row.cuts).map(showAgainst),
    unknown: against.filter((row) => !row.cuts).map(showAgainst),
    againstTotal,
    notes,
  };
}

/** Returns the hex-encoded name of the gateway's only ring, or an error if it has none or several. */
function onlyRing({ rings }: ProcessState): string | { readonly why: string } {
  const [only, ...more] = rings.list();
  if (only === undefined) return { why: 'no pod on this node has a fence yet' };
  if (more.length > 0) return { why: `specify a ring with --ring: ${[only, ...more].map(({ id }) => id).join(', ')}` };
  return hexOf(only.name);
}

/**
 * Requests a stage for all the fences that this process runs in one ring. A caller that contacts many processes then
 * does not need to know the fences' names.
 *
 * `label` is the ring's name, hex-encoded. If no ring has that name, `label` is read as a cluster label, which must not
 * be shared with another ring. Returns an empty list if the ring has no fence in this process. If `check` is true, the
 * request is a dry run.
 */
async function changeRing(
  { rings, fences, gateway }: ProcessState,
  label: string,
  wanted: StageRequest,
  check: boolean,
): Promise<readonly FenceResult[]> {
  const all = rings.list();
  const ring =
    all.find(({ name }) => hexOf(name) === label) ??
    all.find((one) => one.fences.some(({ config }) => !config.isLabelShared && hexOf(config.label) === label));
  if (ring === undefined) return [];
  const answers = await (check ? ring.checkStage(wanted, fences) : ring.requestStage(wanted, fences));
  if (!check) refreshMembers(answers.map(({ fence }) => fence));
  // The stage commands of a ring are numbered. A `--fleet` command starts with a dry run, and derives its own number
  // from `lastOrder` in the responses.
  const lastOrder = check ? ring.lastOrder() : undefined;
  return answers.map(({ fence, answer }) => {
    const { config, inspection } = fence;
    const who = { fence: config.name, cluster: ring.id, member: inspection.gossip?.app() ?? null, from: answer.from };
    const details = { ...showObstacles(answer), addresses: gateway?.addressesOf(config.name), lastOrder };
    return answer.ok
      ? { ...who, stage: answer.to, ...details, restart: restartNote(fence, answer.to) }
      : { ...who, stage: answer.from, error: answer.why, code: answer.code, final: answer.final, ...details };
  });
}

/**
 * A `--fleet` command lists the members again after the change, so that none stays at the previous stage. Inspection
 * can lag behind forwarding, and the list would then lack a member that has just joined.
 */
function refreshMembers(fences: readonly FenceState[]): void {
  fences[0]?.inspection.catchUp();
  for (const { adoption } of fences) adoption.evidence.invalidate();
}

/** Formats one obstacle to a stage change, in the form that all API responses use. */
export function showAgainst({ code, cuts, name, address, port, text }: Objection): ShownObjection {
  const who = { name: name === undefined ? null : escapeText(name), address: address ?? null, port: port ?? null };
  return { code, cuts, ...who, text };
}

interface RequestBody {
  readonly fence: string | undefined;
  readonly label: string | undefined;
  readonly stage: Stage;
  readonly force: boolean;
  /** Whether this is a dry run. */
  readonly check: boolean;
}

/** Parses the request's body. Returns an error message if it is invalid. */
function readRequest({ body }: AdminRequest): RequestBody | string {
  const value = parseJson(body);
  if (value === undefined) return 'the body is not JSON';
  if (!isRecord(value)) return 'the body must be a JSON object';
  for (const key of Object.keys(value)) {
    if (!['fence', 'label', 'stage', 'force', 'check'].includes(key))
      return 'the body may hold fence, label, stage, force and check only';
  }
  const { fence, label, stage, force, check } = value;
  if (fence !== undefined && typeof fence !== 'string') return 'fence must be a string';
  if (label !== undefined && (typeof label !== 'string' || fence !== undefined)) {
    return 'label must be a string, and cannot be combined with fence';
  }
  if (force !== undefined && typeof force !== 'boolean') return 'force must be true or false';
  if (check !== undefined && (typeof check !== 'boolean' || label === undefined))
    return 'check must be true or false, and requires label';
  const known = STAGES.find((name) => name === stage);
  if (known === undefined) return `stage must be one of ${STAGES.join(', ')}`;
  return { fence, label, stage: known, force: force ?? false, check: check ?? false };
}

function pickFence(fences: readonly FenceState[], name: string | undefined): FenceState | string {
  const names = fences.map(({ config }) => config.name).join(', ');
  if (name === undefined) {
    const [only, second] = fences;
    return only !== undefined && second === undefined ? only : `specify a fence: ${names}`;
  }
  return fences.find(({ config }) => config.name === name) ?? `no fence has that name; available fences: ${names}`;
}
