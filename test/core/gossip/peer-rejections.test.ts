import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { PeerRejections } from '../../../src/core/gossip/peer-rejections.ts';
import { appFrame, frame } from './frames.ts';

const RESPONSE = appFrame({ kind: 'stream', answer: true });

function errorAfter(source: FrameSource, text: string) {
  const rejections = new PeerRejections();
  rejections.record(source, text);
  return rejections.lastError(source.peer.address);
}

t.test("only a fence's response to the app counts", async (t) => {
  t.equal(errorAfter(RESPONSE, 'ringfence: not admitted'), 'not admitted');
  t.equal(errorAfter(RESPONSE, 'no installed keys could decrypt the message'), undefined);
  t.equal(errorAfter(frame({ kind: 'stream' }), 'ringfence: not admitted'), undefined, 'anyone can send a request');
  t.equal(errorAfter(appFrame(), 'ringfence: not admitted'), undefined);
});

t.test("the peer's text is escaped and truncated", async (t) => {
  const error = errorAfter(RESPONSE, `ringfence: \u001b[2J${'a'.repeat(10_000)}`) ?? '';
  t.ok(/^[ -~]{100,300}$/.test(error));
});
