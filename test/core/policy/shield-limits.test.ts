/** The shield's limits apply to a whole packet, and end exactly where they are documented to. */
import t from 'tap';
import { createStreamShield, exploitInLargePacket, exploitInPacket } from '../../../src/core/policy/shield.ts';
import { formatAddress, parseAddress } from '../../../src/core/protocol/address.ts';
import { compressMessage } from '../../../src/core/protocol/codec/compression.ts';
import { DATAGRAM_EXPANDED_MAX_BYTES, PACKET_DEPTH_MAX } from '../../../src/core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { encodeMessage, encodePushPull } from '../../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../../src/core/protocol/packet.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { addressBytes, ping } from '../gossip/frames.ts';
import { aliveMessage } from './attacks.ts';

const SNAPPY = 1;
const HARMFUL = aliveMessage(Uint8Array.of(1));
const scan = (packet: Uint8Array) => exploitInPacket(packet, () => true, true);
const userMessage = (bytes: number) => new Uint8Array(bytes).fill(MESSAGE_TYPE.user);

t.test(
  'the parts of a datagram share one limit on decompressed bytes, and a packet over TCP has a higher one',
  async (t) => {
    const part = compressMessage(userMessage(DATAGRAM_EXPANDED_MAX_BYTES / 2), SNAPPY);
    const three = encodeCompound([part, part, part]);
    t.equal(scan(encodeCompound([part, part])), undefined);
    t.equal(scan(three), 'shield_bomb');
    t.equal(finish(exploitInLargePacket(three, () => true)), undefined);
  },
);

t.test('layers of compression count towards the depth of a packet', async (t) => {
  const nested = (depth: number): Uint8Array =>
    depth === 0 ? userMessage(1) : compressMessage(nested(depth - 1), SNAPPY);
  t.strictSame([scan(nested(PACKET_DEPTH_MAX)), scan(nested(PACKET_DEPTH_MAX + 1))], [undefined, 'shield_bomb']);
});

t.test('a truncated packet is not judged by the bytes that lie behind it', async (t) => {
  const compound = encodeCompound([HARMFUL]);
  t.equal(scan(compound), 'shield_bad_version');
  t.equal(
    exploitInPacket(compound, () => true, true, 0, compound.length - 1),
    undefined,
  );
  t.equal(
    exploitInPacket(Uint8Array.of(MESSAGE_TYPE.compound, 128), () => true, true, 0, 1),
    undefined,
  );
});

t.test('the address that a ping names is checked exactly as it was sent', async (t) => {
  for (const [address, SourceAddr] of [
    ['10.1.2.3', addressBytes('10.1.2.3')],
    ['fd00::1:2', parseAddress('fd00::1:2') as Uint8Array],
  ] as const) {
    const asked: string[] = [];
    const exploit = exploitInPacket(
      encodeMessage({ ...ping('a'), SourceAddr }),
      (bytes) => asked.push(formatAddress(bytes)) < 0,
      true,
    );
    t.strictSame([exploit, asked], ['shield_reflection', [address]]);
  }
});

t.test('a compressed push/pull announces the memory of both copies of its state', async (t) => {
  const packed = compressMessage(encodePushPull({ join: false, nodes: [], userState: userMessage(10_000) }), SNAPPY);
  const shield = createStreamShield();
  finish(shield.push(packed));
  t.ok(shield.announcedBytes() >= 20_000, `${shield.announcedBytes()} bytes`);
});
