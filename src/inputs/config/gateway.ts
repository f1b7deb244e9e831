/**
 * Derives one fence's settings from a gateway's. If a setting is configured at several levels, the level closest to the
 * pod takes precedence.
 */
import { isRecord } from '../../base/process/json.ts';
import { matchesName } from '../../core/policy/admission.ts';
import { fenceSchema } from './fence-schema.ts';
import type { GatewayFile, Parts, RingSettings } from './gateway-schema.ts';
import type { Problem } from './problem.ts';
import type { FenceFile } from './schema.ts';

const SAMPLE: OwnSettings = { name: 'pod', cluster: 'ring', port: 7946 };
const FENCE = fenceSchema.parse({ name: SAMPLE.name, cluster: SAMPLE.cluster, transparent: {} });

/** The settings that differ for each pod. */
export interface OwnSettings {
  readonly name: string;
  readonly cluster: string;
  readonly port: number;
}

/** Whether an entry of `gateway.rings` applies to the ring with this name. */
export function isAbout({ ring: pattern }: GatewayFile['rings'][number], ring: string): boolean {
  return matchesName(pattern, ring);
}

/** Whether an entry of `gateway.rings` has wildcards, and so may apply to several rings. */
export function isPattern({ ring }: GatewayFile['rings'][number]): boolean {
  return /[*?]/.test(ring);
}

/**
 * Returns the settings of a pod's fence in the format of a configuration file. Validate them with findFenceProblems.
 * `rings` holds the matching entries of `gateway.rings`. `closer` holds the settings from annotations and from the
 * GossipRing, with later entries taking precedence.
 */
export function fenceFileOf(
  gateway: GatewayFile,
  rings: GatewayFile['rings'],
  closer: readonly RingSettings[],
  { name, cluster, port }: OwnSettings,
): FenceFile {
  const { selector, namespaces, ports, cluster: template, api, rings: all, ...same } = gateway;
  const ofRings = rings.map(({ ring, cluster: label, ...settings }) => settings);
  const own = { name, cluster, transparent: { port } };
  const places: readonly Parts<FenceFile>[] = [same, ...ofRings, ...closer, own];
  return places.reduce<FenceFile>(replaceParts, FENCE);
}

/** Returns the fence settings of a sample pod that has no annotations. */
export function sampleFence(gateway: GatewayFile, rings: GatewayFile['rings']): FenceFile {
  return fenceFileOf(gateway, rings, [], SAMPLE);
}

/**
 * Checks a gateway's settings without a real pod. It first runs `find` on a sample fence with the gateway's general
 * settings. It then runs `find` on a sample fence for each entry of `gateway.rings`, and drops the results that the
 * first run already gave. The returned paths are relative to `gateway`.
 */
export function ofSamples<Found extends Problem>(
  gateway: GatewayFile,
  find: (fence: FenceFile) => readonly Found[],
): readonly Found[] {
  const sample = (rings: GatewayFile['rings']) => find(sampleFence(gateway, rings));
  const general = sample([]);
  const known = new Set(general.map((one) => JSON.stringify(one)));
  const ofRings = gateway.rings.flatMap((ring, i) =>
    sample([ring])
      .filter((one) => !known.has(JSON.stringify(one)))
      .map((one) => ({ ...one, path: ['rings', i, ...one.path] })),
  );
  return [...general, ...ofRings];
}

/** Returns `whole`, overridden by the values in `parts`. Arrays are replaced, not merged. */
function replaceParts<T>(whole: T, parts: unknown): T {
  if (!isRecord(whole) || !isRecord(parts)) return parts as T;
  const changed = Object.entries(parts)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => [key, replaceParts(whole[key], value)]);
  return { ...whole, ...Object.fromEntries(changed) };
}
