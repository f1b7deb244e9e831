import t from 'tap';
import { encodeMessage } from '../../src/core/protocol/messages.ts';
import { appSeals, notePacketOfApp } from '../../src/proxy/app.ts';
import { makeContext } from './harness.ts';

t.test(
  'the first ping of an app tells that its gossip is plain; ciphertext that begins like one does not',
  async (t) => {
    const ping = encodeMessage({
      type: 'ping',
      SeqNo: 1,
      Node: 'them',
      SourceAddr: new Uint8Array(0),
      SourcePort: 0,
      SourceNode: '',
    });
    const { context } = makeContext();
    t.equal(appSeals(context), undefined);
    notePacketOfApp(context, ping);
    t.equal(appSeals(context), false);
    const sealed = Buffer.alloc(60, 0xc3);
    for (const second of [0x80, 0x81, 0x8f]) {
      const { context } = makeContext();
      sealed[0] = 1;
      sealed[1] = second;
      notePacketOfApp(context, sealed);
      t.equal(appSeals(context), undefined, 'not sure');
      sealed[1] = 0xc3;
      notePacketOfApp(context, sealed);
      t.equal(appSeals(context), true);
    }
  },
);
