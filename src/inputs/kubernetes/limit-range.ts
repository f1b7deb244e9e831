/** Watches the LimitRanges, which set how few resources a container may request. */

import { fieldsOf, listOf, textsOf } from './fields.ts';
import { createWatch, type Watch, type WatchOptions } from './watch.ts';

/** The parts of a LimitRange that can reject a container for asking too little. */
export interface LimitRange {
  readonly uid: string;
  readonly namespace: string;
  readonly containerLimits: readonly ContainerLimit[];
}

/** Both fields map the name of a resource to a quantity. */
export interface ContainerLimit {
  readonly min: Readonly<Record<string, string>>;
  readonly maxLimitRequestRatio: Readonly<Record<string, string>>;
}

export function createLimitRangeWatch(options: WatchOptions): Watch<LimitRange> {
  return createWatch([{ path: '/api/v1/limitranges', query: {}, read: readLimitRange }], options);
}

export function readLimitRange(object: unknown): LimitRange | undefined {
  const { metadata, spec } = fieldsOf(object);
  const { uid, namespace } = fieldsOf(metadata);
  if (typeof uid !== 'string' || typeof namespace !== 'string') return undefined;
  const containerLimits = listOf(fieldsOf(spec)['limits'])
    .map(fieldsOf)
    .filter(({ type }) => type === 'Container')
    .map(({ min, maxLimitRequestRatio }) => ({
      min: textsOf(min),
      maxLimitRequestRatio: textsOf(maxLimitRequestRatio),
    }));
  return { uid, namespace, containerLimits };
}
