import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { PeerErrors } from '../../../src/core/gossip/peer-errors.ts';
import { appFrame, frame } from './frames.ts';

const RESPONSE = appFrame({ kind: 'stream', answer: true });

function errorAfter(source: FrameSource, text: string) {
  const errors = new PeerErrors();
  errors.record(source, text);
  return errors.last(source.peer.address);
}

t.test('only a response to the app counts', async (t) => {
  t.strictSame(errorAfter(RESPONSE, 'ringfence: not admitted'), { from: 'fence', text: 'not admitted' });
  t.strictSame(errorAfter(RESPONSE, 'no installed keys'), { from: 'app', text: 'no installed keys' });
  t.equal(errorAfter(frame({ kind: 'stream' }), 'ringfence: not admitted'), undefined, 'anyone can send a request');
  t.equal(errorAfter(appFrame(), 'ringfence: not admitted'), undefined);
});

t.test("the peer's text is escaped and truncated", async (t) => {
  const error = errorAfter(RESPONSE, `ringfence: \u001b[2J${'a'.repeat(10_000)}`)?.text ?? '';
  t.ok(/^[ -~]{100,300}$/.test(error));
});
