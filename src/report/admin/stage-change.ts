/** `POST /api/v1/stage`: the request for another stage, and its answer. The stage guard judges whether the step is safe. */

import type { StepOrder } from '../../control/adoption/manual-step.ts';
import type { Objection } from '../../control/adoption/readiness/readiness.ts';
import type { StageAnswer, StageRequest } from '../../control/adoption/stage-guard.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';
import { denyWrite, type WriteToken } from './auth.ts';
import { type AdminRequest, type AdminResponse, failure, json } from './http.ts';
import type { ProcessState } from './state.ts';

/** Answers once the change is in force in every thread. With an empty `writeToken`, only clients on loopback may ask. */
export async function changeStage(
  view: ProcessState,
  request: AdminRequest,
  writeToken: WriteToken,
): Promise<AdminResponse> {
  const denied = denyWrite(request, writeToken);
  if (denied !== undefined) return denied;
  const wanted = readWish(request);
  if (typeof wanted === 'string') return failure(400, wanted);
  const { stage, force, check } = wanted;
  const asked = { stage, force, origin: 'api', by: request.remoteAddress, fleet: fleetOrderOf(request) } as const;
  const label = wanted.label ?? (view.gateway !== undefined && wanted.fence === undefined ? onlyRing(view) : undefined);
  if (typeof label === 'object') return failure(400, label.why);
  if (label !== undefined) return json(200, { fences: await changeRing(view, label, asked, check) });
  const fence = pickFence(view.fences, wanted.fence);
  if (typeof fence === 'string') return failure(wanted.fence === undefined ? 400 : 404, fence);
  const answer = await fence.adoption.machine.request(asked);
  const { cuts, ...said } = showStep(answer);
  if (!answer.ok)
    return json(409, { error: answer.why, code: answer.code, final: answer.final, against: cuts, ...said });
  const { from, to } = answer;
  return json(200, {
    fence: fence.config.name,
    from,
    stage: to,
    changed: from !== to,
    cuts,
    ...said,
    restart: restartNote(fence, to),
  });
}

/**
 * `?fleet=TIME&sequence=COUNTER` marks the requests of one `--fleet` command. It is not in the body, because earlier
 * releases refuse a key that they do not know. Their commands have no counter.
 */
function fleetOrderOf({ query }: AdminRequest): StepOrder | undefined {
  const atMs = query.get('fleet');
  if (atMs === null) return undefined;
  const sequence = query.get('sequence') ?? '0';
  // The emergency command must never be refused for its order. Without one, this process gives it the next.
  if (!/^\d{1,15}$/.test(atMs) || !/^\d{1,9}$/.test(sequence)) return { sequence: 0, atMs: 0 };
  return { sequence: Number(sequence), atMs: Number(atMs) };
}

/** Says how a restart would undo the step to `stage`. Undefined where the step outlives one. */
function restartNote({ config, env }: FenceState, stage: Stage): string | undefined {
  if (config.stage === stage) return undefined;
  if (config.stage !== undefined) {
    const place = config.ownStage === undefined ? 'the configuration' : "an annotation or the gateway's configuration";
    return `a restart will undo this change, because ${place} sets the stage to ${config.stage}: remove that setting, or change it to ${stage}`;
  }
  if (env.stateFile !== undefined && env.stateFile.problem() === undefined) return undefined;
  const why = env.stateFile === undefined ? 'no stateFile is set' : 'the stateFile cannot be written';
  return `a restart may undo this change, because ${why}: the fence then starts at its peers' stage, or at the lowest stage if they have no fences`;
}

/** The objections to the step of an answer. */
function showStep({ step }: StageAnswer) {
  const { against = [], againstTotal = 0, notes = [] } = step ?? {};
  return {
    cuts: against.filter((row) => row.cuts).map(showAgainst),
    unknown: against.filter((row) => !row.cuts).map(showAgainst),
    againstTotal,
    notes,
  };
}

/** The name (hex) of the ring that all fences of a gateway guard. */
function onlyRing({ rings }: ProcessState): string | { readonly why: string } {
  const [only, ...more] = rings.list();
  if (only === undefined) return { why: 'no pod on this node has a fence yet' };
  if (more.length > 0) return { why: `specify a ring with --ring: ${[only, ...more].map(({ id }) => id).join(', ')}` };
  return hexOf(only.name);
}

/** Asks the ring whose name is `label` (hex), or else the one that alone has this label. A caller that asks many processes does not know their fences' names. The list is empty if the ring is not here. With `check`, no fence changes its stage. */
async function changeRing(
  { rings, fences, gateway }: ProcessState,
  label: string,
  wanted: StageRequest,
  check: boolean,
): Promise<readonly unknown[]> {
  const all = rings.list();
  const ring =
    all.find(({ name }) => hexOf(name) === label) ??
    all.find((one) => one.fences.some(({ config }) => !config.isLabelShared && hexOf(config.label) === label));
  if (ring === undefined) return [];
  const answers = await (check ? ring.checkStage(wanted, fences) : ring.requestStage(wanted, fences));
  // The command takes its counter from the answers to its check.
  const lastOrder = check ? ring.lastOrder() : undefined;
  return answers.map(({ fence, answer }) => {
    const { config, inspection } = fence;
    const who = { fence: config.name, cluster: ring.id, member: inspection.gossip?.app() ?? null, from: answer.from };
    const said = { ...showStep(answer), addresses: gateway?.addressesOf(config.name), lastOrder };
    return answer.ok
      ? { ...who, stage: answer.to, ...said, restart: restartNote(fence, answer.to) }
      : { ...who, stage: answer.from, error: answer.why, code: answer.code, final: answer.final, ...said };
  });
}

/** One row of what stands against a step, as every answer of the API shows it. */
export function showAgainst({ code, cuts, name, address, port, text }: Objection): unknown {
  const who = { name: name === undefined ? null : escapeText(name), address: address ?? null, port: port ?? null };
  return { code, cuts, ...who, text };
}

interface Wish {
  readonly fence: string | undefined;
  readonly label: string | undefined;
  readonly stage: Stage;
  readonly force: boolean;
  /** Only say what the answer would be. Earlier releases refuse a body with this key, and so cannot step by mistake. */
  readonly check: boolean;
}

/** The request's body, or what is wrong with it. */
function readWish({ body }: AdminRequest): Wish | string {
  let value: unknown;
  try {
    value = JSON.parse(body);
  } catch {
    return 'the body is not JSON';
  }
  if (value === null || typeof value !== 'object' || Array.isArray(value)) return 'the body must be a JSON object';
  for (const key of Object.keys(value)) {
    // Do not reword "the body may hold": `stage --fleet` recognises a release that lacks `check` by this prefix.
    if (!['fence', 'label', 'stage', 'force', 'check'].includes(key))
      return 'the body may hold fence, label, stage, force and check only';
  }
  const { fence, label, stage, force, check } = value as Readonly<Record<string, unknown>>;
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
