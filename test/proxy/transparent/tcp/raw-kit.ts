/** A loop of the engine inside the test's process: turned between node's own events, so that node's sockets run beside it. */
import { EventEmitter } from 'node:events';
import type { Test as Tap } from 'tap';
import { parseAddress } from '../../../../src/core/protocol/address.ts';
import type { Endpoint } from '../../../../src/proxy/contract.ts';
import type { SocketOwner, StreamSocket } from '../../../../src/proxy/tcp/socket.ts';
import { createStreams } from '../../../../src/proxy/tcp/streams.ts';
import { SOCKADDR_MAX_BYTES, sockaddr } from '../../../../src/proxy/transparent/sockaddr.ts';
import { loadSyscalls, SOCK_STREAM, type Syscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import { acceptStreams } from '../../../../src/proxy/transparent/tcp/accept-loop.ts';
import { rawDiallers } from '../../../../src/proxy/transparent/tcp/dial.ts';
import { RawIo, type RawSocket } from '../../../../src/proxy/transparent/tcp/raw-socket.ts';
import { Loop } from '../../../../src/proxy/transparent/thread/loop.ts';
import { type StreamEngine, useEngine } from '../../harness.ts';
import { until } from '../../sockets.ts';

/** A wait of the loop, ms: node's events come late by so much at most. */
const WAIT_MS = 1;

export interface TurnedLoop {
  readonly calls: Syscalls;
  readonly loop: Loop;
  readonly io: RawIo;
  /** Connections that raw listeners took. */
  accepted: number;
  /** Stops turning and closes it. */
  close(): void;
}

/** A TCP socket that listens on a free port of 127.0.0.1, for acceptStreams. */
export function listenStreams(calls: Syscalls): { readonly fd: number; readonly at: Endpoint } {
  const fd = calls.socket(4, SOCK_STREAM);
  calls.bind(fd, sockaddr(parseAddress('127.0.0.1') as Uint8Array, 0));
  calls.listen(fd, 1_024);
  const name = Buffer.alloc(SOCKADDR_MAX_BYTES);
  calls.getsockname(fd, name);
  return { fd, at: { address: '127.0.0.1', port: name.readUInt16BE(2) } };
}

/** A raw socket that dials `to`. */
export function dialRaw(io: RawIo, to: Endpoint): RawSocket {
  const bindPeer = () => {
    throw new Error("nobody is dialled from a peer's address");
  };
  return rawDiallers(io, io.calls, bindPeer).plain(to);
}

/** Turns the loop until it is closed. What a listener of it throws fails the process, as it would in the engine. */
export async function turnedLoop(): Promise<TurnedLoop> {
  const calls = await loadSyscalls();
  const loop = new Loop(calls);
  let open = true;
  const turn = () => {
    if (!open) return;
    loop.turn(WAIT_MS);
    setImmediate(turn);
  };
  setImmediate(turn);
  return {
    calls,
    loop,
    io: new RawIo(loop, calls),
    accepted: 0,
    close() {
      open = false;
      loop.close();
    },
  };
}

/** Tells how many bytes the owner of `socket` is given. It keeps that owner for good, and shares it with the other side's. */
function onDataOf(socket: RawSocket, tell: (bytes: number) => void): void {
  const { owner } = socket;
  if (owner === undefined) return;
  const onData = owner.onData.bind(owner);
  owner.onData = (from, chunk) => {
    const { length } = chunk;
    onData(from, chunk);
    if (from === socket) tell(length);
  };
}

/** Streams over raw sockets, for the tests of both engines. */
export function rawEngine(turned: TurnedLoop): StreamEngine {
  const { io, calls, loop } = turned;
  return {
    async open(made, settings, { targetPort, timers, member, direction, onDial }) {
      const streams = createStreams(made.context, settings, undefined, timers ?? loop.timers, calls.md5);
      let taken = 0;
      const { fd, at } = listenStreams(calls);
      const listener = acceptStreams(io, fd, {
        onFault: (error) => {
          throw error;
        },
        onStream(socket, peer) {
          turned.accepted++;
          const dial = () => {
            onDial();
            return dialRaw(io, { address: '127.0.0.1', port: targetPort });
          };
          streams.accept(socket, { direction: direction(), peer: member ?? peer, dial });
          onDataOf(socket, (bytes) => {
            taken += bytes;
          });
        },
      });
      return {
        streams,
        port: at.port,
        taken: () => taken,
        async close() {
          listener.close();
          streams.stop();
          await until('its streams to close', () => streams.counts().inbound + streams.counts().outbound === 0);
        },
      };
    },
  };
}

/** Runs the tests of files in test/proxy over raw sockets. Node's own runs of the same files are theirs. */
export async function runOverRaw(t: Tap, files: readonly string[]): Promise<void> {
  const turned = await turnedLoop();
  t.teardown(() => turned.close());
  useEngine(rawEngine(turned));
  for (const file of files) await import(`../../${file}.test.ts`);
  void t.test('raw sockets carried it', async (t) => {
    t.ok(turned.accepted >= files.length, `${turned.accepted} connections`);
  });
}

/** What a socket tells from now on: the chunks of its data as text, and the names of all else. */
export function storyOf(socket: RawSocket): readonly string[] {
  const story: string[] = [];
  eventsOf(socket)
    .on('data', (chunk) => story.push(chunk.toString()))
    .on('end', () => story.push('end'))
    .on('error', () => story.push('error'))
    .on('close', () => story.push('close'));
  return story;
}

interface Events {
  data: [chunk: Buffer];
  end: [];
  drain: [];
  connect: [];
  error: [error: Error];
  close: [hadError: boolean];
}

/** An owner of a socket that tells its events to listeners, as node's sockets do. */
export class SocketEvents extends EventEmitter<Events> implements SocketOwner {
  onData(_socket: StreamSocket, chunk: Buffer): void {
    this.emit('data', chunk);
  }
  onEnd(): void {
    this.emit('end');
  }
  onDrain(): void {
    this.emit('drain');
  }
  onConnect(): void {
    this.emit('connect');
  }
  onError(_socket: StreamSocket, error: Error): void {
    // Without a listener this would throw.
    if (this.listenerCount('error') > 0) this.emit('error', error);
  }
  onClose(_socket: StreamSocket, hadError: boolean): void {
    this.emit('close', hadError);
  }
}

/** The events of `socket` from now on. */
export function eventsOf(socket: StreamSocket): SocketEvents {
  const events = new SocketEvents();
  socket.owner = events;
  return events;
}
