/**
 * `played-peers.ts APP ADDRESS…`: plays a quiet serf ring with a member at each address. The members answer pings and push/pulls, and one after the other
 * pings the real agent at APP. Two hundred real agents that join each other would overload a small machine. Prints "up" once it listens.
 */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { serveStream } from '../src/commands/demo/exchange.ts';
import { addressBytes, LAN_TIMING } from '../src/commands/demo/settings.ts';
import { MemberTable } from '../src/commands/demo/table.ts';
import { encodeMessage, type PushPullNode } from '../src/core/protocol/messages.ts';
import { decodePacket } from '../src/core/protocol/packet.ts';

const PORT = 7946;
const NO_BYTES = new Uint8Array(0);
/** The versions of memberlist's protocol and of serf's that an agent announces. */
const SERF_VERSIONS = Uint8Array.of(1, 5, 2, 2, 5, 4);
const OWNER = 'nobody';

const [app = '', ...addresses] = process.argv.slice(2);
const nameAt = (address: string): string => `member-${address}`;

/** All played members share one table. It answers to every name, and leaves out the member that a table must belong to. */
class SharedTable extends MemberTable {
  override isSelf(): boolean {
    return true;
  }

  override states(): PushPullNode[] {
    return super.states().filter(({ Name }) => Name !== OWNER);
  }
}

const table = new SharedTable({
  settings: { name: OWNER, advertise: { address: '127.0.0.1', port: PORT }, timing: LAN_TIMING },
  broadcast() {},
  onEvent() {},
});

const members = addresses.map((address) => {
  const [name, Addr] = [nameAt(address), addressBytes(address)];
  table.alive({ type: 'alive', Incarnation: 1, Node: name, Addr, Port: PORT, Meta: NO_BYTES, Vsn: SERF_VERSIONS });
  const socket = createSocket('udp4').bind(PORT, address);
  socket.on('message', (packet, from) => {
    for (const message of decodePacket(packet).messages) {
      if (message.type !== 'ping') continue;
      socket.send(encodeMessage({ type: 'ackResp', SeqNo: message.SeqNo, Payload: NO_BYTES }), from.port, from.address);
    }
  });
  return { socket, source: { SourceAddr: Addr, SourcePort: PORT, SourceNode: name } };
});

let pings = 0;
setInterval(() => {
  const member = members[pings++ % members.length];
  member?.socket.send(encodeMessage({ type: 'ping', SeqNo: pings, Node: nameAt(app), ...member.source }), PORT, app);
}, LAN_TIMING.probeIntervalMs);

const server = createServer({ allowHalfOpen: true }, (socket) => {
  // A fence may reset a connection once it has its answer.
  socket.on('error', () => undefined);
  void serveStream(socket, {
    table,
    streamTimeoutMs: LAN_TIMING.streamTimeoutMs,
    dial: ({ address, port }) => connect(port, address),
  });
});
await once(server.listen(PORT, '0.0.0.0'), 'listening');
process.stdout.write('up\n');
