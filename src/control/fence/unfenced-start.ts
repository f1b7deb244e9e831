/**
 * An app that ran before its fence may have met another ring. Proving that those members are foreign takes seconds to
 * minutes (identity/neighbours.ts), but the app passes them on with its first join. So for a while, the fence lets such
 * an app announce only the members whose addresses belong to its ring. What the app receives is not affected, and a
 * member of ours at an unknown address still announces itself.
 *
 * A foreign member still spreads if its address is in `admit.cidrs` or is still listed for one of our pods, or if the
 * gateway restarts during that time.
 */

import { appAddressesFor } from './own-addresses.ts';
import type { FenceEnv } from './parts.ts';

/** By then, the app has declared the foreign members dead, or the fence has proven that they are foreign. */
export const WITHHOLD_MS = 5 * 60_000;

const ADDRESS_OF_EACH_FAMILY = ['0.0.0.0', '::'];

/**
 * Returns a function that gives PodScope.unfencedApp. `advertised` returns the address that the app advertises, once
 * that is known.
 */
export function trackUnfencedStart(
  { ranUnfenced, clock, network }: Pick<FenceEnv, 'ranUnfenced' | 'clock' | 'network'>,
  advertised: () => string | undefined,
): () => readonly string[] | undefined {
  if (ranUnfenced !== true) return () => undefined;
  const untilMs = clock.now() + WITHHOLD_MS;
  const own = ADDRESS_OF_EACH_FAMILY.flatMap((address) => appAddressesFor(address, network));
  return () => {
    const address = advertised();
    // If the app advertises another address, such as its node's, the fence would withhold the app's own refutations.
    const isAdvertised = address === undefined || own.includes(address);
    return isAdvertised && clock.now() < untilMs ? own : undefined;
  };
}
