/**
 * One Helm release can contain several apps, as with an umbrella chart. This module decides which app keeps the default
 * ring name, `RELEASE.NAMESPACE`. No I/O.
 */

import { groups } from '../../../base/process/group-by.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { hasSidecar } from '../plan.ts';
import type { Naming } from './app-namings.ts';
import { appNameIn, appNamesOf, hasMemberLabel, KNOWN_APPS, RELEASE_LABEL } from './known-apps.ts';

/**
 * The apps that get separate rings when they share a Helm release. Apps that were added to KNOWN_APPS after its first
 * revision are left out. The pods of such an app may have MEMBER_LABEL, so they may already be in the ring of their
 * Helm release. A Ringfence upgrade must not rename that ring.
 */
const SEPARATE_APPS = appNamesOf(KNOWN_APPS.filter(({ since }) => since === undefined));

/**
 * Returns the IDs of the apps that cannot use the default ring name, because another app in their Helm release has it.
 * The ring name of such an app must include the app's name. `apps` contains the pods, keyed by `appIdOf`. `namingOf`
 * returns how an app's ring is currently named.
 *
 * Only the apps in SEPARATE_APPS are considered, because two other app names may just be two workloads of one app.
 *
 * An app that already has the default ring name keeps it. Among new apps, Tempo gets the name. If Tempo is not among
 * them, the first app in alphabetical order gets it.
 */
export function appsNeedingOwnRing(
  apps: ReadonlyMap<string, readonly Pod[]>,
  namingOf: (id: string) => Naming | undefined,
): ReadonlySet<string> {
  const candidates = [...apps].flatMap(([id, pods]) => {
    const { namespace, labels } = pods[0] as Pod;
    const name = appNameIn(labels) ?? '';
    const release = labels[RELEASE_LABEL];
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
    // Among new apps, Tempo gets the default ring name, because its chart configures RELEASE.NAMESPACE as Tempo's own
    // cluster label.
    const nameOwners = currentOwners.length > 0 ? currentOwners : [names.includes('tempo') ? 'tempo' : names[0]];
    return ofRelease.flatMap(({ id, app }) => (nameOwners.includes(app) ? [] : id));
  });
  return new Set(separated);
}
