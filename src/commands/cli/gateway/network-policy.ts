/**
 * `ringfence network-policy`: prints NetworkPolicies for the rings that a gateway would find with the given
 * configuration.
 */
import { stringify } from 'yaml';
import { EXIT } from '../../../base/process/exit.ts';
import { type PolicyOptions, policiesFor } from '../../../modes/gateway/network-policy.ts';
import { surveyPods } from '../../../modes/gateway/survey.ts';
import { readGatewayFile } from '../config.ts';
import { openApi, readPods } from './dry-run.ts';

/**
 * Either kind of policy does harm in the wrong namespace. The command always warns instead of looking for other
 * policies, because it cannot see those of a network plugin, and a wrong guess would close the app's own ports.
 */
const OPEN_PORTS_WARNING = [
  "warning: this policy allows traffic from anywhere to all of the members' ports except the gossip ports.",
  'NetworkPolicies are additive, so it overrides a default-deny policy and any other restriction of those ports.',
  'If another policy already selects these pods, use --gossip-only.',
];
const CLOSED_PORTS_WARNING = [
  "warning: this policy allows only gossip, and blocks the members' other ports unless another policy allows them.",
  'If no other policy selects these pods, omit --gossip-only.',
];

/**
 * Prints the NetworkPolicies on stdout, and lists the rings that get no policy on stderr. Rejects with a CliError on
 * failure. The exit code is 78 if `file` is not a gateway's configuration, and 1 if the API server does not respond.
 */
export async function printNetworkPolicies(file: string, options: PolicyOptions): Promise<number> {
  const gateway = readGatewayFile(file);
  const pods = await readPods(openApi(file, gateway), gateway);
  const rings = policiesFor(surveyPods(pods, gateway).rings, gateway, options);
  for (const { cluster, why } of rings) if (why !== undefined) process.stderr.write(`no policy: ${cluster} ${why}\n`);
  const policies = rings.flatMap((ring) => ring.policies);
  const warning = options.gossipOnly ? CLOSED_PORTS_WARNING : OPEN_PORTS_WARNING;
  if (policies.length > 0) process.stderr.write(`${warning.join('\n')}\n`);
  // Each document has the warning, because the documents may be saved as separate files.
  const comment = warning.map((line) => `# ${line}\n`).join('');
  const documents = policies.map((policy) => `---\n${comment}${stringify(policy, { aliasDuplicateObjects: false })}`);
  process.stdout.write(documents.join(''));
  return EXIT.ok;
}
