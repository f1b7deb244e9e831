/** Resolves the kubeconfig context. */

import { settingsInPod } from '../../inputs/kubernetes/api.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { overridesCluster, type Target } from '../check/target.ts';
import { KubectlError, queryKubectl } from './kubectl.ts';
import { pluginError } from './messages.ts';

/**
 * The cluster that a plugin command works on. The plugin resolves the context once, and passes it to every kubectl
 * call. Running `kubectl config use-context` in another terminal therefore cannot redirect the command. `context` is
 * undefined only in a pod, where kubectl uses the service account, or if other flags select the cluster.
 */
export interface Cluster extends Target {
  readonly defaultNamespace?: string | undefined;
}

/** Determines which kubeconfig context to use. Rejects with a CliError if there is no usable context. */
export async function resolveCluster(target: Target): Promise<Cluster> {
  const { kubeconfig, context: requested } = target;
  const config = fieldsOf(JSON.parse(await readKubeconfig(kubeconfig)));
  const contexts = listOf(config['contexts']).map(fieldsOf);
  const context = requested ?? textOf(config['current-context']);
  if (context === '' && overridesCluster(target)) return target;
  if (contexts.length === 0) {
    if (requested === undefined && settingsInPod(process.env) !== undefined) return target;
    if (kubeconfig !== undefined) throw pluginError(`${kubeconfig} is missing or has no context. Check --kubeconfig`);
    throw pluginError('no kubeconfig with a context was found. Pass one with --kubeconfig FILE, or set KUBECONFIG');
  }
  const entry = contexts.find(({ name }) => name === context);
  if (entry === undefined) {
    const problem = context === '' ? 'no context is selected' : `the kubeconfig has no context named ${context}`;
    throw pluginError(`${problem}. Pass one of these with --context: ${contexts.map(({ name }) => name).join(', ')}`);
  }
  return { ...target, context, defaultNamespace: textOf(fieldsOf(entry['context'])['namespace']) || undefined };
}

async function readKubeconfig(kubeconfig: string | undefined): Promise<string> {
  try {
    return await queryKubectl({ kubeconfig }, ['config', 'view', '--output=json']);
  } catch (error) {
    if (!(error instanceof KubectlError)) throw error;
    throw pluginError(`cannot read the kubeconfig: ${error.message}. Check --kubeconfig and KUBECONFIG`);
  }
}

export function describeCluster({ context, cluster, server }: Cluster): string {
  if (server !== undefined) return `server ${server}`;
  if (cluster !== undefined) return `cluster ${cluster}`;
  return context === undefined ? "this pod's cluster" : `context ${context}`;
}
