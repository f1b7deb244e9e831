/**
 * A fence in the engine's thread whose members DNS names only once it is asked, bundled and run in a namespace by a test. `intercept` installs the kernel's
 * rules; `wait MEMBER ANSWER_MS WAIT_MS` runs one at stage accept until SIGTERM, whose frames wait for WAIT_MS at most: a question about MEMBER is
 * answered after ANSWER_MS with MEMBER named, one about anybody else with nothing new, one about 10.77.0.x with x above 3 never.
 */

import { peerTableBytes } from '../../src/core/gossip/peers.ts';
import { NO_ADMISSION_RULES } from '../../src/core/policy/admission.ts';
import { readCounters } from '../../src/core/policy/counters.ts';
import type { FenceRules } from '../../src/proxy/contract.ts';
import { installRules } from '../../src/proxy/transparent/kernel/intercept.ts';
import { createLinuxEngine } from '../../src/proxy/transparent/thread/engine.ts';
import {
  createSharedMemory,
  monotonicMs,
  SharedFenceStatus,
  STATUS,
} from '../../src/proxy/transparent/thread/messages.ts';

const PORTS = { port: 7946, proxyPort: 17_946, uid: 7_946 };
const NEVER_ANSWERED = /^10\.77\.0\.([4-9]|\d\d)/;
const say = (line: string) => process.stdout.write(`${line}\n`);
const [what, member = '', answerMs = '0', waitMs = '0'] = process.argv.slice(2);

const rulesWith = (dns: readonly string[]): FenceRules => ({
  policy: {
    stage: 'accept',
    sends: 'none',
    takes: 'none',
    wire: 'none',
    unterminatedTls: 'reject',
    shield: true,
  },
  admission: { ...NO_ADMISSION_RULES, byListing: true, dns },
  starting: false,
});

async function wait(): Promise<void> {
  const peers = { peers: 100, windowMs: 60_000, foreignMs: 1_000 };
  const memory = createSharedMemory();
  const fence = createLinuxEngine().open(
    {
      onRejection: ({ peer, reason }) => say(`rejected ${peer.address} ${reason}`),
      onFault: (fault) => say(`fault ${fault.code} ${fault.message}`),
      onRingKey: () => undefined,
      onInspect: () => undefined,
      onUnclearPeer({ address }) {
        say(`asked ${address}`);
        if (NEVER_ANSWERED.test(address)) return;
        setTimeout(async () => {
          say(`waiting ${new SharedFenceStatus(memory).get(STATUS.waitingFrames)}`);
          if (address === member) await fence.takeRules(rulesWith([member]));
          fence.answered(address);
        }, Number(answerMs));
      },
      onDeath: (why) => say(`died: ${why}`),
    },
    {
      ...{ name: 'one', label: Buffer.from('one.test'), rules: rulesWith([]), queues: undefined, peers, ...memory },
      payload: { keys: [], reseal: false, quarantine: undefined },
      peersBuffer: new SharedArrayBuffer(peerTableBytes(peers.peers)),
      waits: { waitMs: Number(waitMs), bytesMax: 100_000 },
      floodPacketsPerSecond: 0,
      clockOffsetMs: Date.now() - monotonicMs(),
      ...{
        tcpSource: 'peer',
        streams: undefined,
        proxyPort: PORTS.proxyPort,
        port: PORTS.port,
        families: [4],
      },
    },
  );
  await fence.ready();
  say('ready');
  await new Promise((resolve) => process.once('SIGTERM', resolve));
  const { frames } = readCounters([memory.counterBuffer]);
  for (const { direction, verdict, value } of frames.filter(({ value }) => value > 0)) {
    say(`frames ${direction} ${verdict} ${value}`);
  }
  await fence.stop();
}

if (what === 'intercept') await installRules({ fences: [{ fence: 'one', ...PORTS, peerPorts: [] }], uid: PORTS.uid });
else await wait();
