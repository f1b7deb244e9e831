/** Broadcasts may reach only a member, so the fence must recognise every packet of the app that can carry them. */
import t from 'tap';
import { compressMessage } from '../../src/core/protocol/codec/compression.ts';
import { encodeMessage } from '../../src/core/protocol/messages.ts';
import { addCrc, encodeCompound } from '../../src/core/protocol/packet.ts';
import { CachedPeer } from '../../src/proxy/judge.ts';
import { PacketPayload } from '../../src/proxy/packets.ts';
import { alive } from '../core/gossip/frames.ts';
import { makeContext, PEER } from './harness.ts';

const ACK = encodeMessage({ type: 'ackResp', SeqNo: 1, Payload: new Uint8Array(0) });
const ALIVE = encodeMessage(alive('member'));

/** The app has sent plaintext before. The packet lies between two acks, as it can in a receive buffer. */
function hasBroadcasts(packet: Uint8Array) {
  const payload = new PacketPayload(makeContext().context, { direction: 'outbound', transport: 'native' });
  const memory = Buffer.concat([ACK, packet, ACK]);
  const peer = new CachedPeer(PEER.address, PEER.port);
  payload.take(memory, 0, ACK.length, peer);
  payload.take(memory, ACK.length, ACK.length + packet.length, peer);
  return payload.hasBroadcasts();
}

t.test('a probe has broadcasts only if they are piggybacked on it', async (t) => {
  const wrappings = {
    bare: (bytes: Uint8Array) => bytes,
    checksum: addCrc,
    compressed: (bytes: Uint8Array) => compressMessage(bytes, 0),
  };
  for (const [name, wrap] of Object.entries(wrappings)) {
    const packets = [ACK, encodeCompound([ACK, ACK]), ALIVE, encodeCompound([ACK, ALIVE])];
    t.strictSame(packets.map(wrap).map(hasBroadcasts), [false, false, true, true], name);
  }
});

t.test('a packet that cannot be read is assumed to have broadcasts', async (t) => {
  t.ok(hasBroadcasts(addCrc(new Uint8Array(0))), 'a checksum without a message');
  const ciphertext = Buffer.concat([Buffer.of(0x00, 0x8f), Buffer.alloc(43, 0xc1)]);
  t.ok(hasBroadcasts(ciphertext), 'ciphertext that begins like a ping');
});
