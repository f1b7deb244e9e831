/**
 * The scripts that the emergency command and `off` run in gateway pods. They also work with the admin API of 0.4.0, so
 * the gateways need not be as new as the plugin.
 */

import * as z from 'zod';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { optionalBoolean, string, strings } from '../../../control/api/fields.ts';
import { BRIEF_ADOPTION_PATH } from '../../../control/api/peer-fence.ts';
import { isIntact, readResponse } from '../../../control/api/read.ts';
import { type FenceResult, fenceResultSchema } from '../../../control/api/stage-change.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { withDeadline } from '../../check/deadline.ts';
import type { Target } from '../../check/target.ts';
import { readFenceResults } from '../../cli/client/stage-results.ts';
import { execArgs } from '../exec.ts';
import { runKubectl } from '../kubectl.ts';
import { ADMIN_PORT } from '../probe.ts';
import { PROBE_MAX_MS } from '../search.ts';

/** A survey ends when no further gateway has responded for this long. */
const SURVEY_SILENCE_MS = 1_000;

/** How many gateways a survey queries at a time. This stays below the default limit on open files. */
const SURVEY_LANES = 256;

/** The timeout of a survey, including kubectl. The gateways that it would have covered are then contacted directly. */
const SURVEY_MAX_MS = 5_000;

/** A fence refuses while another stage change is in progress, so the request is repeated. */
const RETRY = { attempts: 10, delayMs: 200 } as const;

/** The scripts have their own timeout, because stopping kubectl does not stop a process in the pod. */
const PRELUDE = `
  const ring = process.argv[1];
  const fail = (why) => { console.error(why); process.exit(1); };
  const finish = (result) => process.stdout.write(JSON.stringify(result), () => process.exit(0));
  setTimeout(fail, ${PROBE_MAX_MS}, 'its admin API did not respond');
  async function call(host, path, body) {
    const headers = { 'content-type': 'application/json' };
    const request = http.request({ host, port: ${ADMIN_PORT}, path, method: body ? 'POST' : 'GET', headers, agent: false });
    const [response] = await events.once(request.on('error', () => {}).end(body && JSON.stringify(body)), 'response');
    const answer = JSON.parse(Buffer.concat(await response.toArray()));
    if (response.statusCode !== 200) throw new Error(answer.error);
    return answer;
  }
  async function read(host) {
    const { node, isOff, fences } = await call(host, '${BRIEF_ADOPTION_PATH}');
    const rings = [...new Set(fences.map((fence) => fence.cluster))];
    return { node, isOff, rings, fences: fences.filter((fence) => fence.cluster === ring) };
  }`;

/** The addresses arrive on standard input, because the arguments of an `exec` are part of its URL. */
const SURVEY = `${PRELUDE}
  readline.createInterface({ input: process.stdin }).once('line', async (line) => {
    const waiting = JSON.parse(line).values();
    const reports = {};
    let isOver = false;
    const end = () => { if (!isOver) finish(reports); isOver = true; };
    const silence = setTimeout(end, ${SURVEY_SILENCE_MS});
    const lane = async () => {
      for (const address of waiting) {
        const report = await read(address).catch(() => undefined);
        if (report === undefined) continue;
        const fences = report.fences.map(({ name, member, stage, origin }) => ({ fence: name, member, stage, origin }));
        reports[address] = { ...report, fences };
        silence.refresh();
      }
    };
    await Promise.all(Array.from({ length: ${SURVEY_LANES} }, lane));
    end();
  });`;

/**
 * `?fleet` records the change as a `--fleet` command, and the gateway orders it after every command that it knows. So
 * the leader adopts the change when it is reachable again, instead of undoing it. The time comes from the node, because
 * a workstation's clock that is ahead would make the gateways refuse later commands. Loopback needs no write token.
 */
const LOWER = `${PRELUDE}
  (async () => {
    const report = await read('127.0.0.1');
    const [first] = report.fences;
    let fences = [];
    for (let attempt = 0; first !== undefined && attempt < ${RETRY.attempts}; attempt++) {
      const body = { label: first.ringKey ?? first.label, stage: 'observe', force: true };
      ({ fences } = await call('127.0.0.1', '/api/v1/stage?fleet=' + Date.now(), body));
      if (!fences.some((fence) => fence.final === false)) break;
      await timers.promises.setTimeout(${RETRY.delayMs});
    }
    finish({ ...report, fences });
  })().catch((error) => fail(error.message));`;

/** A gateway of 0.4.0, or one that has lost the API server, never sees that its installation is off. */
const RETIRE_UNLESS_OFF = `${PRELUDE}
  (async () => {
    for (let attempt = 0; attempt < ${RETRY.attempts}; attempt++) {
      if ((await read('127.0.0.1')).isOff) return finish('off');
      await timers.promises.setTimeout(${RETRY.delayMs});
    }
    await call('127.0.0.1', '/api/v1/retire', {});
    finish('retired');
  })().catch((error) => fail(error.message));`;

/** What SURVEY prints for each address. */
const surveySchema = z.record(
  string,
  z.object({
    node: string,
    isOff: optionalBoolean,
    rings: strings,
    fences: z.array(fenceResultSchema.pick({ fence: true, member: true, stage: true }).extend({ origin: string })),
  }),
);

/** What LOWER prints besides the response to its stage request. */
const loweredSchema = z.object({ rings: strings });

/** A fence in a survey, which has `origin`, or its result of a stage request. */
export type GatewayFence = Pick<FenceResult, 'stage'> & Partial<FenceResult> & { readonly origin?: string };

/** What a gateway has said about itself. */
export interface GatewayReport {
  /** Whether it has seen that its installation is off. */
  readonly isOff?: boolean | undefined;
  /** The names of all its rings. */
  readonly rings: readonly string[];
  /** Its fences in the chosen ring. */
  readonly fences: readonly GatewayFence[];
}

export class GatewayScripts {
  readonly #target: Target;
  readonly #ring: string;

  constructor(target: Target, ring = '') {
    this.#target = target;
    this.#ring = ring;
  }

  /**
   * Queries `pods` from the gateway `from`, over the pod network. The result has those that responded. Changes nothing,
   * and never rejects.
   */
  async survey(from: Pod, pods: readonly Pod[]): Promise<ReadonlyMap<Pod, GatewayReport>> {
    const reports = new Map<Pod, GatewayReport>();
    const addresses = pods.flatMap(({ addresses: [address] }) => address ?? []);
    if (addresses.length === 0) return reports;
    const output = await this.#run(from, SURVEY, SURVEY_MAX_MS, `${JSON.stringify(addresses)}\n`).catch(() => ({}));
    const survey = readResponse(surveySchema, output) ?? {};
    for (const pod of pods) {
      const report = survey[pod.addresses[0] ?? ''];
      // The address may have passed to another pod.
      if (report !== undefined && isIntact(report) && report.node === pod.node) reports.set(pod, report);
    }
    return reports;
  }

  /** Turns off filtering in one gateway. Rejects if it gives no valid response. */
  async lower(pod: Pod): Promise<GatewayReport> {
    const output = await this.#run(pod, LOWER, PROBE_MAX_MS);
    const fences = readFenceResults(output);
    if (fences === undefined) throw new Error('its response is invalid');
    const { rings = [] } = readResponse(loweredSchema, output) ?? {};
    return { rings, fences };
  }

  /** Retires a gateway unless it has seen that its installation is off. Rejects if it gives no valid response. */
  async retireUnlessOff(pod: Pod): Promise<'off' | 'retired'> {
    return z.enum(['off', 'retired']).parse(await this.#run(pod, RETIRE_UNLESS_OFF, PROBE_MAX_MS));
  }

  async #run(pod: Pod, script: string, maxMs: number, input?: string): Promise<unknown> {
    const args = execArgs(pod, input === undefined ? [] : ['--stdin'], ['node', '-e', script, '--', this.#ring]);
    const run = (deadline: AbortSignal) => runKubectl(this.#target, args, deadline, { input });
    return JSON.parse(await withDeadline(SYSTEM_CLOCK, maxMs, run));
  }
}
