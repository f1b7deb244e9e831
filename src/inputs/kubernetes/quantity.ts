/** Reads the amounts in a container's requests and limits. No I/O. */

/** The bytes or cores of a quantity such as 64Mi, 1G, 1e9 or 1500m. NaN if the text does not begin with a number. */
export function parseQuantity(text = ''): number {
  const [, prefix = ' ', binary] = /([mkKMGTPE])(i?)$/.exec(text) ?? [];
  const factor = prefix === 'm' ? 1e-3 : (binary ? 1_024 : 1_000) ** ' KMGTPE'.indexOf(prefix.toUpperCase());
  return Number.parseFloat(text) * factor;
}
