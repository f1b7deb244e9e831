/** `ringfence network-policy`: prints NetworkPolicies for the rings that a gateway's configuration finds. */
import { stringify } from 'yaml';
import { EXIT } from '../../../base/process/exit.ts';
import { policiesFor } from '../../../modes/gateway/network-policy.ts';
import { surveyPods } from '../../../modes/gateway/survey.ts';
import { readGatewayFile } from '../config.ts';
import { openApi, readPods } from './dry-run.ts';

/**
 * Rejects with a CliError: 78 when `file` is not a gateway's configuration, 1 when the API server does not answer. Rings without a policy are named on
 * stderr.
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
