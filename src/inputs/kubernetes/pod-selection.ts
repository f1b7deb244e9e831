/**
 * The pods that a sidecar allows (`admit.pods`). By default, the sidecar uses the API server and the namespace of the
 * pod in which it runs.
 */

import type { Clock } from '../../base/process/clock.ts';
import { readOrEmpty } from '../../base/process/files.ts';
import { ACCOUNT_FOLDER, type ApiSettings, createApi, type KubernetesApi, settingsInPod } from './api.ts';

export interface PodSelection {
  /** Label selectors, at least one of which must match. */
  readonly selector: readonly string[];
  /** If empty, this pod's namespace is used. */
  readonly namespaces: readonly string[];
  readonly api?: ApiSettings | undefined;
}

/** Describes a selection, as in "app=tempo in traces". */
export function selectionText({ selector, namespaces }: PodSelection): string {
  const where = namespaces.length === 0 ? 'its own namespace' : namespaces.join(', ');
  // Sanitise the text, because a selector's value list may contain any character.
  return `${selector.join(' or ')} in ${where}`.replace(/[^\x20-\x7e]/g, '?');
}

/** Returns the API client and the namespaces for a selection, or why they cannot be determined. Sends no request. */
export function openSelection(
  selection: PodSelection,
  clock: Clock,
  env: NodeJS.ProcessEnv = process.env,
  folder: string = ACCOUNT_FOLDER,
): { readonly api: KubernetesApi; readonly namespaces: readonly string[] } | { readonly why: string } {
  const settings = selection.api ?? settingsInPod(env, folder);
  if (settings === undefined)
    return { why: "the API server's address is unknown outside a pod: set admit.pods.api.server" };
  const api = createApi(settings, clock);
  if (selection.namespaces.length > 0) return { api, namespaces: selection.namespaces };
  const file = `${folder}/namespace`;
  const own = readOrEmpty(file).trim();
  if (own !== '') return { api, namespaces: [own] };
  const how = selection.api === undefined ? 'set automountServiceAccountToken: true' : 'set admit.pods.namespaces';
  return { why: `the namespace of this pod cannot be read from ${file}: ${how}` };
}
