/** The sources that list the addresses of a ring's members. */

export interface Source {
  /** `dns`: a name of `admit.dns`. `pods`: pods that the Kubernetes API server lists. */
  readonly kind: 'dns' | 'pods';
  /**
   * For `dns`, the DNS name. For `pods`, the ring's name if the fence runs in a gateway, or the selector if the fence
   * runs as a sidecar.
   */
  readonly name: string;
}

/**
 * Do not reword this prefix. The commands of earlier Ringfence releases use it to recognise a pod source in the admin
 * API.
 */
const PODS_OF = 'pods of ';

/**
 * Returns the name of a source in messages and the admin API. Pod sources cannot collide with DNS names, because a DNS
 * name has no space.
 */
export function sourceText({ kind, name }: Source): string {
  return kind === 'pods' ? `${PODS_OF}${name}` : name;
}

/** The kinds of sources that a fence has. The wording of messages depends on it. */
export type Listing = 'dns' | 'pods' | 'both';

export function listingOf(sources: readonly Source[]): Listing {
  if (!sources.some(({ kind }) => kind === 'pods')) return 'dns';
  return sources.every(({ kind }) => kind === 'pods') ? 'pods' : 'both';
}
