/** The Role and RoleBinding that let a sidecar watch pods, which it must do if its allowlist uses `admit.pods`. */

import { valueAt } from '../../../inputs/config/file/fields.ts';
import { textOf } from '../../../inputs/kubernetes/fields.ts';
import { RELEASE_LABEL } from '../../gateway/members/known-apps.ts';
import { type ManifestFields, withValue } from '../changes.ts';
import { annotationOf, RECORD_ANNOTATION } from '../pod-parts.ts';
import { blockText } from './block-edits.ts';
import { isJson, type Manifest } from './documents.ts';
import { editManifest } from './edit.ts';
import { indentOf } from './flow-edits.ts';
import { type KubernetesObject, objectsIn } from './objects.ts';
import { lineEndOf } from './source.ts';
import type { Workload } from './workloads.ts';

const RBAC = 'rbac.authorization.k8s.io';

export function rolesFor({
  object: { name: workload, namespace },
  target: { spec, pod },
}: Workload): KubernetesObject[] {
  const account = textOf(spec['serviceAccountName']) || textOf(spec['serviceAccount']) || 'default';
  // Two Helm releases may share a service account, but Helm does not let them own the same object. So the Role's name
  // includes the Helm release.
  const name = `ringfence:${pod.labels[RELEASE_LABEL] ?? workload}:${account}`;
  const place = namespace === undefined ? {} : { namespace };
  const metadata = { name, ...place, annotations: { [RECORD_ANNOTATION]: '{}' } };
  const make = (kind: string, fields: ManifestFields) =>
    objectsIn({ apiVersion: `${RBAC}/v1`, kind, metadata, ...fields }, -1);
  return [
    ...make('Role', { rules: [{ apiGroups: [''], resources: ['pods'], verbs: ['get', 'list', 'watch'] }] }),
    ...make('RoleBinding', {
      roleRef: { apiGroup: RBAC, kind: 'Role', name },
      subjects: [{ kind: 'ServiceAccount', name: account, ...place }],
    }),
  ];
}

export function isInjectedRole({ type, value }: KubernetesObject): boolean {
  return type.startsWith(`${RBAC}/`) && annotationOf(value, RECORD_ANNOTATION) !== undefined;
}

/**
 * Returns the text of `manifest` without `objects`. Each object is either the whole document, or an item of the List in
 * the document.
 */
export function textWithout(manifest: Manifest, objects: readonly KubernetesObject[]): string {
  if (objects.some(({ path }) => path.length === 0)) return '';
  return objects.reduceRight((rest, { path }) => {
    const items = valueAt(rest.value, path.slice(0, -1)) as unknown[];
    return editManifest(rest, withValue(rest.value, path.slice(0, -1), items.toSpliced(Number(path.at(-1)), 1)));
  }, manifest).text;
}

/** Renders `objects` as additional documents, in the format (JSON or YAML) of `manifests`. */
export function textAfter(manifests: readonly Manifest[], objects: readonly KubernetesObject[]): string {
  const first = manifests[0]?.text ?? '';
  const asJson = manifests.every(({ text }) => isJson(text));
  const texts = objects.map(({ value }) =>
    asJson ? `${JSON.stringify(value, null, indentOf(first))}\n` : `---\n${blockText(value)}`,
  );
  return texts.join('').replaceAll('\n', lineEndOf(first));
}
