/** Opens a fence in the engine's thread, breaks it, and prints what the main thread is told: bundled and run in a namespace by a test. */

import { peerTableBytes } from '../../src/core/gossip/peers.ts';
import { NO_ADMISSION_RULES } from '../../src/core/policy/admission.ts';
import type { PolicySettings } from '../../src/core/policy/decide.ts';
import type { FenceRules } from '../../src/proxy/contract.ts';
import { createLinuxEngine } from '../../src/proxy/transparent/thread/engine.ts';
import { createSharedMemory, monotonicMs } from '../../src/proxy/transparent/thread/messages.ts';

const say = (line: string) => process.stdout.write(`${line}\n`);
const policy: PolicySettings = {
  stage: 'observe',
  sends: 'none',
  takes: 'none',
  wire: 'none',
  unterminatedTls: 'reject',
  shield: true,
};
const peers = { peers: 10, windowMs: 1_000, foreignMs: 1_000 };
const started = performance.now();
const fence = createLinuxEngine().open(
  {
    onRejection: () => undefined,
    onFault: (fault) => say(`fault ${fault.code}`),
    onUnclearPeer: () => undefined,
    onRingKey: () => undefined,
    onInspect: () => undefined,
    onDeath: (why) => say(`died: ${why}`),
  },
  {
    name: 'one',
    label: Buffer.from('one'),
    rules: { policy, admission: NO_ADMISSION_RULES, starting: false },
    payload: { keys: [], reseal: false, quarantine: undefined },
    queues: undefined,
    peersBuffer: new SharedArrayBuffer(peerTableBytes(peers.peers)),
    peers,
    waits: { waitMs: 0, bytesMax: 1 },
    floodPacketsPerSecond: 0,
    ...createSharedMemory(),
    ...{ tcpSource: 'peer', streams: undefined },
    clockOffsetMs: Date.now() - monotonicMs(),
    proxyPort: Number(process.argv[2]),
    port: 7946,
    families: [4, 6],
  },
);
try {
  await fence.ready();
  say('ready');
  if (process.argv[3] === 'stop') {
    await fence.stop();
    say('stopped');
  } else void fence.takeRules(null as unknown as FenceRules);
} catch (error) {
  say(`${(error as Error).name} ${(error as { code?: string }).code} ${(error as Error).message}`);
  say(`after ${Math.round(performance.now() - started)}`);
}
