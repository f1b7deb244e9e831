/**
 * `ringfence network-policy`: prints NetworkPolicies for the rings that a gateway would find with the given
 * configuration.
 */
import { stringify } from 'yaml';
import { EXIT } from '../../../base/process/exit.ts';
import { listPodPorts } from '../../../inputs/kubernetes/declared-ports.ts';
import { surveyPods } from '../../../modes/gateway/members/survey.ts';
import { policiesFor, portLimitWarning } from '../../../modes/gateway/network-policy.ts';
import { withLargePages } from '../../check/large-lists.ts';
import { expectGateway, readConfigFile } from '../config.ts';
import { exitOnApiError, openApi, readPods } from './dry-run.ts';

/**
 * Either kind of policy does harm in the wrong namespace. The command always warns instead of looking for other
 * policies, because it cannot see those of a network plugin, and a wrong guess would close the app's own ports.
 */
const OPEN_PORTS_WARNING = [
  "warning: this policy allows traffic from anywhere to all of the members' ports except the gossip ports.",
  'NetworkPolicies are additive, so it overrides a default-deny policy and any other restriction of those ports.',
  'If another policy already selects these pods, use --gossip-only.',
  'A network plugin without endPort, such as Cilium before 1.16, ignores the ranges. Add any port that the pods do not declare.',
];
const CLOSED_PORTS_WARNING = [
  "warning: this policy allows only gossip, and blocks the members' other ports unless another policy allows them.",
  'If no other policy selects these pods, omit --gossip-only.',
];

/**
 * Prints the NetworkPolicies on stdout, and lists the rings that get no policy on stderr. Rejects with a CliError on
 * failure. The exit code is 78 if `file` is not a gateway's configuration, and 1 if the API server does not respond.
 */
export async function printNetworkPolicies(
  file: string,
  { gossipOnly }: { readonly gossipOnly: boolean },
): Promise<number> {
  const config = readConfigFile(file);
  const gateway = expectGateway(file, config);
  const api = withLargePages(openApi(file, gateway));
  const survey = surveyPods(await readPods(api, gateway), gateway);
  const namespaces = survey.rings.flatMap(({ members }) => members.map(({ pod }) => pod.namespace));
  const pods = gossipOnly ? [] : await exitOnApiError(listPodPorts(api, namespaces));
  const rings = policiesFor(survey.rings, gateway, { gossipOnly, pods, adminPort: config.admin.address.port });
  for (const { cluster, why } of rings) if (why !== undefined) process.stderr.write(`no policy: ${cluster} ${why}\n`);
  const policies = rings.flatMap((ring) => ring.policies);
  const warning = gossipOnly ? CLOSED_PORTS_WARNING : OPEN_PORTS_WARNING;
  if (policies.length > 0) process.stderr.write(`${warning.join('\n')}\n`);
  for (const policy of policies) {
    const { namespace, name } = policy.metadata;
    const overLimit = portLimitWarning(policy);
    if (overLimit !== undefined) process.stderr.write(`${namespace}/${name}: ${overLimit}\n`);
    // Each document has the warnings, because the documents may be saved as separate files.
    const lines = overLimit === undefined ? warning : [...warning, overLimit];
    const comment = lines.map((line) => `# ${line}\n`).join('');
    process.stdout.write(`---\n${comment}${stringify(policy, { aliasDuplicateObjects: false })}`);
  }
  return EXIT.ok;
}
