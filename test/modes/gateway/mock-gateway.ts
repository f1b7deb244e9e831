/** A gateway beside a cluster and a node that the test plays. */

import type { Test } from 'tap';
import type { FenceStart } from '../../../src/control/adoption/start/first-stage.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import type { Log } from '../../../src/control/telemetry/log/log.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { createPodLists, type PodLists } from '../../../src/inputs/discovery/pod-lists.ts';
import { PodRecords } from '../../../src/inputs/discovery/pod-records.ts';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { createGateway } from '../../../src/modes/gateway/gateway.ts';
import type { Guard } from '../../../src/modes/gateway/guard/guard.ts';
import type { GuardStartContext } from '../../../src/modes/gateway/guard/pod-reconciler.ts';
import type { OtherGateways } from '../../../src/modes/gateway/installation/other-gateways.ts';
import { AppNamings } from '../../../src/modes/gateway/members/app-namings.ts';
import type { PodSockets } from '../../../src/modes/gateway/ports/moved-port.ts';
import { createGatewayView } from '../../../src/modes/gateway/view.ts';
import { createPodIndex } from '../../../src/modes/gateway/watch/pod-index.ts';
import { StartError } from '../../../src/proxy/contract.ts';
import { TOOL_TIMEOUT_MS } from '../../../src/proxy/transparent/kernel/tools.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { machineAt } from '../../control/adoption/stages.ts';

/** A gateway on node-1 whose guards do nothing, and what it did. */
export function setUp(t: Test, written = '', kept = new AppNamings(), isCoordinated = false) {
  const clock = createFakeClock();
  const { gateway: settings } = parseConfig(`gateway: { ${written} }`, 'g.yaml', {});
  if (settings === undefined) throw new TypeError('the file has no gateway');
  const done: string[] = [];
  const lines: string[] = [];
  const say = (_: object, line: string) => lines.push(line);
  /** Addresses by the file of their namespace. */
  const spaces = new Map<string, string>();
  const world = {
    pods: undefined as Pod[] | undefined,
    annotations: new Map<string, Record<string, string>>(),
    /** What the node knows of its pods' addresses, by uid, and for whom it was asked. */
    addresses: new Map<string, string[]>(),
    asked: [] as string[],
    specs: {} as Record<string, unknown>,
    /** The open ports, as `FILE PORT`. */
    listening: new Set<string>(),
    sockets: new Map<string, () => PodSockets>(),
    otherGateways: {} as OtherGateways,
    /** The stage at which new fences are. */
    stage: 'label' as Stage,
    code: 'tool_failed',
    /** What the last guard was told. */
    start: undefined as FenceStart | undefined,
    context: undefined as GuardStartContext | undefined,
    /** Why the rules of each open guard block gossip. */
    blockingError: undefined as StartError | undefined,
    /** The gossip ports of each guard's rings at its last update of the rules, by the file of its namespace. */
    ringPorts: new Map<string, number[]>(),
    isPortTaken: false,
    isClusterCurrent: true,
    /** Responds to a request for a pod by name, with the API objects that have the name. */
    podsNamed: (): Promise<object[]> => Promise.reject(new Error('the API server is down')),
    /** Each guard waits for this before it opens. */
    opensAfter: undefined as Promise<void> | undefined,
    fails: undefined as string | undefined,
    /** The files of the namespaces in which the tools hang. */
    timesOut: new Set<string>(),
  };
  const podLists = createPodLists(clock);
  const fences = new Set<Fence>();
  const api: Pick<KubernetesApi, 'get'> = {
    async get(_path, _query, take) {
      for (const object of await world.podsNamed()) take(object);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
  };
  const podRecords = new PodRecords(api as KubernetesApi, clock);
  const gateway = createGateway({
    settings: () => settings,
    isCoordinated,
    node: 'node-1',
    appNamings: kept,
    cluster: () =>
      world.pods === undefined
        ? undefined
        : {
            pods: [...world.pods],
            annotations: world.annotations,
            specs: world.specs,
            otherGateways: world.otherGateways,
          },
    isClusterCurrent: () => world.isClusterCurrent,
    namespaces: {
      find: (addresses) => [...spaces].find(([, address]) => addresses.includes(address))?.[0],
      has: (file) => spaces.has(file),
    },
    addresses: {
      addressesOf: (uid) => world.addresses.get(uid) ?? [],
      readPods: async () =>
        [...world.addresses].map(([uid, addresses]) => ({ uid, namespace: 'default', name: uid, addresses })),
      pollFor: (uids) => world.asked.push(...uids),
      ownersOf: async ({ addresses }) =>
        [...world.addresses].flatMap(([uid, given]) => (given.some((one) => addresses.includes(one)) ? uid : [])),
    },
    listens: (file, port) => world.listening.has(`${file} ${port}`),
    readSockets: (file) => world.sockets.get(file)?.(),
    podLists,
    podRecords,
    rings: { add: (fence) => fences.add(fence), remove: (fence) => fences.delete(fence) },
    clock,
    log: { info: say, warn: say } as unknown as Log,
    async guard(file, fences, context) {
      world.context = context;
      [world.start] = context.starts.values();
      if (world.fails !== undefined) throw new StartError(world.code, world.fails);
      if (world.timesOut.has(file)) {
        await new Promise<void>((resolve) => clock.after(TOOL_TIMEOUT_MS, resolve));
        throw new StartError('tool_failed', 'nft timed out');
      }
      done.push(`open ${file} ${fences.map(({ cluster }) => cluster).join()}`);
      if (world.opensAfter !== undefined) await world.opensAfter;
      const { isPortTaken } = world;
      return {
        ...fakeGuard(file, isPortTaken ? [] : fences, done, podLists, world.stage),
        interceptedPorts: isPortTaken ? [7946] : undefined,
        updateRules: async () => void world.ringPorts.set(file, [...context.listedPorts().byRing.values()].flat()),
        blockingError: () => world.blockingError,
        isOutdated: () => world.isPortTaken !== isPortTaken,
      };
    },
  });
  t.teardown(() => gateway.stop());
  /** What was done because of a change. */
  const after = async (change: () => void) => {
    done.length = 0;
    change();
    gateway.refresh();
    await clock.pass(1);
    return [...done];
  };
  const podIndex = createPodIndex({ warn: say } as unknown as Log, clock);
  const view = createGatewayView({
    leaderContactMs: () => undefined,
    isOff: () => false,
    node: 'node-1',
    gateway,
    podIndex,
    watches: [],
    cluster: () => ({ why: '' }),
  });
  const states = () => view.pods().map(({ name, state, why }) => `${name} ${state}${why ? `: ${why}` : ''}`);
  return { clock, gateway, fences, spaces, world, lines, after, done, podLists, podRecords, states, kept, view };
}

export const LEARNED = { label: Uint8Array.of(1), wire: 'own' } as const;

function fakeGuard(
  file: string,
  configs: readonly FenceConfig[],
  done: string[],
  podLists: PodLists,
  stage: Stage,
): Omit<Guard, 'isOutdated' | 'blockingError' | 'updateRules'> {
  const watches = configs.map(({ name, cluster }) => podLists.of(cluster).watch(() => done.push(`refresh ${name}`)));
  const end = (how: string) => async () => {
    for (const watch of watches) watch.stop();
    done.push(`${how} ${file}`);
  };
  return {
    fences: configs.map(
      (config) =>
        ({
          config,
          inspection: {},
          context: { now: () => 0, peers: { records: () => [] } },
          app: { learned: LEARNED },
          adoption: { machine: machineAt(stage).machine, unusedPort: { isUnused: () => false, ringStages: () => [] } },
        }) as unknown as Fence,
    ),
    stop: end('leave'),
    removeRulesAndStop: end('remove'),
  };
}
