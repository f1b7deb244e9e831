/** Parses the quantities in a container's resource requests and limits. */

/**
 * Converts a quantity such as 64Mi, 1G, 1e9 or 1500m to bytes or cores. Returns NaN if it does not start with a number.
 */
export function parseQuantity(text = ''): number {
  const [, prefix = ' ', binary] = /([mkKMGTPE])(i?)$/.exec(text) ?? [];
  const factor = prefix === 'm' ? 1e-3 : (binary ? 1_024 : 1_000) ** ' KMGTPE'.indexOf(prefix.toUpperCase());
  return Number.parseFloat(text) * factor;
}
