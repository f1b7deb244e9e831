/**
 * `ringfence gateway --remove`: removes all kernel rules that gateways left in a node's network namespaces, so that all
 * gossip passes again. With `--allow-all` instead, the rules stay but stop filtering.
 */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import { allowAllGossip, removeGatewayRules } from '../../../modes/gateway/guard/guard.ts';
import { openPodKernel } from '../../../modes/gateway/node/pod-kernel.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';
import { callAdmin } from '../client/admin.ts';
import { loadCalls } from './run.ts';

/** How many namespaces are processed concurrently. Each needs child processes to read and change its rules. */
const AT_ONCE = 4;
/**
 * The error codes that mean a file is not a network namespace: either the namespace was deleted with its pod, or the
 * file never was one.
 */
const NO_NAMESPACE: ReadonlySet<unknown> = new Set(['ENOENT', 'EINVAL']);

/** The timeout for a gateway to remove the rules of all its pods. */
const RETIRE_MS = 30_000;

const ACTIONS = {
  remove: { change: removeGatewayRules, verb: 'remove', done: 'removed gateway rules from' },
  allowAll: { change: allowAllGossip, verb: 'change', done: 'gateway rules now pass all gossip in' },
} as const;

/** Resolves with 0 if all rules were changed. Otherwise it lists the namespaces that failed, and resolves with 1. */
export async function changeNodeRules(directory: string, action: keyof typeof ACTIONS): Promise<number> {
  const { change, verb, done } = ACTIONS[action];
  const calls = await loadCalls();
  if (action === 'remove') await retireGateway();
  const names = readNames(directory);
  const failed: string[] = [];
  let changed = 0;
  await inLanes(names, AT_ONCE, async (name) => {
    try {
      if (await change(openPodKernel(calls, join(directory, name)))) changed++;
    } catch (error) {
      if (NO_NAMESPACE.has((error as NodeJS.ErrnoException).code)) return;
      failed.push(`ringfence: could not ${verb} the rules in ${name}: ${oneLine((error as Error).message)}`);
    }
  });
  process.stdout.write(`${done} ${changed} of ${names.length} network namespaces\n`);
  for (const line of failed) process.stderr.write(`${line}\n`);
  return failed.length === 0 ? EXIT.ok : EXIT.failure;
}

/** A gateway that is not retired would reinstall the rules that this command removes. */
async function retireGateway(): Promise<void> {
  try {
    await callAdmin({ admin: DEFAULT_ADMIN, path: '/api/v1/retire', body: {}, timeoutMs: RETIRE_MS });
    process.stdout.write('the gateway on this node has released all pods, and will not fence any until it restarts\n');
  } catch {
    // Either no gateway runs here, or the gateway could not remove all of its rules. The caller removes any rules that
    // are left.
  }
}

function readNames(directory: string): readonly string[] {
  try {
    return readdirSync(directory);
  } catch (cause) {
    const why = `cannot read ${directory}: set --netns to the directory where the container runtime keeps network namespaces`;
    throw new CliError(EXIT.failure, [`ringfence: ${why}`], { cause });
  }
}
