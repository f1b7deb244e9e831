/** Starts, drains and stops the fences of a process together with their admin API. */

import { type Clock, within } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import { VERSION } from '../../base/process/version.ts';
import { openStateFile, type StateFile } from '../../control/adoption/state-file.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { FenceSink } from '../../control/fence/parts.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { GatewayState } from '../../control/telemetry/gateway-state.ts';
import { createDowntimeLog } from '../../control/telemetry/log/downtime-log.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { createMergeLog } from '../../control/telemetry/log/ring-log.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { LastReload } from '../../inputs/config/reload.ts';
import type { Config } from '../../inputs/config/resolve.ts';
import { type AdminServer, startAdmin } from '../../report/admin/server.ts';
import type { ProcessState } from '../../report/admin/state.ts';
import { type Finding, found } from '../../report/findings/finding.ts';
import { createMetrics } from '../../report/metrics/metrics.ts';
import { logFindings } from '../../report/verdict/log.ts';
import { createReadyChecks, type ReadyChecks } from './ready-checks.ts';

export interface RunningFences {
  readonly admin: AdminServer;
  /** Keeps forwarding until each app is gone or its fence's drainGrace has passed. */
  drain(): Promise<void>;
  /** Closes everything, and logs how many connections were cut. */
  stop(): Promise<void>;
}

/**
 * How often to check that a fence can forward gossip. A check opens six sockets and wakes two threads, so it runs less
 * often while the fence is ready.
 */
const CHECK_MS = { notReady: 1_000, ready: 5_000 };

/**
 * Starts the admin API, then the fences. If a fence fails to start, everything is stopped again, and the promise
 * rejects with that fence's error.
 */
export async function startFences(
  rings: Rings<Fence>,
  adminConfig: Config['admin'],
  log: Log,
  files: ProcessFiles,
  clock: Clock,
): Promise<RunningFences> {
  const { fences } = rings;
  const readiness = createReadyChecks(fences, log, CHECK_MS.notReady, CHECK_MS.ready);
  const state = processState(rings, readiness, files);
  const admin = await startAdmin(state, adminConfig);
  const started: Fence[] = [];
  try {
    for (const fence of fences) {
      started.push(fence);
      await startFence(fence, log);
    }
  } catch (error) {
    await Promise.all(started.map((fence) => within(clock, STOP_TIMEOUT_MS, fence.stop())));
    await admin.stop();
    throw error;
  }
  await readiness.check(clock);
  readiness.start(clock);
  const stopLog = logFindings(state, log, clock);
  return {
    admin,
    async drain() {
      readiness.stop('stopping');
      await Promise.all(fences.map(({ path, config }) => path.drain(config.drainGraceMs)));
    },
    async stop() {
      stopLog();
      readiness.stop('stopping');
      await Promise.all(
        fences.map(async (running) => {
          const cut = await within(clock, STOP_TIMEOUT_MS, running.stop());
          const fence = running.config.name;
          if (cut === undefined) log.error({ fence }, `the data path did not stop within ${STOP_TIMEOUT_MS} ms`);
          else
            log.info({ fence, ...cut }, `stopped; closed ${cut.streams} connections and ${cut.sessions} UDP sessions`);
        }),
      );
      await admin.stop();
    },
  };
}

/** Opens the sockets of a fence. Rejects with a StartError, in which case the caller must stop the fence. */
export async function startFence(fence: Fence, log: Pick<Log, 'info'>): Promise<void> {
  await fence.start();
  log.info(startLogFields(fence), 'fence started');
}

/** The state of the files that the fences of a process share. A field is undefined if the process has no such file. */
export interface ProcessFiles {
  /** Returns the result of the last reload of the configuration file. */
  readonly config?: () => LastReload;
  /** Why the state file cannot be written. */
  readonly stateFile?: (() => string | undefined) | undefined;
}

/** The status shows at most this many bytes of an error about the configuration file or the state file. */
const PROBLEM_MAX_BYTES = 500;

function fileProblem(code: 'config_refused' | 'state_not_saved', why: string | undefined): Finding[] {
  return why === undefined ? [] : [found(code, escapeText(why, PROBLEM_MAX_BYTES))];
}

/** Returns the state that the admin API reads. Only the `ringfence gateway` command passes the `gateway` argument. */
export function processState(
  rings: Rings<Fence>,
  readiness: Pick<ReadyChecks, 'notReady' | 'notForwarding'>,
  { config, stateFile }: ProcessFiles = {},
  gateway?: GatewayState,
): ProcessState {
  const { fences } = rings;
  const state = {
    version: VERSION,
    rings,
    fences,
    gateway,
    notReady: readiness.notReady,
    notForwarding: readiness.notForwarding,
    fileProblems: () => [
      ...fileProblem('config_refused', config?.().problem),
      ...fileProblem('state_not_saved', stateFile?.()),
    ],
  };
  const page = createMetrics(state, config);
  return { ...state, metrics: async () => ({ contentType: page.contentType, body: await page.render() }) };
}

/** Opens the state file. Resolves with undefined if none is configured. */
export function openConfiguredStateFile({ stateFile }: Config, log: Log, clock: Clock): Promise<StateFile | undefined> {
  if (stateFile === undefined) return Promise.resolve(undefined);
  return openStateFile({
    file: stateFile,
    clock,
    onProblem(why) {
      if (why === undefined) log.info({}, 'the state file is writable again');
      else log.warn({}, `the state file: ${oneLine(why)}`);
    },
  });
}

/** `ringOf` maps a fence to its ring, so that a finding is logged only once per ring. */
export function logSink(log: Log, clock: Clock, ringOf?: (fence: string) => string): FenceSink {
  return {
    findings: createMergeLog(log, ringOf).logChanges,
    absence: createDowntimeLog(log, clock),
    log: (fence, level, message, fields = {}) => log[level]({ fence, ...fields }, message),
    rejection: (fence, rejection) => log.rejection(fence, rejection),
    fault(fence, fault) {
      // The readiness checks already log these faults.
      if (REACHABILITY_FAULTS.has(fault.code)) log.debug({ fence, code: fault.code }, fault.message);
      else log.fault(fence, fault);
    },
  };
}

const REACHABILITY_FAULTS: ReadonlySet<string> = new Set(['app_unreachable', 'app_reachable']);

/**
 * The code that forwards gossip normally stops within milliseconds. If it hangs, this timeout lets the process exit
 * anyway.
 */
const STOP_TIMEOUT_MS = 5_000;

/** Returns the log fields for a fence that has started. */
function startLogFields({ config, path, engineReason, context, adoption, labelModes }: Fence): object {
  const { name, mode } = config;
  const { sends, takes, wire } = labelModes;
  const { kind, ...where } =
    mode.kind === 'listen' ? { ...mode, listen: formatEndpoint(mode.listen), app: formatEndpoint(mode.app) } : mode;
  return {
    fence: name,
    cluster: config.cluster,
    stage: adoption.machine.stage(),
    engine: path.engine,
    engineReason,
    mode: kind,
    ...where,
    sends,
    takes,
    wire,
    admissionRules: context.admission().hasRules,
  };
}
