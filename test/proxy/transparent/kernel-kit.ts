/** A stand-in for the kernel's side of datagram batches: it follows the addresses in them as the kernel would, so layouts are tested too. */

import type { DropReason } from '../../../src/core/policy/counters.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import type { LocalAddresses } from '../../../src/proxy/addresses.ts';
import type { FenceContext } from '../../../src/proxy/contract.ts';
import { POD_LAYOUT } from '../../../src/proxy/transparent/kernel/layout.ts';
import { sockaddr } from '../../../src/proxy/transparent/sockaddr.ts';
import type { Syscalls } from '../../../src/proxy/transparent/syscalls.ts';
import { createDatagramBatches, type DatagramBatches } from '../../../src/proxy/transparent/udp/batch.ts';
import type { DatagramFlow } from '../../../src/proxy/transparent/udp/flows.ts';
import { PacketPath } from '../../../src/proxy/transparent/udp/packets.ts';

export interface Place {
  readonly address: string;
  readonly port: number;
}

/** What waits in a socket. */
export interface Queued {
  readonly source: Place;
  /** The original destination, as the control message of intercepted traffic tells it. */
  readonly destination?: Place;
  readonly payload: Uint8Array;
}

/** What was given to sendmmsg, or to sendto. */
export interface SentDatagram {
  readonly fd: number;
  readonly bytes: Buffer;
  /** The sockaddr; empty: none. */
  readonly name: Buffer;
}

export interface KernelKit {
  readonly calls: Syscalls;
  readonly queue: Queued[];
  readonly sent: SentDatagram[];
  /** Asked for each datagram that is to be sent: the errno that it is refused with. */
  refuse: (n: number) => string | undefined;
}

const BLOCK_SPACING = 2 ** 33;

/** `more`: further calls that the test needs. */
export function createKernelKit(more: Partial<Syscalls> = {}): KernelKit {
  const blocks: Uint8Array[] = [];
  const queue: Queued[] = [];
  const sent: SentDatagram[] = [];
  let errno = '';
  let asked = 0;
  const at = (address: bigint) => {
    const block = blocks[Math.floor(Number(address) / BLOCK_SPACING)] as Uint8Array;
    const offset = Number(address) % BLOCK_SPACING;
    return Buffer.from(block.buffer, block.byteOffset + offset, block.length - offset);
  };
  const name = ({ address, port }: Place) => sockaddr(parseAddress(address) as Uint8Array, port);
  const recvmmsg = (_fd: number, headers: number, count: number) => {
    if (queue.length === 0) {
      errno = 'EAGAIN';
      return -1;
    }
    const got = queue.splice(0, count);
    got.forEach(({ source, destination, payload }, i) => {
      const header = at(BigInt(headers + 64 * i));
      const from = name(source);
      if (header.readUInt32LE(8) < from.length) throw new Error('no room for a name');
      at(header.readBigUInt64LE(0)).set(from);
      header.writeUInt32LE(from.length, 8);
      const iov = at(header.readBigUInt64LE(16));
      if (Number(iov.readBigUInt64LE(8)) < payload.length) throw new Error('no room for a payload');
      at(iov.readBigUInt64LE(0)).set(payload);
      header.writeUInt32LE(payload.length, 56);
      writeControl(header, header.readUInt32LE(40), destination === undefined ? undefined : name(destination));
    });
    return got.length;
  };
  const writeControl = (header: Buffer, room: number, original: Buffer | undefined) => {
    header.writeUInt32LE(0, 40);
    if (original === undefined || room < 16 + original.length) return;
    const control = at(header.readBigUInt64LE(32));
    const v4 = original.readUInt16LE(0) === 2;
    control.writeBigUInt64LE(BigInt(16 + original.length), 0);
    control.writeInt32LE(v4 ? 0 : 41, 8);
    control.writeInt32LE(v4 ? 20 : 74, 12);
    control.set(original, 16);
    header.writeUInt32LE((16 + original.length + 7) & ~7, 40);
  };
  const kit: KernelKit = { calls: undefined as never, queue, sent, refuse: () => undefined };
  const give = (fd: number, bytes: Buffer, to: Buffer): boolean => {
    const refused = kit.refuse(asked++);
    if (refused !== undefined) errno = refused;
    else sent.push({ fd, bytes: Buffer.from(bytes), name: Buffer.from(to) });
    return refused === undefined;
  };
  const sendmmsg = (fd: number, headers: number, count: number) => {
    for (let i = 0; i < count; i++) {
      const header = at(BigInt(headers + 64 * i));
      const iov = at(header.readBigUInt64LE(16));
      const bytes = at(iov.readBigUInt64LE(0)).subarray(0, Number(iov.readBigUInt64LE(8)));
      const nameBytes = header.readUInt32LE(8);
      const to = nameBytes === 0 ? Buffer.alloc(0) : at(header.readBigUInt64LE(0)).subarray(0, nameBytes);
      if (!give(fd, bytes, to)) return i === 0 ? -1 : i;
    }
    return count;
  };
  const calls = {
    address(buffer: Uint8Array) {
      blocks.push(buffer);
      // Not at the start of a page, nor below what 32 bits can say.
      return (blocks.length - 1) * BLOCK_SPACING;
    },
    errno: () => errno,
    marks: POD_LAYOUT.marks,
    setInt: () => undefined,
    sendto: (fd: number, bytes: Buffer, length: number, to: Buffer) =>
      give(fd, Buffer.from(bytes.subarray(0, length)), to) ? length : -1,
    recvmmsg,
    sendmmsg,
    ...more,
  };
  blocks.push(Buffer.alloc(0));
  (kit as { calls: Syscalls }).calls = calls as unknown as Syscalls;
  return kit;
}

/** One datagram that the transparent path sent, before its headers. */
export interface SentPacket {
  readonly flow: DatagramFlow;
  readonly bytes: Buffer;
}

export interface PacketPathKit {
  readonly sent: SentPacket[];
  readonly batches: DatagramBatches;
  /** Brings them to the path in one batch. */
  handle(...datagrams: (Queued & { readonly destination: Place })[]): void;
}

/** What becomes of what the path sends; `undefined`: it is sent. */
export interface SendOutcome {
  readonly reason?: DropReason;
  readonly errno?: string;
  readonly oversize?: boolean;
}

export type Flood = ConstructorParameters<typeof PacketPath>[1]['flood'];
const NO_FLOOD: Flood = { backlogFilter: () => undefined, droppedFromBacklog: () => undefined };

/** The transparent path over a stand-in kernel and sender. */
export function createPacketPathKit(
  context: FenceContext,
  local: Pick<LocalAddresses, 'has' | 'inbound'>,
  options: { onTestDatagram?: (family: 4 | 6) => boolean; outcome?: SendOutcome; flood?: Flood | undefined } = {},
): PacketPathKit {
  const kernel = createKernelKit();
  const batches = createDatagramBatches(kernel.calls);
  const { onTestDatagram = () => false, outcome = {}, flood = NO_FLOOD } = options;
  const path = new PacketPath(context, {
    port: 7946,
    proxyPort: 17_946,
    received: batches.received,
    local: { ...local, several: () => false, revision: () => 1 },
    flood,
    onTestDatagram,
  });
  const sent: SentPacket[] = [];
  const sender: Parameters<PacketPath['receive']>[1] = {
    send(flow, at, bytes) {
      const copy = Buffer.from(batches.received.memory.subarray(at, at + bytes));
      sent.push({ flow, bytes: copy });
      if (outcome.oversize === true) path.onOversize();
      if (outcome.reason === undefined) path.onSent(flow);
      else path.onFailed(flow, bytes, outcome.reason, outcome.errno ?? '');
    },
    flush: () => undefined,
    exceededMtu: () => undefined,
  };
  return {
    sent,
    batches,
    handle(...datagrams) {
      kernel.queue.push(...datagrams);
      path.receive(3, sender);
    },
  };
}

/** Where a flow comes from and where it goes, as text, with the ports. */
export function endsOf(flow: DatagramFlow): { readonly from: string; readonly to: string } {
  const from = flow.inbound ? flow.remote : flow.own;
  return { from: `${from.address} ${from.port}`, to: `${flow.to.address} ${flow.to.port}` };
}
