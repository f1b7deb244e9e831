/** The version of ringfence, from package.json, and the commit that it was built from. */
import packageJson from '../../../package.json' with { type: 'json' };

/** scripts/build.mjs defines it. It does not exist where the sources run without a build. */
declare const BUILT_FROM: string | undefined;

export const VERSION: string = packageJson.version;

/** A hash, with `-dirty` after it if the checkout had changes, or `unknown`. */
export const COMMIT: string = typeof BUILT_FROM === 'string' ? BUILT_FROM : 'unknown';
