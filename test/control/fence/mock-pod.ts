/**
 * One pod of the ring `blue`, for tests of how a fence's parts work together. The fence is real. Its clock, DNS, data
 * path, app and peers are mocks.
 */
import { setImmediate } from 'node:timers/promises';
import type { Test } from 'tap';
import { Fence } from '../../../src/control/fence/fence.ts';
import { NO_LEADER, type RingLeader } from '../../../src/control/fence/leader.ts';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import type { AnsweredFence } from '../../../src/control/probe/fleet.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import type { Log } from '../../../src/control/telemetry/log/log.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { noteStreamOfApp } from '../../../src/proxy/app.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { appFrame, ping } from '../../core/gossip/frames.ts';
import { configOf } from './config-kit.ts';
import { ENV } from './fence-kit.ts';
import { ADMIN_PORT, APP_ADDRESS, hex, type MockMember, MockNetwork } from './mock-network.ts';
import { MockPath } from './mock-path.ts';

/** Mock connections make progress only between two steps of the clock, so a step is shorter than any timeout. */
const STEP_MS = 250;

export function fenceOfPeer(member: string | null, change: Partial<AnsweredFence> = {}): AnsweredFence {
  return { cluster: 'blue', label: hex('blue'), member, stage: 'enforce', starting: false, ...change };
}

export const pathOf = (fence: Fence): MockPath => fence.path as MockPath;
export const gossipOf = (fence: Fence): GossipView => fence.inspection.gossip as GossipView;

/** A log that appends `LEVEL MESSAGE` to `lines`. */
export function recordingLog(lines: string[]): Log {
  const at = (level: string) => (_fields: object, message: string) => void lines.push(`${level} ${message}`);
  return {
    debug: at('debug'),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    rejection: (_fence, { reason }) => void lines.push(`rejection ${reason}`),
    fault: (_fence, { code }) => void lines.push(`fault ${code}`),
    setLevel() {},
    close() {},
  };
}

export class MockPod {
  readonly clock = createFakeClock();
  readonly network = new MockNetwork();
  readonly app = this.network.addMember('app', APP_ADDRESS, ['']);
  /** What DNS lists for the ring. */
  readonly listed = new Set([APP_ADDRESS]);
  isDnsUp = true;
  readonly leader: RingLeader = { ...NO_LEADER };
  readonly lines: string[] = [];
  readonly log = recordingLog(this.lines);
  /** The data path of each fence that has been created. */
  readonly paths: MockPath[] = [];
  /** Sets up each new data path, before its fence starts. */
  preparePath: (path: MockPath) => void = () => {};
  readonly rings = new Rings<Fence>({
    clock: this.clock,
    dns: () => (this.isDnsUp ? Promise.resolve({ addresses: [...this.listed] }) : new Promise(() => {})),
    leaderOf: () => this.leader,
  });
  readonly env: FenceEnv = {
    ...ENV,
    clock: this.clock,
    network: this.network,
    adminPort: ADMIN_PORT,
    sink: {
      ...ENV.sink,
      log: (_fence, level, message) => this.log[level]({}, message),
      rejection: this.log.rejection,
      fault: this.log.fault,
    },
    engines: { choose: async () => ({ why: 'it is a mock', createPath: () => this.#createPath() }) },
  };
  readonly #t: Test;

  constructor(t: Test) {
    this.#t = t;
  }

  /** By default, the fence is at `enforce` and allows what DNS lists. */
  config(settings: object = {}): FenceConfig {
    return configOf({ stage: 'enforce', app: { transport: 'native' }, admit: { dns: ['ring.test'] }, ...settings });
  }

  async startFence(config = this.config(), env: Partial<FenceEnv> = {}): Promise<Fence> {
    const fence = await Fence.create(config, this.rings.of(config), { ...this.env, ...env });
    this.rings.add(fence);
    this.#t.teardown(() => fence.stop());
    await fence.start();
    // A fence sends most probes only once it knows that its app does not encrypt.
    noteStreamOfApp(fence.context, encodeMessage(ping('')));
    await this.pass(STEP_MS);
    return fence;
  }

  /** Adds a member that DNS lists, behind a fence of the ring. */
  addPeer(name: string, address: string, fence: Partial<AnsweredFence> = {}): MockMember {
    this.listed.add(address);
    this.network.fences.set(address, [fenceOfPeer(name, fence)]);
    return this.network.addMember(name, address, ['blue']);
  }

  /** Shows the fence that the app gossips, and which members the app lists now. */
  showAppTable(fence: Fence): void {
    const atMs = this.clock.now();
    gossipOf(fence).message(appFrame({ atMs }), ping('', this.app.name));
    gossipOf(fence).appTable({ address: APP_ADDRESS, transport: 'native', atMs }, this.app.rows);
    fence.adoption.evidence.invalidate();
  }

  async pass(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
      await setImmediate();
      await this.clock.pass(STEP_MS);
    }
    await setImmediate();
  }

  /** Lets time pass until `work` has settled, for at most two minutes. */
  async finish<T>(work: Promise<T>): Promise<T> {
    let isSettled = false;
    const noteSettled = () => {
      isSettled = true;
    };
    work.then(noteSettled, noteSettled);
    await setImmediate();
    for (let passedMs = 0; !isSettled && passedMs < 120_000; passedMs += STEP_MS) await this.pass(STEP_MS);
    if (!isSettled) throw new Error('the work has not finished after two minutes');
    return work;
  }

  #createPath(): MockPath {
    const path = new MockPath();
    this.preparePath(path);
    this.paths.push(path);
    return path;
  }
}
