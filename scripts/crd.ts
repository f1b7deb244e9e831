/** The CRD of GossipRing, made from the schemas by which the gateways read its spec and status. */
import { stringify } from 'yaml';
import * as z from 'zod';
import { ringSpecSchema } from '../src/inputs/config/ring-spec.ts';
import { RING_KIND } from '../src/inputs/kubernetes/gossip-ring.ts';
import { statusSchema } from '../src/modes/leader/status.ts';

type Schema = Readonly<Record<string, unknown>>;

/** Kubernetes takes only a part of JSON Schema, and refuses unknown fields by itself. The gateways check the rest, and report it in a condition. */
function structural({
  type,
  description,
  enum: values,
  maxItems,
  maxLength,
  items,
  properties,
  required,
}: Schema): Schema {
  const parts = properties && Object.entries(properties).map(([name, one]) => [name, structural(one)]);
  return {
    type,
    description: description || undefined,
    ...{ enum: values, maxItems, maxLength, required },
    items: items && structural(items as Schema),
    properties: parts && Object.fromEntries(parts as [string, Schema][]),
    'x-kubernetes-preserve-unknown-fields': type === 'object' && properties === undefined ? true : undefined,
  };
}

const column = (name: string, type: string, path: string, priority?: number) => ({
  name,
  type,
  jsonPath: path,
  priority,
});

export function renderCrd(): string {
  const [group, version] = RING_KIND.apiVersion.split('/');
  const [spec, status] = [ringSpecSchema, statusSchema].map((one) => structural(z.toJSONSchema(one, { io: 'input' })));
  const description =
    'A memberlist ring behind Ringfence gateways. The gateways make the object and write its status; its spec is yours.';
  const crd = {
    apiVersion: 'apiextensions.k8s.io/v1',
    kind: 'CustomResourceDefinition',
    metadata: {
      name: `gossiprings.${group}`,
      // Deleting the CRD would delete every spec.
      annotations: { 'helm.sh/resource-policy': 'keep', 'argocd.argoproj.io/sync-options': 'Prune=false,Delete=false' },
    },
    spec: {
      group,
      scope: 'Namespaced',
      names: { kind: RING_KIND.kind, plural: 'gossiprings', singular: 'gossipring', shortNames: ['gring'] },
      versions: [
        {
          name: version,
          served: true,
          storage: true,
          subresources: { status: {} },
          additionalPrinterColumns: [
            column('App', 'string', '.status.app'),
            column('Members', 'integer', '.status.members'),
            column('Fenced', 'integer', '.status.fenced'),
            column('Stage', 'string', '.status.stage'),
            column('Foreign', 'integer', '.status.foreign'),
            column('Verdict', 'string', '.status.verdict'),
            column('Age', 'date', '.metadata.creationTimestamp'),
            column('Goal', 'string', '.status.goal', 1),
            column('Source', 'string', '.status.goalSource', 1),
            column('Message', 'string', '.status.conditions[?(@.type=="Ready")].message', 1),
          ],
          schema: { openAPIV3Schema: { type: 'object', description, properties: { spec, status } } },
        },
      ],
    },
  };
  return `# Made by \`npm run docs\`.\n${stringify(crd, { lineWidth: 0, aliasDuplicateObjects: false })}`;
}
