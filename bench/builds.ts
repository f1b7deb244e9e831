/** The two builds that the benchmark compares. */
import { dirname } from 'node:path';
import { buildRelease, copyDist, type Dist, RELEASED } from '../test/lab/dist.ts';

export const BUILDS = ['current', 'released'] as const;
export type Build = (typeof BUILDS)[number];

let released: Dist | undefined;

/** Returns a new copy of the build, because fences and gateways keep their files beside it. */
export function copyOf(build: Build): Dist {
  if (build === 'current') return removedAtExit(copyDist());
  released ??= removedAtExit(buildRelease(RELEASED));
  return removedAtExit({ ...copyDist(dirname(released.entry)), nodeFlags: released.nodeFlags });
}

function removedAtExit(dist: Dist): Dist {
  process.once('exit', dist.remove);
  return dist;
}

/** Runs `work` for both builds at the same time, so that whatever else the machine does affects them alike. */
export async function forBothBuilds<T>(work: (build: Build) => Promise<T>): Promise<Record<Build, T>> {
  const [current, earlier] = [work('current'), work('released')];
  // A failed measurement must not leave the other one running beside the next row.
  await Promise.allSettled([current, earlier]);
  return { current: await current, released: await earlier };
}

/** The name of a row, in a table that has one for each build. */
export function rowName(name: string, build: Build): string {
  return build === 'current' ? name : `the same in ${RELEASED}`;
}
