/**
 * One Helm release can contain several apps, as with an umbrella chart. This module decides which of them keeps the
 * default ring name, `RELEASE.NAMESPACE`. No I/O.
 *
 * The app that ran first gets the name. In a tie, Tempo gets it, or otherwise the first app in alphabetical order.
 */

import { groups } from '../../base/process/group-by.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Naming } from './app-namings.ts';
import { APP_NAME_LABEL, appNamesOf, hasMemberLabel, KNOWN_APPS, RELEASE_LABEL } from './known-apps.ts';
import { hasSidecar } from './plan.ts';

/**
 * The apps that get separate rings when they share a Helm release. Apps added in later revisions of KNOWN_APPS are
 * excluded. Such an app may already be in its release's ring because its pods have MEMBER_LABEL, and a Ringfence
 * upgrade must not rename that ring.
 */
const SEPARATE_APPS = appNamesOf(KNOWN_APPS.filter(({ since }) => since === undefined));

/**
 * Returns the IDs of the apps whose ring name must include the app's name, because another app in their Helm release
 * has the default ring name. `apps` contains the pods, keyed by `appIdOf`. `namingOf` returns how an app's ring is
 * currently named. Only the app names in SEPARATE_APPS are considered, because two arbitrary names may just be two
 * workloads of one app. An app that already has the default ring name keeps it. Among new apps, Tempo gets it, or
 * otherwise the first app in alphabetical order.
 */
export function appsNeedingOwnRing(
  apps: ReadonlyMap<string, readonly Pod[]>,
  namingOf: (id: string) => Naming | undefined,
): ReadonlySet<string> {
  const candidates = [...apps].flatMap(([id, pods]) => {
    const { namespace, labels } = pods[0] as Pod;
    const { [APP_NAME_LABEL]: name = '', [RELEASE_LABEL]: release } = labels;
    if (!release || !SEPARATE_APPS.includes(name)) return [];
    const naming = namingOf(id);
    const members = pods.filter(hasMemberLabel);
    const isNamed = members.length > 0 && members.every(({ annotations }) => annotations['cluster'] !== undefined);
    if (isNamed || (naming === undefined ? members.length === 0 : naming !== 'release')) return [];
    // A sidecar uses the default ring name as its cluster label, so an app with sidecars keeps that name. Cortex and
    // Mimir count as one app, because a migration replaces one with the other in the same ring.
    const ownsDefaultName = naming !== undefined || members.some(hasSidecar);
    return { id, release: `${namespace}/${release}`, app: name === 'cortex' ? 'mimir' : name, ownsDefaultName };
  });
  const separated = groups(candidates, ({ release }) => release).flatMap((ofRelease) => {
    const currentOwners = ofRelease.flatMap(({ app, ownsDefaultName }) => (ownsDefaultName ? app : []));
    const names = ofRelease.map(({ app }) => app).sort();
    // Tempo has priority, because its chart configures RELEASE.NAMESPACE as the app's own cluster label.
    const nameOwners = currentOwners.length > 0 ? currentOwners : [names.includes('tempo') ? 'tempo' : names[0]];
    return ofRelease.flatMap(({ id, app }) => (nameOwners.includes(app) ? [] : id));
  });
  return new Set(separated);
}
