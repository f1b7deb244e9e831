/** The chart's objects with its default values, as files of deploy/kustomize. There the configuration is a file of its own. */
import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { type Document, parseAllDocuments, type YAMLMap, type YAMLSeq } from 'yaml';

const MANAGED_BY = 'app.kubernetes.io/managed-by';
/** deploy/kustomize/image-fields.yaml makes kustomize treat this annotation as an image. */
const IMAGE_ANNOTATION = 'ringfence.dev/image';
/** The oldest version that runs the webhook. Helm's default depends on its own version. */
const KUBERNETES_VERSION = '1.28.0';

/** `helm`: the program. Each file by its name. */
export function renderBase(helm: string): Readonly<Record<string, string>> {
  const chart = fileURLToPath(new URL('../deploy/chart', import.meta.url));
  const values = ['--namespace', 'ringfence', '--kube-version', KUBERNETES_VERSION];
  const text = execFileSync(helm, ['template', 'ringfence', chart, ...values], { encoding: 'utf8' });
  const portable = text
    .replaceAll(/^# Source: .*\n/gm, '')
    // A kustomization's `namespace` rewrites neither the value of a variable nor a namespaceSelector.
    .replace('ringfence-await.ringfence.svc', 'ringfence-await.$(POD_NAMESPACE).svc')
    .replace(/^.*metadata\.name, operator: In, values: \["ringfence"\].*\n/m, '');
  const objects = parseAllDocuments(portable) as Document[];
  const config = objects.find((one) => one.get('kind') === 'ConfigMap');
  const others = objects.filter((one) => one !== config);
  for (const one of others) {
    one.commentBefore = null;
    if (one.hasIn(['metadata', 'labels'])) one.deleteIn(['metadata', 'labels', MANAGED_BY]);
    if (one.get('kind') === 'Deployment') moveImageToAnnotation(one);
    if (!one.hasIn(['spec', 'template'])) continue;
    one.deleteIn(['spec', 'template', 'metadata', 'labels', MANAGED_BY]);
    one.deleteIn(['spec', 'template', 'metadata', 'annotations', 'checksum/config']);
  }
  return {
    'gateway.yaml': `# Made of deploy/chart by \`npm run kustomize\`.\n${others.map((one) => one.toString({ lineWidth: 0 })).join('')}`,
    'ringfence.yaml': String(config?.getIn(['data', 'ringfence.yaml'])),
  };
}

/** Kustomize cannot select one variable. A rule for all of them would also rewrite those of the user's other Deployments. */
function moveImageToAnnotation(webhook: Document): void {
  const { items } = webhook.getIn(['spec', 'template', 'spec', 'containers', 0, 'env']) as YAMLSeq<YAMLMap>;
  const variable = items.find((one) => one.get('name') === 'RINGFENCE_IMAGE') as YAMLMap;
  webhook.setIn(['spec', 'template', 'metadata', 'annotations', IMAGE_ANNOTATION], variable.get('value'));
  variable.delete('value');
  variable.set('valueFrom', { fieldRef: { fieldPath: `metadata.annotations['${IMAGE_ANNOTATION}']` } });
}
