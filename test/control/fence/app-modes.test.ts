/** A fence learns the label of an encrypting app, which is a mock on loopback. */
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { createKeyring, openSealedStream, sealStream } from '../../../src/core/protocol/encryption.ts';
import { encodeLabelHeader } from '../../../src/core/protocol/label.ts';
import { decodeMessage, encodeMessage } from '../../../src/core/protocol/messages.ts';
import { noteStreamOfApp } from '../../../src/proxy/app.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import { appFrame } from '../../core/gossip/frames.ts';
import { pushPull } from '../../proxy/messages.ts';
import { startRecorder, until } from '../../proxy/sockets.ts';
import { configOf } from './config-kit.ts';
import { createFence } from './fence-kit.ts';

const KEY = Buffer.alloc(32, 7);
const KEYS = createKeyring([KEY]);
const LABEL = Buffer.from('of-its-own-making');
const CONTACT = { address: '10.0.0.2', transport: 'native' } as const;
const INTERFACES = { eth0: [{ family: 'IPv4', address: '127.0.0.1', internal: false }] };

/**
 * Answers only pings that have LABEL in the header and as associated data, as memberlist does. Other messages with that
 * header get an encrypted error. An app that predates labels sends the error whatever the header.
 */
function startApp(predatesLabels = false) {
  const header = Buffer.from(encodeLabelHeader(LABEL));
  return startRecorder(({ socket, received }) =>
    socket.on('data', () => {
      const opened = openSealedStream(KEYS, received().subarray(header.length), LABEL);
      if (!predatesLabels && !received().subarray(0, header.length).equals(header)) return void socket.end();
      const ping = opened.ok && opened.value.form === 'label' ? decodeMessage(opened.value.plain) : undefined;
      if (!ping?.ok || ping.value.type !== 'ping')
        return void socket.end(sealStream(KEYS, encodeMessage({ type: 'err', Error: 'not encrypted' }), LABEL, 1, 0));
      const ack = encodeMessage({ type: 'ackResp', SeqNo: ping.value.SeqNo, Payload: new Uint8Array(0) });
      socket.end(sealStream(KEYS, ack, LABEL, 1, 0));
    }),
  );
}

async function scene(t: Test, stage: string, hasKeys = true, predatesLabels = false) {
  const app = await startApp(predatesLabels);
  t.teardown(() => app.close());
  const keyFiles = hasKeys ? [join(t.testdir({ key: KEY.toString('base64') }), 'key')] : [];
  const config = configOf({ stage, transparent: { port: app.port }, encryption: { keyFiles } });
  const fence = await createFence(t, config, { network: { ...OWN_NETWORK, inside: <T>() => INTERFACES as T } });
  noteStreamOfApp(fence.context, sealStream(KEYS, Uint8Array.of(0), LABEL, 1, 0));
  return { app, fence };
}

for (const stage of ['observe', 'enforce']) {
  t.test(`the label is learned at ${stage}, and no other one`, async (t) => {
    const { fence } = await scene(t, stage);
    await fence.appLabel.verifyLabel(Buffer.from('of-a-neighbour'), CONTACT);
    t.equal(fence.app.learned, undefined);
    await fence.appLabel.verifyLabel(LABEL, CONTACT);
    t.strictSame([fence.app.learned?.label, fence.adoption.machine.stage()], [LABEL, stage]);
  });
}

t.test("without the keys, the label of the app's own frames is trusted", async (t) => {
  const { app, fence } = await scene(t, 'enforce', false);
  await fence.appLabel.verifyLabel(LABEL, CONTACT);
  t.strictSame([Buffer.from(fence.app.learned?.label ?? []), app.connections.length], [LABEL, 0]);
  t.equal(fence.context.snapshot().settings.keepsAppLabel, true);
});

t.test("without the keys, a peer's label is learned only if the app verifies it", async (t) => {
  const { fence } = await scene(t, 'accept', false);
  await fence.appLabel.tryPeerLabel(Buffer.from('of-a-neighbour'), CONTACT);
  t.equal(fence.app.learned, undefined);
  await fence.appLabel.tryPeerLabel(LABEL, CONTACT);
  t.strictSame(fence.app.learned?.label, LABEL);

  const old = await scene(t, 'accept', false, true);
  await old.fence.appLabel.tryPeerLabel(LABEL, CONTACT);
  t.equal(old.fence.app.learned, undefined, 'an app that predates labels responds to any label');
});

t.test("an app that gossips is not pinged with a peer's label", async (t) => {
  const { app, fence } = await scene(t, 'accept', false);
  fence.appLabel.noteFrame(appFrame({ atMs: fence.context.now(), label: LABEL }));
  await fence.appLabel.tryPeerLabel(Buffer.from('of-a-neighbour'), CONTACT);
  t.strictSame([Buffer.from(fence.app.learned?.label ?? []), app.connections.length], [LABEL, 0]);
});

t.test('inspection decrypts the answers of both sides while the label is replaced', async (t) => {
  const { fence } = await scene(t, 'enforce');
  await fence.appLabel.verifyLabel(LABEL, CONTACT);
  const ring = fence.config.label;
  for (const [direction, request, aad, member] of [
    ['outbound', LABEL, ring, 'told-by-the-peer'],
    ['inbound', ring, LABEL, 'told-by-the-app'],
  ] as const) {
    const tap = fence.context.payload.stream({
      ...{ atMs: fence.context.now(), direction, transport: 'native', kind: 'stream', labelState: 'own' },
      ...{ peer: { address: CONTACT.address, port: 7946 }, label: request, rejected: false, answer: true },
    });
    tap?.push(sealStream(KEYS, pushPull([member]), aad, 1, 0));
    tap?.end(true);
    await t.resolves(until(member, () => fence.inspection.gossip?.stateOf(member) !== undefined));
  }
});
