/** A mock DNS server on loopback, whose answers come from a function. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { parseAddress } from '../../../src/core/protocol/address.ts';

/** Returns the name's address, or `NXDOMAIN`, `NODATA`, `SERVFAIL` or `SILENCE`. */
export type ClusterZone = (name: string) => string;

export interface ClusterDns {
  /** With the port. */
  readonly address: string;
  close(): Promise<void>;
}

const RESPONSE_CODES: Readonly<Record<string, number>> = { SERVFAIL: 2, NXDOMAIN: 3 };
const [TYPE_A, TYPE_AAAA] = [1, 28];

export async function startClusterDns(zone: ClusterZone, port = 0): Promise<ClusterDns> {
  const socket = createSocket('udp4', (query, from) => {
    const response = respond(query, zone);
    if (response !== undefined) socket.send(response, from.port, from.address);
  });
  await once(socket.bind(port, '127.0.0.1'), 'listening');
  return {
    address: `127.0.0.1:${socket.address().port}`,
    close: () => new Promise((resolve) => socket.close(resolve)),
  };
}

function respond(query: Buffer, zone: ClusterZone): Buffer | undefined {
  const labels: string[] = [];
  let offset = 12;
  for (; query.readUInt8(offset) > 0; offset += 1 + query.readUInt8(offset))
    labels.push(query.toString('latin1', offset + 1, offset + 1 + query.readUInt8(offset)));
  const answer = zone(labels.join('.').toLowerCase());
  if (answer === 'SILENCE') return undefined;
  const type = query.readUInt16BE(offset + 1);
  const address = type === (answer.includes(':') ? TYPE_AAAA : TYPE_A) ? parseAddress(answer) : undefined;
  const head = Buffer.from(query.subarray(0, offset + 5));
  head.writeUInt16BE(0x8180 | (RESPONSE_CODES[answer] ?? 0), 2);
  head.writeUInt16BE(address === undefined ? 0 : 1, 6);
  head.writeUInt32BE(0, 8);
  if (address === undefined) return head;
  const data = type === TYPE_A ? address.subarray(12) : address;
  return Buffer.concat([head, Buffer.of(0xc0, 12, 0, type, 0, 1, 0, 0, 0, 30, 0, data.length), data]);
}
