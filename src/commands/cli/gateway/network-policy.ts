/**
 * `ringfence network-policy`: prints NetworkPolicies for the rings that a gateway would find with the given
 * configuration.
 */
import { stringify } from 'yaml';
import { EXIT } from '../../../base/process/exit.ts';
import { policiesFor } from '../../../modes/gateway/network-policy.ts';
import { surveyPods } from '../../../modes/gateway/survey.ts';
import { readGatewayFile } from '../config.ts';
import { openApi, readPods } from './dry-run.ts';

/**
 * Prints the NetworkPolicies on stdout, and lists the rings that get no policy on stderr. Rejects with a CliError on
 * failure. The exit code is 78 if `file` is not a gateway's configuration, and 1 if the API server does not respond.
 */
export async function printNetworkPolicies(file: string): Promise<number> {
  const gateway = readGatewayFile(file);
  const pods = await readPods(openApi(file, gateway), gateway);
  const rings = policiesFor(surveyPods(pods, gateway).rings, gateway);
  for (const { cluster, why } of rings) if (why !== undefined) process.stderr.write(`no policy: ${cluster} ${why}\n`);
  process.stdout.write(
    rings
      .flatMap(({ policies }) => policies.map((one) => `---\n${stringify(one, { aliasDuplicateObjects: false })}`))
      .join(''),
  );
  return EXIT.ok;
}
