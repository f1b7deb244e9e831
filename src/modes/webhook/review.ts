/** Reads and answers an AdmissionReview of admission.k8s.io/v1. No I/O. */

import * as z from 'zod';
import { isRecord, parseJson } from '../../base/process/json.ts';
import { formatPath } from '../../inputs/config/issues.ts';
import { fieldsOf, textOf } from '../../inputs/kubernetes/fields.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { PatchOperation } from '../sidecar/changes.ts';
import { readTarget } from '../sidecar/target.ts';

const TYPE_META = { apiVersion: 'admission.k8s.io/v1', kind: 'AdmissionReview' } as const;

const reviewSchema = z.object({
  apiVersion: z.literal(TYPE_META.apiVersion),
  kind: z.literal(TYPE_META.kind),
  request: z.object({
    uid: z.string().min(1).max(256),
    kind: z.object({ group: z.string(), kind: z.string() }),
    operation: z.string(),
    namespace: z
      .string()
      .regex(/^[a-z0-9-]{0,63}$/)
      .default(''),
    dryRun: z.boolean().default(false),
    object: z.unknown().optional(),
  }),
});

export interface NewPod {
  /** The pod as the API server sent it. */
  readonly object: unknown;
  /** The parsed pod. If the API server has not generated the name yet, the name ends with `*`. */
  readonly summary: Pod;
}

interface Review {
  readonly uid: string;
  readonly isDryRun: boolean;
  /** Undefined unless the request creates a pod, because containers cannot be added later. */
  readonly pod: NewPod | undefined;
}

/**
 * What the webhook did with a pod. `present` means that the pod already has its sidecar. `ignored` means that the pod
 * did not opt in, or is not a member of a ring. If the sidecar cannot be injected, the pod is either created without it
 * (`skipped`) or rejected (`denied`).
 */
export const OUTCOMES = ['injected', 'present', 'ignored', 'skipped', 'denied'] as const;
export type Outcome = (typeof OUTCOMES)[number];

export interface ReviewDecision {
  readonly outcome: Outcome;
  readonly patch?: readonly PatchOperation[];
  /** Why the pod gets no sidecar, in one printable line. */
  readonly why?: string;
  readonly warnings?: readonly string[];
}

/** An error message never quotes the body, because a pod may contain secrets. */
export function readReview(body: string): Review | string {
  const value = parseJson(body);
  if (value === undefined) return 'the body is not JSON';
  const { data, error } = reviewSchema.safeParse(value);
  if (data === undefined) {
    const path = error.issues[0]?.path.map(String) ?? [];
    return `the body is not an ${TYPE_META.kind} of ${TYPE_META.apiVersion}${path.length === 0 ? '' : `: ${formatPath(path)} is missing or invalid`}`;
  }
  const { uid, kind, operation, namespace, dryRun: isDryRun, object } = data.request;
  if (kind.group !== '' || kind.kind !== 'Pod' || operation !== 'CREATE') return { uid, isDryRun, pod: undefined };
  if (namespace === '' || !isRecord(object)) return 'the review of a pod needs request.namespace and request.object';
  const { name, generateName } = fieldsOf(object['metadata']);
  const summary = { ...readTarget(object, { namespace }).pod, name: textOf(name) || `${textOf(generateName)}*` };
  return { uid, isDryRun, pod: { object, summary } };
}

export function reviewResponse(uid: string, { outcome, patch = [], why, warnings = [] }: ReviewDecision): object {
  if (outcome === 'denied') {
    return {
      ...TYPE_META,
      response: { uid, allowed: false, status: { code: 403, reason: 'Forbidden', message: why } },
    };
  }
  const messages = outcome === 'skipped' ? [`no sidecar was injected: ${why}`] : warnings;
  const response = {
    uid,
    allowed: true,
    ...(patch.length > 0 && { patchType: 'JSONPatch', patch: Buffer.from(JSON.stringify(patch)).toString('base64') }),
    ...(messages.length > 0 && { warnings: messages.map((warning) => `ringfence: ${warning}`) }),
  };
  return { ...TYPE_META, response };
}
