/** Shortens member names to the part that a person recognises, such as `ingester-zone-a-0` or `distributor-x2k9p`. */
import type { MemberRow } from '../../admin/overview/model.ts';

/** Loki, Tempo and Mimir append eight random hex digits to the pod's name. */
const RANDOM_SUFFIX = /(?<=.)-[0-9a-f]{8}$/;
/** A Deployment's pods are named NAME-HASH-ID. Kubernetes generates both parts without vowels, so neither is a word. */
const TEMPLATE_HASH = /-[b-df-hj-np-tv-z2-9]{6,10}(?=-[b-df-hj-np-tv-z2-9]{5}$)/;
/** Usually the Helm release. At least two words must follow it, so that `ingester-0` does not become `0`. */
const FIRST_WORD = /^[^-]+-(?=[^-]+-)/;

/** Returns a distinct name for each member, in the same order. */
export function shortNames(members: readonly Pick<MemberRow, 'name' | 'address' | 'port'>[]): string[] {
  const pods = members.map(({ name }) => name.replace(RANDOM_SUFFIX, '').replace(TEMPLATE_HASH, ''));
  const firstWords = new Set(pods.map((pod) => FIRST_WORD.exec(pod)?.[0]));
  const names = firstWords.size === 1 ? pods.map((pod) => pod.replace(FIRST_WORD, '')) : pods;
  // Merged rings often have pods with the same name. The address tells more about them than the random suffix does.
  return members.map(({ address, port }, i) => {
    const name = names[i] ?? '';
    return names.indexOf(name) === names.lastIndexOf(name) ? name : `${name} (${address}:${port})`;
  });
}
