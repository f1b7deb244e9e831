/** Asks members as a fence's prober does, once, and prints what came of it: bundled and run in a lab's host by pings.ts. */

import { readFileSync } from 'node:fs';
import { createPinger } from '../../src/control/probe/ping.ts';
import type { PingResult } from '../../src/control/probe/prober.ts';
import { createPeerTable, peerTableBytes } from '../../src/core/gossip/peers.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../src/core/policy/admission.ts';
import { COUNTER_BYTES, createCounters } from '../../src/core/policy/counters.ts';
import { createSnapshot } from '../../src/core/policy/decide.ts';
import { createKeyring } from '../../src/core/protocol/encryption.ts';
import type { FenceConfig } from '../../src/inputs/config/resolve.ts';
import { type FenceContext, NO_PAYLOAD_ACCESS } from '../../src/proxy/contract.ts';
import { OWN_NETWORK } from '../../src/proxy/network.ts';
import type { TlsTermination } from '../../src/proxy/tls/route.ts';
import { NO_PENDING_FRAMES } from '../proxy/no-pending-frames.ts';
import { termsOf } from '../proxy/tls/tls-kit.ts';
import type { PingOrder } from './pings.ts';

const order = JSON.parse(process.argv[2] ?? '') as PingOrder;
const { label, sends = 'none', keys = [], reseal = false, transport = 'native', tls } = order;
const memory = { peers: 64, windowMs: 600_000, foreignMs: 10_000 };
const labelModes = { sends, takes: sends, wire: 'none' } as const;
const policy = { stage: 'label', ...labelModes, unterminatedTls: 'reject', shield: true } as const;
const keyring = keys.length === 0 ? undefined : createKeyring(keys.map((key) => Buffer.from(key, 'base64')));
const now = () => performance.timeOrigin + performance.now();
const context: FenceContext = {
  name: 'asker',
  label: Buffer.from(label),
  snapshot: () => createSnapshot(policy),
  admission: () => createAdmission(NO_ADMISSION_RULES),
  starting: () => false,
  pendingFrames: NO_PENDING_FRAMES,
  peers: createPeerTable(new SharedArrayBuffer(peerTableBytes(memory.peers)), memory),
  counters: createCounters(new ArrayBuffer(COUNTER_BYTES)),
  payload: { ...NO_PAYLOAD_ACCESS, keyring: () => keyring },
  now,
  onRejection: () => undefined,
  onFault: () => undefined,
};

function tlsTerms({ certFile, keyFile, caFile, serverName }: NonNullable<PingOrder['tls']>): TlsTermination {
  const [cert, key, ca] = [certFile, keyFile, caFile].map((file) => readFileSync(file, 'utf8')) as [
    string,
    string,
    string,
  ];
  return termsOf({ cert, key }, { cert: ca }, { serverName });
}

const mode: FenceConfig['mode'] =
  order.listen === undefined
    ? {
        ...{ kind: 'transparent', port: 7946, peerPorts: [], proxyPort: 17946, uid: 7946 },
        ...{ tcpSource: 'peer', dscpMarks: true, kernelPath: false },
      }
    : { kind: 'listen', listen: { address: order.listen, port: 7946 }, app: { address: '127.0.0.1', port: 7947 } };
const pinger = createPinger({
  config: { mode, labelModes, encryption: { keyFiles: [], reseal } },
  context,
  network: OWN_NETWORK,
  streams: { transport, ...(tls === undefined ? {} : { tls: tlsTerms(tls) }) },
  clock: {
    now,
    wallNow: Date.now,
    after(delayMs, act) {
      const timer = setTimeout(act, delayMs);
      return () => clearTimeout(timer);
    },
  },
  counterBuffers: () => [],
  onBroadcasts() {},
});
const round = pinger.round();
if (round === undefined) throw new Error('nobody can be asked');
const said = ({ outcome, ...rest }: PingResult) => ('label' in rest ? `${outcome} ${rest.label}` : outcome);
const answers = order.targets.map(async (target) => [
  round.packet === undefined ? 'none' : said(await round.packet({ name: undefined, ...target })),
  said(await round.stream({ name: undefined, ...target })),
]);
process.stdout.write(`${JSON.stringify(await Promise.all(answers))}\n`);
pinger.stop();
