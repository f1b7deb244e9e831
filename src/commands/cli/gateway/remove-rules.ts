/** `ringfence gateway --remove`: takes away every kernel rule that gateways left in the network namespaces of a node, so that all gossip passes again. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import { removeGatewayRules } from '../../../modes/gateway/guard.ts';
import { openPodKernel } from '../../../modes/gateway/node/pod-kernel.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';
import { callAdmin } from '../client/admin.ts';
import { loadCalls } from './run.ts';

/** Each starts children that read and change the rules. */
const AT_ONCE = 4;
/** The errors for a file whose namespace has gone with its pod, or that never was a namespace. */
const NO_NAMESPACE: ReadonlySet<unknown> = new Set(['ENOENT', 'EINVAL']);

/** How long a gateway may take to remove the rules of all its pods, ms. */
const RETIRE_MS = 30_000;

/** Resolves with 0 when none is left, and with 1 when some could not be removed, which are named. */
export async function removeNodeRules(directory: string): Promise<number> {
  const calls = await loadCalls();
  await retireGateway();
  const names = readNames(directory);
  const failed: string[] = [];
  let removed = 0;
  await inLanes(names, AT_ONCE, async (name) => {
    try {
      if (await removeGatewayRules(openPodKernel(calls, join(directory, name)))) removed++;
    } catch (error) {
      if (NO_NAMESPACE.has((error as NodeJS.ErrnoException).code)) return;
      failed.push(`ringfence: the rules in ${name} stay: ${oneLine((error as Error).message)}`);
    }
  });
  process.stdout.write(`removed the rules of gateways from ${removed} of ${names.length} network namespaces\n`);
  for (const line of failed) process.stderr.write(`${line}\n`);
  return failed.length === 0 ? EXIT.ok : EXIT.failure;
}

/** A gateway that runs beside this command would install rules again, so it is told to stop first. */
async function retireGateway(): Promise<void> {
  try {
    await callAdmin({ admin: DEFAULT_ADMIN, path: '/api/v1/retire', body: {}, timeoutMs: RETIRE_MS });
    process.stdout.write('the gateway here has released all pods, until it is started again\n');
  } catch {
    // No gateway runs here, or it could not remove everything. What is left is removed now.
  }
}

function readNames(directory: string): readonly string[] {
  try {
    return readdirSync(directory);
  } catch (cause) {
    const why = `${directory} cannot be read: --netns says where the container runtime keeps network namespaces`;
    throw new CliError(EXIT.failure, [`ringfence: ${why}`], { cause });
  }
}
