/** A fence without sockets: a test feeds its ring and its rejections, and sets its time. */
import type { FenceReport } from '../../../src/adoption/readiness/evidence.ts';
import { composeEvidence } from '../../../src/fence/evidence.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../src/policy/admission.ts';
import type { Stage } from '../../../src/policy/stage.ts';
import { createRing } from '../../../src/ring/ring.ts';
import { createRecentRejections } from '../../../src/telemetry/recent-rejections.ts';
import { configOf } from '../../fence/config-kit.ts';
import { alive, appFrame, foreignFrame, frame, ping, START_MS } from '../../ring/frames.ts';
import { fenceState } from '../../telemetry/fence-state.ts';
import { rejection } from '../../telemetry/helpers.ts';

interface FedOptions {
  readonly stage?: Stage;
  /** Of the fence's file. */
  readonly settings?: object;
  /** Members prod-0, prod-1 and so on, each with a fence at the same stage. */
  readonly members?: number;
  /** The number of its app among them. */
  readonly app?: number;
}

const WARM_UP_MS = 10_000;

export function fedFence({ stage = 'enforce', settings, members = 3, app = 0 }: FedOptions = {}) {
  const config = configOf({ cluster: 'tempo.prod', admit: { cidrs: ['10.0.0.0/16'] }, ...settings });
  const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: config.cidrs });
  const identity = { cidrs: config.cidrs, names: config.names };
  const ring = createRing({
    startedMs: START_MS,
    warmUpMs: WARM_UP_MS,
    identity,
    graceMs: 60_000,
    proven: () => false,
  });
  const rejections = createRecentRejections(config.memory);
  /** What the fence of each member answers. */
  const reports = new Map<string | undefined, FenceReport>();
  let atMs = START_MS;
  const now = () => atMs;
  const evidence = composeEvidence({
    settings: () => ({ shield: true, unterminatedTls: 'reject', quarantine: false }),
    readySinceMs: () => 0,
    memory: config.memory,
    probeIntervalMs: () => 10_000,
    stage: () => stage,
    dialects: () => config.dialects,
    admission: () => admission,
    now,
    ring,
    peers: { records: () => [], lastLossMs: () => 0 },
    dns: { listed: () => [], hosts: () => [], isLeaving: () => false, names: () => [] },
    probe: () => undefined,
    fence: ({ name }) => reports.get(name),
    fenceAsked: () => true,
    local: { has: () => false, port: 7946 },
    sealedWithoutKeys: () => false,
  });
  const hear = (message: Parameters<typeof ring.message>[1]) => {
    ring.message(frame({ atMs }), message);
    evidence.renew();
  };
  /** Time passes, and then a push/pull names the members. */
  const pass = (ms: number) => {
    atMs += ms;
    for (let i = 0; i < members; i++) hear(alive(`prod-${i}`, `10.0.${i >> 8}.${i & 255}`));
    if (members > 0) ring.tableRead(frame({ atMs }), { header: { join: false }, names: [] });
  };
  for (let i = 0; i < members; i++) reports.set(`prod-${i}`, { outcome: 'fence', stage, starting: false, atMs });
  ring.message(appFrame(), ping('', `prod-${app}`));
  pass(0);
  const { fence } = fenceState({
    config,
    context: { now, admission: () => admission },
    rejections,
    inspection: { ring },
    adoption: { evidence, machine: { stage: () => stage } },
  });
  /** Gossip of tempo.dev names a member. */
  const claim = (name: string, address: string) =>
    ring.message(foreignFrame('tempo.dev', { atMs }), alive(name, address));
  return {
    ...fence,
    claim,
    reports,
    hear,
    pass,
    knock: (change: Parameters<typeof rejection>[0]) =>
      rejections.note(rejection({ atMs, text: 'tempo.dev', ...change })),
    /** A member of tempo.dev comes into the ring, after the warm-up. */
    merge(name: string, address: string) {
      pass(5 * WARM_UP_MS);
      claim(name, address);
      hear(alive(name, address));
    },
  };
}
