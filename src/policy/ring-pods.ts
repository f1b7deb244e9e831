/** The name under which a ring's pods are looked up, where other names are looked up in DNS. No DNS name has a space. */
const PREFIX = 'pods of ';

export function podsOf(cluster: string): string {
  return `${PREFIX}${cluster}`;
}

/** The ring that a name of `podsOf` is about; undefined for a name of DNS. */
export function ringOfPods(name: string): string | undefined {
  return name.startsWith(PREFIX) ? name.slice(PREFIX.length) : undefined;
}

export function isPodsName(name: string): boolean {
  return ringOfPods(name) !== undefined;
}

/** What lists the members of a fence's ring. Messages choose their words by it. */
export type Listing = 'dns' | 'pods' | 'both';

/** `names`: all that the fence looks up. */
export function listingOf(names: readonly string[]): Listing {
  if (!names.some(isPodsName)) return 'dns';
  return names.every(isPodsName) ? 'pods' : 'both';
}
