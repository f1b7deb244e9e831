/**
 * The pods that a gateway knows as members of other rings. Whoever has both the name and an address of one is surely foreign. An address alone proves
 * nothing, because the API server names old addresses for a while after a power cut.
 */
import type { Admission } from '../../policy/admission.ts';

/** The addresses of the pods by their name, which pods of several namespaces may share. */
export type OtherPods = ReadonlyMap<string, readonly string[]>;

export const NO_OTHER_PODS: OtherPods = new Map();

type Rules = Pick<Admission, 'admits' | 'revision'>;

/** Returns a function that leaves out the addresses which the admission rules name. It gives the same object until its result changes. */
export function createAdmittedFilter(): (pods: OtherPods | undefined, admission: Rules) => OtherPods {
  let last: { readonly pods: OtherPods; readonly revision: number } | undefined;
  let result = NO_OTHER_PODS;
  return (pods = NO_OTHER_PODS, admission) => {
    if (pods === last?.pods && admission.revision === last.revision) return result;
    last = { pods, revision: admission.revision };
    const next = new Map<string, readonly string[]>();
    for (const [name, addresses] of pods) {
      const foreign = addresses.filter((address) => !admission.admits(address));
      if (foreign.length > 0) next.set(name, foreign);
    }
    if (JSON.stringify([...next]) !== JSON.stringify([...result])) result = next;
    return result;
  };
}
