/** Decides which app keeps the ring RELEASE.NAMESPACE where one release has several, as an umbrella chart does. No I/O. */

import { groups } from '../../base/process/group-by.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Naming } from './kept-apps.ts';
import { APP_LABEL, hasMemberLabel, KNOWN_APPS, namesOf, RELEASE_LABEL } from './known-apps.ts';
import { hasSidecar } from './plan.ts';

/** Apps of later rows may already share a release's ring by the members' label. Counting them would rename it in an upgrade. */
const SEPARATE_APPS = namesOf(KNOWN_APPS.filter(({ since }) => since === undefined));

/**
 * The apps that need a ring with their own name. `apps` has the pods by `appIdOf`, and `namingOf` says how an app's ring is named so far. Only known names
 * count, because the workloads of one app may have several names.
 */
export function appsToSetApart(
  apps: ReadonlyMap<string, readonly Pod[]>,
  namingOf: (id: string) => Naming | undefined,
): ReadonlySet<string> {
  const rivals = [...apps].flatMap(([id, pods]) => {
    const { namespace, labels } = pods[0] as Pod;
    const { [APP_LABEL]: name = '', [RELEASE_LABEL]: release } = labels;
    if (!release || !SEPARATE_APPS.includes(name)) return [];
    const [naming, members] = [namingOf(id), pods.filter(hasMemberLabel)];
    const isNamed = members.length > 0 && members.every(({ annotations }) => annotations['cluster'] !== undefined);
    if (isNamed || (naming === undefined ? members.length === 0 : naming !== 'release')) return [];
    // A sidecar has the release's name as its label. Mimir replaces Cortex within one ring.
    const isSettled = naming !== undefined || members.some(hasSidecar);
    return { id, release: `${namespace}/${release}`, app: name === 'cortex' ? 'mimir' : name, isSettled };
  });
  const apart = groups(rivals, ({ release }) => release).flatMap((ofRelease) => {
    const settled = ofRelease.flatMap(({ app, isSettled }) => (isSettled ? app : []));
    const names = ofRelease.map(({ app }) => app).sort();
    // Tempo's chart sets RELEASE.NAMESPACE as the app's own label.
    const keepers = settled.length > 0 ? settled : [names.includes('tempo') ? 'tempo' : names[0]];
    return ofRelease.flatMap(({ id, app }) => (keepers.includes(app) ? [] : id));
  });
  return new Set(apart);
}
