/** Which connection a full server closes. */
import t from 'tap';
import { ConnectionLimiter } from '../../../src/report/admin/connection-limiter.ts';

/** Lets the clients enter in turn, and returns the indexes of the connections that were closed. */
function evicted(capacity: number, clients: readonly string[], sizes: readonly number[] = []): number[] {
  const room = new ConnectionLimiter(capacity);
  const closed: number[] = [];
  for (const [index, remoteAddress] of clients.entries()) {
    const leave = room.enter({ remoteAddress, destroy: () => closed.push(index) as never }, sizes[index]);
    if (remoteAddress === 'brief') leave();
  }
  return closed;
}

t.test('a full room evicts', async (t) => {
  t.strictSame(evicted(2, ['a', 'brief', 'brief', 'b']), [], 'nobody for places that were given back');
  t.strictSame(evicted(3, ['leader', 'a', 'a', 'a', 'b']), [1, 2], 'the oldest of the client with the most');
  const many = Array.from({ length: 128 }, (_, index) => `${index}`);
  t.strictSame(evicted(128, [...many, 'kubelet', 'kubelet', 'a']), [0, 1, 2], 'no probe for coming with another');
  t.strictSame(evicted(6, ['a', 'a', 'a', 'b'], [2, 2, 2, 3]), [0, 1], 'as many as the size demands');
});
