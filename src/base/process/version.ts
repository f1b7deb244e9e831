/** The version of ringfence, from package.json, and the commit that it was built from. */
import packageJson from '../../../package.json' with { type: 'json' };

/** Defined by scripts/build.mjs. It does not exist when the sources run without a build. */
declare const BUILT_FROM: string | undefined;

export const VERSION: string = packageJson.version;

/** The commit hash, or `unknown`. The hash ends in `-dirty` if the checkout had uncommitted changes. */
export const COMMIT: string = typeof BUILT_FROM === 'string' ? BUILT_FROM : 'unknown';
