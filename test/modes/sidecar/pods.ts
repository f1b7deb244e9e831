/** Pods and manifests for the tests of this room. */
import { parseAllDocuments, stringify } from 'yaml';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { ConfigFile } from '../../../src/inputs/config/schema.ts';
import type { PatchOperation } from '../../../src/modes/sidecar/changes.ts';
import {
  type ManifestOptions,
  type RewriteResult,
  rewriteManifests,
} from '../../../src/modes/sidecar/manifests/manifests.ts';

// biome-ignore lint/suspicious/noExplicitAny: each test reads what it needs
export type Json = any;

export const OPTIONS = { image: 'registry.example/ringfence:1' };
export const LABELS = { 'app.kubernetes.io/instance': 'tempo', 'app.kubernetes.io/part-of': 'memberlist' };
export const APP = { name: 'app', image: 'app', ports: [{ name: 'http-memberlist', containerPort: 7946 }] };

/** An annotation without a prefix gets ours. */
export function member(annotations: object = {}, spec: object = {}, labels: object = LABELS): Json {
  const named = Object.entries(annotations).map(([key, value]) => [
    key.includes('/') ? key : `ringfence.dev/${key}`,
    value,
  ]);
  return {
    metadata: { labels, ...(named.length > 0 && { annotations: Object.fromEntries(named) }) },
    spec: { containers: [APP], ...spec },
  };
}

export const KINDS = ['Pod', 'Deployment', 'StatefulSet', 'DaemonSet', 'ReplicaSet', 'Job', 'CronJob'];

export function workload(template: Json = member(), kind = 'Deployment', metadata: object = { name: 'one' }): Json {
  if (kind === 'Pod') return { apiVersion: 'v1', kind, ...template, metadata: { ...metadata, ...template.metadata } };
  const spec = kind === 'CronJob' ? { jobTemplate: { spec: { template } } } : { template };
  return { apiVersion: kind.endsWith('Job') ? 'batch/v1' : 'apps/v1', kind, metadata, spec };
}

export function podOf(object: Json): Json {
  return object.spec?.jobTemplate?.spec.template ?? object.spec?.template ?? object;
}

/** The configuration as the fence in `pod` reads it. */
export function configOf(pod: Json, env: Record<string, string> = {}): ConfigFile {
  return parseConfig(pod.metadata.annotations['ringfence.dev/config'], 'config', { NAMESPACE: 'traces', ...env }).file;
}

export function rewrite(input: string | Json[], options: Partial<ManifestOptions> = {}): RewriteResult {
  const text = typeof input === 'string' ? input : input.map((one) => stringify(one, { version: '1.1' })).join('---\n');
  return rewriteManifests([{ name: 'in.yaml', text }], { ...OPTIONS, ...options });
}

export function objectsOf(text: string): Json[] {
  return parseAllDocuments(text, { version: '1.1', uniqueKeys: false }).flatMap((document) => {
    if (document.errors[0] !== undefined) throw document.errors[0];
    const value = document.toJS();
    return value?.items ?? value ?? [];
  });
}

export function applyPatch(value: unknown, patch: readonly PatchOperation[]): Json {
  const holder: Json = JSON.parse(JSON.stringify({ '': value }));
  for (const operation of patch) {
    const keys = operation.path.split('/').map((key) => key.replaceAll('~1', '/').replaceAll('~0', '~'));
    const last = keys.pop() ?? '';
    const parent = keys.reduce((node, key) => node[key], holder);
    const added = operation.op === 'remove' ? [] : [operation.value];
    if (Array.isArray(parent)) parent.splice(Number(last), operation.op === 'add' ? 0 : 1, ...added);
    else if (operation.op === 'remove') delete parent[last];
    else parent[last] = operation.value;
  }
  return holder[''];
}

/** A headless Service that lists the members. */
export const service = (spec: object = {}, metadata: object = {}) => ({
  apiVersion: 'v1',
  kind: 'Service',
  metadata: { name: 'ring', ...metadata },
  spec: { clusterIP: 'None', publishNotReadyAddresses: true, selector: LABELS, ports: [{ port: 7946 }], ...spec },
});

export const kinds = (text: string) => objectsOf(text).map(({ kind }) => kind);
