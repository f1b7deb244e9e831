/**
 * Messages suggest `ringfence` commands as they run beside a fence. The readers of a GossipRing or of the kubectl
 * plugin are outside the cluster, so their copy of a message gets a kubectl command instead. Pure.
 */

import { shellWord } from '../../core/protocol/codec/text.ts';

/** The environment variable in which the plugin tells a gateway's command how the user has called the plugin. */
export const PROGRAM_VARIABLE = 'RINGFENCE_PROGRAM';

/** The start of a command that any gateway can run. The other commands say on which node to run them. */
const RING_COMMAND = /(?<!kubectl )(?:kubectl exec -n \S+ ds\/\S+ -- )?\bringfence (?=rejoin |stage \w+ --fleet )/g;

/** The plugin's flags that select the cluster. Those that select the installation follow them. */
const CLUSTER_FLAGS = /^kubectl ringfence(.*?)(?: -n \S+)?(?: --release \S+)?$/s;
const POD_COMMAND = /\bkubectl(?= exec -n \S+ POD -- )/g;

/** Says where to run such a command, unless it is a kubectl command. */
export const IN_ANY_GATEWAY = " in any gateway's pod";

/** The start of a command for one particular gateway. The text around it must say which one POD is. */
export function podProgram(namespace: string): string {
  return `kubectl exec -n ${shellWord(namespace)} POD -- ringfence`;
}

export function execProgram(namespace: string, daemonSet: string): string {
  return `kubectl exec -n ${namespace} ds/${daemonSet} -- ringfence`;
}

/** Makes the commands in `text` start with `program`. A command for one gateway gets only its cluster. */
export function withProgram(text: string, program: string): string {
  const clusterFlags = CLUSTER_FLAGS.exec(program)?.[1] ?? '';
  return text
    .replace(RING_COMMAND, () => `${program} `)
    .replace(POD_COMMAND, () => `kubectl${clusterFlags}`)
    .replace(IN_ANY_GATEWAY, '');
}

/** Applies `withProgram` to every string in JSON data. */
export function allWithProgram<Data>(data: Data, program: string): Data {
  const rewrite = (_key: string, value: unknown) => (typeof value === 'string' ? withProgram(value, program) : value);
  return JSON.parse(JSON.stringify(data), rewrite) as Data;
}
