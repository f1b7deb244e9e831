/** The sources that list the addresses of a ring's members. */

export interface Source {
  /** `dns` is a DNS name from the setting `admit.dns`. `pods` is a list of pods from the Kubernetes API server. */
  readonly kind: 'dns' | 'pods';
  /** The DNS name. For `pods`, the ring's name at a gateway, or the selector in a sidecar. */
  readonly name: string;
  /** Set for a DNS name at a gateway, whose own hosts file and search list are not the app's. */
  readonly pod?: PodResolver;
}

/** The parts of a pod's spec that affect how its app resolves names. */
export interface PodResolver {
  readonly namespace: string;
  /** In the format of a hosts file. */
  readonly hostAliases?: string;
  readonly searches?: readonly string[];
}

/**
 * Returns the name that messages and the admin API use for a source. The name of a pod source contains a space, so it
 * never equals a DNS name.
 */
export function sourceText({ kind, name }: Source): string {
  return kind === 'pods' ? `pods of ${name}` : name;
}

/** Which kinds of source a fence has. The wording of messages depends on this. */
export type Listing = 'dns' | 'pods' | 'both';

export function listingOf(sources: readonly Source[]): Listing {
  if (!sources.some(({ kind }) => kind === 'pods')) return 'dns';
  return sources.every(({ kind }) => kind === 'pods') ? 'pods' : 'both';
}
