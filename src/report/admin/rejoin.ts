/**
 * Handles `POST /api/v1/rejoin`, which makes one fence join the halves of a split ring (identity/repair/rejoin.ts).
 * Clients need the same authorisation as for a stage change.
 */

import { isRecord, parseJson } from '../../base/process/json.ts';
import type { RejoinResponse } from '../../control/api/rejoin.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type AdminRequest, type AdminResponse, failure, json } from './http.ts';
import type { ProcessState } from './state.ts';

export async function rejoinRing(view: ProcessState, request: AdminRequest): Promise<AdminResponse> {
  const wanted = readBody(request.body);
  if (wanted === undefined) return failure(400, 'the body must be a JSON object whose only key is ring, a string');
  const rings = view.rings.list();
  const [ring, second] = rings.filter(({ id }) => wanted.ring === undefined || id === wanted.ring);
  const names = rings.map(({ id }) => id).join(', ') || 'none';
  if (ring === undefined) return failure(404, `no such ring here; available rings: ${names}`);
  if (second !== undefined) return failure(400, `specify a ring with --ring: ${names}`);
  const doubt = view.gateway?.doubts().get(ring.id);
  if (doubt !== undefined)
    return failure(409, `nothing was joined, because several separate rings may share the name ${ring.id}: ${doubt}`);
  const [fence] = ring.fences.toSorted((a, b) => fitnessOf(b) - fitnessOf(a));
  if (fence === undefined) return failure(409, 'nothing was joined: the ring has no fence here');
  const members = await fence.adoption.rejoin();
  if (typeof members === 'string') return failure(409, `nothing was joined: ${members}`);
  return json<RejoinResponse>(200, {
    ring: ring.id,
    fence: fence.config.name,
    members: members.map(({ name, address, outcome, why }) => ({
      name: name === undefined ? null : escapeText(name),
      address,
      outcome,
      why: why ?? null,
    })),
  });
}

/** The best fence for a rejoin has a running app, and is in the largest part of the split ring. */
function fitnessOf({ path, inspection, context }: FenceState): number {
  return path.appUp() === false ? -1 : (inspection.gossip?.memberCounts(context.now()).alive ?? 0);
}

/**
 * Parses the body, and refuses any key other than `ring`. Otherwise someone could replay a stage request of 0.4.0
 * here, whose signature does not cover the path.
 */
function readBody(body: string): { readonly ring: string | undefined } | undefined {
  const value = parseJson(body);
  if (!isRecord(value)) return undefined;
  const { ring, ...rest } = value;
  return (ring === undefined || typeof ring === 'string') && Object.keys(rest).length === 0 ? { ring } : undefined;
}
