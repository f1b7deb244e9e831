import t from 'tap';
import { createLocalAddresses } from '../../../../src/proxy/addresses.ts';
import type { AcceptedStream } from '../../../../src/proxy/contract.ts';
import type { Resettable } from '../../../../src/proxy/tcp/socket.ts';
import { SOCKADDR_MAX_BYTES } from '../../../../src/proxy/transparent/sockaddr.ts';
import { loadSyscalls, type Syscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import { RawIo, type RawSocket } from '../../../../src/proxy/transparent/tcp/raw-socket.ts';
import { createConnectionHandler } from '../../../../src/proxy/transparent/tcp/streams.ts';
import { Loop } from '../../../../src/proxy/transparent/thread/loop.ts';
import { requireLinux, skipFileIf } from '../../../platform.ts';
import { makeContext } from '../../harness.ts';
import { dialRaw, listenStreams, storyOf } from './raw-kit.ts';

await skipFileIf(requireLinux());

/** Streams that the kernel rules bring: which source ports of a peer a connection under its address must not take. */

const PEER = '203.0.113.9';
const APP = { address: '127.0.0.1', port: 7946 };

class Idle implements Resettable {
  readonly destroyed = false;
  readonly connecting = false;
  readonly writableEnded = false;
  readonly writableFinished = false;
  destroy(): this {
    return this;
  }
  resetAndDestroy(): this {
    return this;
  }
}

t.test('a port that a peer uses again stays busy when the former stream is over late', async (t) => {
  let busy: (port: number) => boolean = () => false;
  const taken: AcceptedStream<Resettable>[] = [];
  const take = createConnectionHandler<Resettable>(makeContext().context, {
    proxyPort: 1,
    tcpSource: 'peer',
    local: createLocalAddresses(() => 0),
    diallers: {
      plain: () => new Idle(),
      asPeer(_peer, _app, tells) {
        busy = tells;
        return new Idle();
      },
    },
    streams: {
      accept: (_socket, stream) => void taken.push(stream),
      counts: () => ({ inbound: 0, outbound: 0 }),
      appUp: () => undefined,
      stop: () => 0,
    },
  });
  // The peer's side of the first has closed, the app's has not yet.
  take(new Idle(), { address: PEER, port: 62_000 }, APP);
  take(new Idle(), { address: PEER, port: 62_000 }, APP);
  taken[0]?.dial();
  t.ok(busy(62_000));
  t.notOk(busy(62_001));
  taken[0]?.onClosed?.();
  t.ok(busy(62_000), 'the second is open');
  taken[1]?.onClosed?.();
  t.notOk(busy(62_000));
});

// Whoever is dialled and answers before the engine's next turn is over is read without being watched; others are watched from then on.

const calls = await loadSyscalls();
const WAIT_MS = 60_000;

/** A connection to somebody who does what the test says, over a loop that the test turns. */
function dialled() {
  const watched: number[] = [];
  const waits: number[] = [];
  const counting: Syscalls = {
    ...calls,
    epollAdd(epoll, fd, events, low, high) {
      watched.push(fd);
      calls.epollAdd(epoll, fd, events, low, high);
    },
    epollWait(epoll, events, max, timeoutMs) {
      waits.push(timeoutMs);
      return calls.epollWait(epoll, events, max, timeoutMs);
    },
  };
  const loop = new Loop(counting);
  const listener = listenStreams(calls);
  const socket: RawSocket = dialRaw(new RawIo(loop, counting), listener.at);
  const story = storyOf(socket);
  const accept = () => calls.accept(listener.fd, Buffer.alloc(SOCKADDR_MAX_BYTES));
  const close = () => {
    socket.destroy();
    loop.turn(0);
    calls.close(listener.fd);
    loop.close();
  };
  return { loop, socket, story, watched, waits, accept, close };
}

t.test('an answer and its end, before the next turn: never watched', async (t) => {
  const { loop, socket, story, watched, waits, accept, close } = dialled();
  socket.write(Buffer.from('question'));
  loop.turn(0);
  t.notOk(socket.connecting, 'sent in one turn');
  const peer = accept();
  calls.send(peer, Buffer.from('answer'));
  calls.shutdown(peer);
  loop.turn(WAIT_MS);
  t.equal(waits.at(-1), 0, 'the next one does not wait');
  t.strictSame(story, ['answer', 'end']);
  t.strictSame(watched, []);
  calls.close(peer);
  close();
});

t.test('a reset before the next turn is told', async (t) => {
  const { loop, socket, story, watched, accept, close } = dialled();
  socket.write(Buffer.from('question'));
  loop.turn(0);
  const peer = accept();
  calls.lingerZero(peer);
  calls.close(peer);
  loop.turn(WAIT_MS);
  loop.turn(0);
  t.strictSame(story, ['error', 'close']);
  t.strictSame(watched, []);
  close();
});

t.test('an answer that takes longer: watched from the next turn on, once', async (t) => {
  const { loop, socket, story, watched, accept, close } = dialled();
  socket.write(Buffer.from('question'));
  loop.turn(0);
  const peer = accept();
  loop.turn(10);
  t.strictSame(story, []);
  t.strictSame(watched, [socket.fd]);
  calls.send(peer, Buffer.from('answer'));
  loop.turn(WAIT_MS);
  calls.shutdown(peer);
  loop.turn(WAIT_MS);
  t.strictSame(story, ['answer', 'end']);
  t.strictSame(watched, [socket.fd]);
  calls.close(peer);
  close();
});

t.test('one that is paused meanwhile is not read, and waits', async (t) => {
  const { loop, socket, story, accept, close } = dialled();
  socket.write(Buffer.from('question'));
  loop.turn(0);
  socket.pause();
  const peer = accept();
  calls.send(peer, Buffer.from('answer'));
  loop.turn(10);
  t.strictSame(story, []);
  socket.resume();
  loop.turn(WAIT_MS);
  t.strictSame(story, ['answer']);
  calls.close(peer);
  close();
});

t.test('a last write and its FIN arrive, and the socket is closed without being watched', async (t) => {
  const { loop, socket, story, watched, accept, close } = dialled();
  const results: unknown[] = [];
  socket.writeAndClose(Buffer.from('packet'), (error) => results.push(error));
  loop.turn(0);
  const peer = accept();
  const into = Buffer.alloc(16);
  t.strictSame([calls.read(peer, into), calls.read(peer, into)], ['packet'.length, 0]);
  t.strictSame([results, story, watched], [[undefined], ['close'], []]);
  calls.close(peer);
  close();
});
