/** What the emergency command and `off` run in gateway pods. All of it also works with gateways of 0.4.0. */

import * as z from 'zod';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { parseJson } from '../../../base/process/json.ts';
import { type FleetChange, fleetChangeSchema } from '../../../control/api/fleet-change.ts';
import { BRIEF_ADOPTION_PATH } from '../../../control/api/peer-fence.ts';
import { isIntact, readResponse } from '../../../control/api/read.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';
import { SIGNATURE_SCHEME, signedText } from '../../../report/admin/signed-text.ts';
import { withDeadline } from '../../check/deadline.ts';
import type { Target } from '../../check/target.ts';
import { readFenceResults } from '../../cli/client/stage-results.ts';
import { execArgs } from '../exec.ts';
import { collectKubectl, errorOf, runKubectlWithin } from '../kubectl.ts';
import { ADMIN_PORT } from '../probe.ts';
import { PROBE_MAX_MS } from '../search.ts';

/** A survey ends when no further gateway has responded for this long. */
export const SURVEY_SILENCE_MS = 1_000;
/** How many gateways a survey queries at a time. This stays below the default limit on open files. */
const SURVEY_LANES = 256;
/** The timeout of a survey, including kubectl. The gateways that it would have covered are then contacted directly. */
const SURVEY_MAX_MS = 5_000;
/** The timeout of the `--fleet` command, including kubectl. The command itself needs at most five seconds. */
const FLEET_MAX_MS = 15_000;
const RETRY = { attempts: 10, delayMs: 200 } as const;

const { pathname, searchParams } = new URL(BRIEF_ADOPTION_PATH, DEFAULT_ADMIN);
/** The script fills in the time and the audience. */
const SIGNED_READ = signedText({ method: 'GET', path: pathname, query: searchParams, audience: 'HOST' }, Number.NaN);

/**
 * A fence refuses while another stage change is in progress, so `lower` retries. Loopback needs no write token. Reads
 * of other gateways are signed, because each of them would otherwise ask the API server who the client is.
 */
const FUNCTIONS = `
  function signRead(host) {
    const { GATEWAY_TOKENS_FILE: file = '', RINGFENCE_TOKEN = '' } = process.env;
    const [token] = fs.existsSync(file) ? fs.readFileSync(file, 'utf8').split('\\n') : [RINGFENCE_TOKEN];
    const atMs = Date.now();
    const text = ${JSON.stringify(SIGNED_READ)}.replace('NaN', atMs).replace('HOST', host);
    const seal = process.getBuiltinModule('crypto').createHmac('sha256', token).update(text).digest('hex');
    return { authorization: ['${SIGNATURE_SCHEME}', atMs, seal].join(' ') };
  }
  async function call(host, path, body) {
    const headers = { 'content-type': 'application/json', ...(host !== '127.0.0.1' && signRead(host)) };
    const request = http.request({ host, port: ${ADMIN_PORT}, path, method: body ? 'POST' : 'GET', headers, agent: false });
    const [response] = await events.once(request.on('error', () => {}).end(body && JSON.stringify(body)), 'response');
    const answer = JSON.parse(Buffer.concat(await response.toArray()));
    if (response.statusCode !== 200) throw new Error(answer.error);
    return answer;
  }
  async function retry(attempt, isDone) {
    for (let left = ${RETRY.attempts}; ; left--) {
      const result = await attempt();
      if (left === 1 || isDone(result)) return result;
      await timers.promises.setTimeout(${RETRY.delayMs});
    }
  }
  async function read(host = '127.0.0.1') {
    const { node, isOff, fences } = await call(host, '${BRIEF_ADOPTION_PATH}');
    const rings = [...new Set(fences.map((fence) => fence.cluster))].map((name) => {
      const all = fences.filter((fence) => fence.cluster === name);
      const isLowered = all.every(({ stage, origin }) => stage === 'observe' && origin === 'api');
      return { name, key: all[0].ringKey, isLowered };
    });
    return { node, isOff, rings };
  }
  async function lower(rings, query) {
    const request = (label) => call('127.0.0.1', '/api/v1/stage' + query, { label, stage: 'observe', force: true });
    const isFinal = ({ fences }) => fences.every((fence) => fence.final !== false);
    const changes = await Promise.all(rings.map(({ key }) => retry(() => request(key), isFinal)));
    return changes.flatMap(({ fences }) => fences);
  }`;

const SURVEY = `
  const waiting = input.values();
  const reports = {};
  await new Promise((resolve) => {
    const silence = setTimeout(resolve, ${SURVEY_SILENCE_MS});
    const lane = async () => {
      for (const address of waiting) {
        reports[address] = await read(address).catch(() => undefined);
        if (reports[address] !== undefined) silence.refresh();
      }
    };
    Promise.all(Array.from({ length: ${SURVEY_LANES} }, lane)).then(resolve);
  });
  return reports;`;

/**
 * `?fleet` records the change as a `--fleet` command, so the leader adopts it when it is reachable again. The time
 * comes from the node, because a workstation's clock that is ahead would make the gateways refuse later commands.
 */
const LOWER_RING = `
  const report = await read();
  const rings = report.rings.filter(({ name }) => name === input);
  return { ...report, fences: await lower(rings, '?fleet=' + Date.now()) };`;

/** This records no command, so the rings advance again after `on`. */
const LOWER_UNLESS_OFF = `
  const report = await retry(read, ({ isOff }) => isOff);
  return { ...report, fences: await lower(report.isOff ? [] : report.rings, '') };`;

const reportSchema = z.object({
  node: z.string(),
  /** Whether the gateway has seen that its installation is off. */
  isOff: z.boolean().optional(),
  /** `isLowered` means that a command has lowered the ring. Otherwise it could advance, even if it is at `observe`. */
  rings: z.array(z.object({ name: z.string(), isLowered: z.boolean() })),
});
export type GatewayReport = z.output<typeof reportSchema>;

/** `fences` has the responses to the stage requests. */
export type GatewayChange = GatewayReport & { readonly fences: readonly FenceResult[] };

/** Queries `pods` from the gateway `from`, which is fast at any scale. Resolves with those that have responded. */
export async function survey(target: Target, from: Pod, pods: readonly Pod[]): Promise<Map<Pod, GatewayReport>> {
  const addresses = pods.flatMap(({ addresses: [address] }) => address ?? []);
  const output = await runScript(target, from, SURVEY, addresses, SURVEY_MAX_MS).catch(() => ({}));
  const reports = new Map<Pod, GatewayReport>();
  for (const pod of pods) {
    const report = reportSchema.safeParse(fieldsOf(output)[pod.addresses[0] ?? '']).data;
    // The address may have passed to another pod.
    if (report !== undefined && report.node === pod.node) reports.set(pod, report);
  }
  return reports;
}

/** Lowers `ring` in one gateway, or else all rings unless the gateway is off. Rejects without a valid response. */
export async function lowerInGateway(target: Target, pod: Pod, ring?: string): Promise<GatewayChange> {
  const output = await runScript(target, pod, ring === undefined ? LOWER_UNLESS_OFF : LOWER_RING, ring ?? null);
  const report = reportSchema.safeParse(output).data;
  const fences = readFenceResults(output);
  if (report === undefined || fences === undefined) throw new Error('its response is invalid');
  return { ...report, fences };
}

/** Unlike `ringfence gateway --remove`, this leaves another installation's rules alone. */
export function retireGateway(target: Target, pod: Pod): Promise<unknown> {
  return runScript(target, pod, "return call('127.0.0.1', '/api/v1/retire', {});", null);
}

/** Rejects if the command did not get as far as contacting the members. */
export async function runFleetCommand(target: Target, pod: Pod, ring: string): Promise<FleetChange> {
  const command = ['ringfence', 'stage', '--fleet', `--ring=${ring}`, 'observe', '--force', '--json'];
  const run = (deadline: AbortSignal) => collectKubectl(target, execArgs(pod, [], command), deadline);
  const { stdout, stderr } = await withDeadline(SYSTEM_CLOCK, FLEET_MAX_MS, run);
  const change = readResponse(fleetChangeSchema, parseJson(stdout));
  if (change !== undefined && isIntact(change)) return change;
  throw stderr.hasRemoteExitCode() ? new Error(stderr.text()) : errorOf(stderr);
}

/**
 * `input` goes through standard input, because the arguments of an `exec` are part of its URL. The script has its own
 * timeout, because stopping kubectl does not stop a process in the pod.
 */
async function runScript(
  target: Target,
  pod: Pod,
  body: string,
  input: unknown,
  maxMs = PROBE_MAX_MS,
): Promise<unknown> {
  const script = `${FUNCTIONS}
    const fail = (error) => { console.error(error.message); process.exit(1); };
    const finish = (result) => process.stdout.write(JSON.stringify(result), () => process.exit(0));
    const main = async (input) => { ${body} };
    setTimeout(fail, ${maxMs}, new Error('its admin API did not respond'));
    readline.createInterface({ input: process.stdin }).once('line', (line) => main(JSON.parse(line)).then(finish, fail));`;
  const args = execArgs(pod, ['--stdin'], ['node', '-e', script]);
  return JSON.parse(await runKubectlWithin(target, args, maxMs, { input: `${JSON.stringify(input)}\n` }));
}
