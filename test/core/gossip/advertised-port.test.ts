import t from 'tap';
import { advertisedPortText, FIRST_PACKET_MS, REACHED_MS } from '../../../src/core/gossip/advertised-port.ts';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { SILENT_MS } from '../../../src/core/gossip/members.ts';
import { createStreamInspection, inspectPacket } from '../../../src/core/gossip/read-gossip.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import {
  encodeFencePing,
  encodeMessage,
  encodePushPull,
  type PushPullNode,
} from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { matches } from '../../matches.ts';
import { alive, appFrame, foreignFrame, frame, ping, row, START_MS } from './frames.ts';

const APP = { address: '10.0.0.1', port: 18_301 };
const AT_APP = row('app', 'alive', APP.address, { Port: APP.port });
const AT_FENCE = row('app', 'alive', APP.address, { Port: 8_301 });
const DUE_MS = START_MS + FIRST_PACKET_MS;

function listenFence() {
  const view = createGossipView({
    ...{ startedMs: START_MS, identity: { cidrs: [], names: [] }, graceMs: 0, proven: () => false },
    isLocal: (address, port) => address === APP.address && port === AT_FENCE.Port,
    isAppPort: (address, port) => address === APP.address && port === APP.port,
  });
  return {
    found: (nowMs = DUE_MS) => view.advertisedPort?.pastFence(nowMs),
    packet: (source: FrameSource, bytes = encodeMessage(ping('app'))) =>
      finish(inspectPacket(view, source, bytes, undefined)),
    /** The app's answer to a push/pull, unless `change` says otherwise. */
    table(nodes: PushPullNode[], change: Partial<FrameSource> = {}, cutBytes = 0) {
      const inspection = createStreamInspection(view, frame({ kind: 'stream', answer: true, ...change }), undefined);
      const bytes = encodePushPull({ join: true, nodes, userState: new Uint8Array(0) });
      finish(inspection.push(bytes.subarray(0, bytes.length - cutBytes)));
      finish(inspection.end(true));
    },
  };
}

t.test("the app's table shows the port, until another table of the app does not", async (t) => {
  const { table, found } = listenFence();
  table([row('other', 'alive', '10.0.0.2'), AT_APP, { ...AT_FENCE, State: row('', 'dead').State }]);
  t.equal(found(DUE_MS - 1), undefined, 'a first packet may still come');
  table([AT_APP], { atMs: DUE_MS });
  t.strictSame(found(), APP, 'a second table does not begin the wait anew');
  table([AT_FENCE], { answer: false });
  t.strictSame(found(START_MS + 2 * SILENT_MS), APP, "neither time nor a peer's table ends it");
  table([AT_FENCE]);
  t.equal(found(), undefined);
});

t.test('what does not show it', async (t) => {
  const cases: Record<string, (fence: ReturnType<typeof listenFence>) => void> = {
    "a peer's table": ({ table }) => table([AT_APP], { answer: false }),
    "a peer's alive message": ({ packet }) =>
      packet(frame({ atMs: START_MS - REACHED_MS }), encodeMessage(alive('app', APP.address, { Port: APP.port }))),
    'a published port': ({ table }) => table([{ ...AT_APP, Port: 32_768 }]),
    "a NAT address with the app's port": ({ table }) => table([row('app', 'alive', '192.0.2.1', { Port: APP.port })]),
    'a former self that has left': ({ table }) => table([row('old', 'left', APP.address, { Port: APP.port })]),
    'a former self beside the app at the fence': ({ table }) => table([{ ...AT_APP, Name: 'old' }, AT_FENCE]),
    'a table that is cut short': ({ table }) => table([{ ...AT_APP, Name: 'old' }, AT_FENCE], {}, 5),
  };
  for (const [name, play] of Object.entries(cases)) {
    const fence = listenFence();
    play(fence);
    t.equal(fence.found(), undefined, name);
  }
});

t.test("members' packets show that the advertised port is redirected to the fence", async (t) => {
  const { table, packet, found } = listenFence();
  table([AT_APP]);
  packet(frame({ rejected: true }));
  packet(foreignFrame('green', { kind: 'packet', rejected: false }));
  packet(appFrame());
  packet(frame(), encodeFencePing({ seqNo: 1, node: '' }));
  t.strictSame(found(), APP, 'those of foreigners, of the app and of other fences do not');
  packet(frame());
  t.equal(found(START_MS + REACHED_MS), undefined);
  t.strictSame(found(START_MS + REACHED_MS + 1), APP);
});

t.test('the text names both ports, and both ways out', async (t) => {
  const text = advertisedPortText({ advertised: APP, fence: 'port 8301' });
  matches(t, text, /^the app advertises 10\.0\.0\.1:18301, .*advertise port 8301\..*docs\/install\/hosts\.md/);
});
