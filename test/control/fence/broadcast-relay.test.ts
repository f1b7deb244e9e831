import t from 'tap';
import { createBroadcastRelay, LABEL_AGE_MAX_MS } from '../../../src/control/fence/broadcast-relay.ts';
import type { PolicySettings } from '../../../src/core/policy/decide.ts';
import { encodeLabelHeader } from '../../../src/core/protocol/label.ts';
import type { Network } from '../../../src/proxy/network.ts';
import { FOREIGN, makeContext, OWN } from '../../proxy/harness.ts';
import { ack } from '../probe/ping-kit.ts';
import { configOf } from './config-kit.ts';

const MEMBER = { name: 'b-2', address: '127.0.0.2', port: 7946 };
const UNNAMED = { ...MEMBER, name: undefined };
const NOW_MS = 1_000_000;
const RESPONSE = Buffer.from(ack(7));
const labelled = (label: Uint8Array) => Buffer.concat([encodeLabelHeader(label), RESPONSE]);

const IN_POD = configOf().mode;
const ON_HOST = configOf({ transparent: { port: 7946, host: { user: 1000 } } }).mode;
const LISTENING = configOf({ transparent: undefined, listen: '0.0.0.0:7946', app: { address: '[::1]:7000' } }).mode;

/** A fence, by default at `enforce`, in a namespace with two addresses. `sent` has the datagrams that it has sent. */
function relayOf(mode: typeof IN_POD, advertised?: string, policy: Partial<PolicySettings> = {}) {
  const sent: [string, Buffer][] = [];
  const sockets = { open: 0 };
  const network = {
    inside: () => ({ eth0: ['10.0.0.1', '10.0.1.1'].map((address) => ({ address, family: 'IPv4' })) }),
    datagrams(family: number) {
      sockets.open++;
      return {
        on() {},
        close: () => sockets.open--,
        send(packet: Uint8Array, port: number, address: string, done: () => void) {
          sent.push([`IPv${family} ${address} ${port}`, Buffer.from(packet)]);
          done();
        },
      };
    },
  } as unknown as Network;
  const context = { ...makeContext(policy).context, now: () => NOW_MS };
  const proofs = { ownLabelMs: () => 0 };
  const relay = createBroadcastRelay({ mode, context, network, proofs, localAppAddress: () => advertised });
  return { relay, sent, sockets, network, proofs };
}

t.test('a response that has not passed the fence yet is filtered like any other packet', async (t) => {
  for (const [mode, member, app] of [
    [ON_HOST, MEMBER, 'IPv4 10.0.0.1 7946'],
    [IN_POD, { ...MEMBER, port: 7947 }, 'IPv4 10.0.0.1 7946'],
    [LISTENING, MEMBER, 'IPv6 ::1 7000'],
  ] as const) {
    const { relay, sent, sockets } = relayOf(mode, '10.0.0.1');
    for (const response of [labelled(FOREIGN), RESPONSE, labelled(OWN)]) relay(member, response);
    t.strictSame([sent, sockets.open], [[[app, RESPONSE]], 0]);
  }
});

t.test('in a pod, a response from the gossip port has lost its label, and is not filtered twice', async (t) => {
  const { relay, sent } = relayOf(IN_POD, '10.0.1.1');
  relay(MEMBER, RESPONSE);
  t.strictSame(sent, [['IPv4 10.0.1.1 7946', RESPONSE]]);
});

t.test('the response to a ping without a name needs a cluster label that proves membership', async (t) => {
  for (const mode of [ON_HOST, LISTENING])
    for (const stage of ['observe', 'accept'] as const) {
      const countRelayed = (response: Uint8Array, isLabelShared = false) => {
        const { relay, sent } = relayOf(mode, '10.0.0.1', { stage, isLabelShared });
        relay(UNNAMED, response);
        return sent.length;
      };
      t.equal(countRelayed(labelled(OWN)), 1, `our label at ${stage}`);
      t.equal(countRelayed(labelled(OWN), true), 0, 'a label that another ring uses too');
      t.equal(countRelayed(labelled(FOREIGN)), 0, 'a foreign label');
      t.equal(countRelayed(RESPONSE), 0, 'no label');
    }
});

t.test('in a pod, that label is gone, so the sender must just have used it', async (t) => {
  const { relay, sent, proofs } = relayOf(IN_POD, '10.0.0.1');
  const counts = [0, NOW_MS - LABEL_AGE_MAX_MS - 1, NOW_MS - LABEL_AGE_MAX_MS].map((ownLabelMs) => {
    proofs.ownLabelMs = () => ownLabelMs;
    relay(UNNAMED, RESPONSE);
    return sent.length;
  });
  t.strictSame(counts, [0, 0, 1]);
});

t.test('an app behind NAT gets the response at every local address', async (t) => {
  const { relay, sent } = relayOf(IN_POD);
  relay(MEMBER, RESPONSE);
  t.strictSame(
    sent.map(([app]) => app),
    ['IPv4 10.0.0.1 7946', 'IPv4 10.0.1.1 7946'],
  );
});

t.test('a response that arrives after the pod has gone is dropped', async (t) => {
  const { relay, network } = relayOf(IN_POD, '10.0.0.1');
  network.datagrams = () => {
    throw new Error('the namespace is closed');
  };
  t.doesNotThrow(() => relay(MEMBER, RESPONSE));
});
