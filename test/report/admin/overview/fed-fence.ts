/** A fence without sockets: a test feeds its ring and its rejections, and sets its time. */
import type { FenceReport } from '../../../../src/control/adoption/readiness/evidence.ts';
import { composeEvidence } from '../../../../src/control/fence/evidence.ts';
import { memberSymptoms } from '../../../../src/control/health/member-symptoms.ts';
import { createRecentRejections } from '../../../../src/control/telemetry/recent-rejections.ts';
import type { PodDirectory } from '../../../../src/core/gossip/merge/pod-directory.ts';
import type { PeerRecord } from '../../../../src/core/gossip/peers.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../../src/core/policy/admission.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { LEG, probe } from '../../../control/adoption/readiness/evidence-rows.ts';
import { configOf } from '../../../control/fence/config-kit.ts';
import { fenceState } from '../../../control/fence/state-kit.ts';
import { rejection } from '../../../control/telemetry/helpers.ts';
import { alive, appFrame, foreignFrame, frame, ping, START_MS } from '../../../core/gossip/frames.ts';
import { reviewUntil } from '../../../core/gossip/history/reviews.ts';

interface FedOptions {
  readonly stage?: Stage;
  /** Of the fence's file. */
  readonly settings?: object;
  /** Members prod-0, prod-1 and so on, each with a fence at the same stage. */
  readonly members?: number;
  /** The number of its app among them. */
  readonly app?: number;
  /** The numbers of the members whose marks do not arrive. With it, every member answers labelled pings. */
  readonly unmarked?: readonly number[];
  readonly addressOf?: (member: number) => string;
  /** The pods that its gateway knows. */
  readonly pods?: PodDirectory;
}

const WARM_UP_MS = 10_000;

const podAddressOf = (member: number) => `10.0.${member >> 8}.${member & 255}`;

export function fedFence(options: FedOptions = {}) {
  const { stage = 'enforce', settings, members = 3, app = 0, unmarked, addressOf = podAddressOf } = options;
  const config = configOf({ cluster: 'tempo.prod', admit: { cidrs: ['10.0.0.0/16'] }, ...settings });
  const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: config.cidrs });
  const identity = { cidrs: config.cidrs, names: config.names };
  const ring = createGossipView({
    startedMs: START_MS,
    warmUpMs: WARM_UP_MS,
    identity,
    graceMs: 60_000,
    proven: () => false,
    ringPods: options.pods && { directory: options.pods, ring: config.cluster },
    isAppPort: (address, port) =>
      config.mode.kind === 'listen' && address === addressOf(app) && port === config.mode.app.port,
  });
  const rejections = createRecentRejections(config.memory);
  /** What the fence of each member answers. */
  const reports = new Map<string | undefined, FenceReport>();
  let atMs = START_MS;
  const now = () => atMs;
  const labelled = (i: number): PeerRecord => ({
    ...{ address: addressOf(i), port: 0, proven: true, foreign: false, ambiguous: false },
    ...{ lastOwnMs: atMs, lastNoneMs: 0, lastForeignMs: 0, lastSentMs: 0, unlabelled: undefined },
  });
  const evidence = composeEvidence({
    settings: () => ({ shield: true, unterminatedTls: 'reject', quarantine: false }),
    readySinceMs: () => 0,
    memory: config.memory,
    probeIntervalMs: () => 10_000,
    answersKeptMs: () => 30_000,
    stage: () => stage,
    labelModes: () => config.labelModes,
    admission: () => admission,
    now,
    gossip: ring,
    peers: {
      records: () => (unmarked === undefined ? [] : Array.from({ length: members }, (_, i) => labelled(i))),
      lastLossMs: () => 0,
    },
    marks: () => unmarked && { whenDown: undefined, unmarked: new Set(unmarked.map(addressOf)) },
    dns: { listed: () => [], hosts: () => [], isLeaving: () => false, sources: () => [] },
    probe: () => unmarked && probe({ ...LEG.answered, answeredMs: atMs }),
    fence: ({ name }) => reports.get(name),
    wasFenceQueried: () => true,
    local: { has: () => false, port: 7946 },
    sealedWithoutKeys: () => false,
  });
  const hear = (message: Parameters<typeof ring.message>[1]) => {
    ring.message(frame({ atMs }), message);
    evidence.invalidate();
  };
  /** Time passes, and then a push/pull names the members. */
  const pass = (ms: number) => {
    reviewUntil(ring, atMs, atMs + ms);
    atMs += ms;
    for (let i = 0; i < members; i++) hear(alive(`prod-${i}`, addressOf(i)));
    if (members > 0) ring.tableRead(frame({ atMs }), { header: { join: false }, names: [] });
  };
  for (let i = 0; i < members; i++) reports.set(`prod-${i}`, { outcome: 'fence', stage, starting: false, atMs });
  ring.message(appFrame(), ping('', `prod-${app}`));
  pass(0);
  const { fence } = fenceState({
    config,
    context: { now, admission: () => admission },
    rejections,
    inspection: { gossip: ring },
    adoption: { evidence, machine: { stage: () => stage } },
  });
  /** Gossip of tempo.dev names a member. */
  const claim = (name: string, address: string) =>
    ring.message(foreignFrame('tempo.dev', { atMs }), alive(name, address));
  return {
    ...fence,
    symptoms: {
      read() {
        reviewUntil(ring, atMs, atMs);
        return { ...fence.symptoms.read(), ...memberSymptoms(ring.history, ring.member, atMs) };
      },
    },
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
