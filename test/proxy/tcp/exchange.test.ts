/** When a connection waits, where it is sent, and what the fence reports about it. */
import t from 'tap';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { createKeyring, sealStream } from '../../../src/core/protocol/encryption.ts';
import { DSKIT_PACKET_MAX_BYTES } from '../../../src/core/protocol/limits.ts';
import { encodeFencePing, encodeMessage } from '../../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../../src/core/protocol/packet.ts';
import { STALLED_AFTER_MS } from '../../../src/proxy/tcp/outcome.ts';
import { alive, ping, suspect } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { framed, marked } from '../cases.ts';
import { dropped, FOREIGN, frames, OWN, PEER } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { GOSSIP, HARMFUL, pushPull } from '../messages.ts';
import { KERNEL_PATH_TAG, type MockStreamsOptions, mockStreams, RING_TAG } from './mock-streams.ts';

const TABLE = pushPull(['a', 'b']);
const NOTHING = Buffer.alloc(0);
const TLS = Buffer.from('160301000501000001', 'hex');
const PING = Buffer.from(encodeMessage(ping('a')));
const BROADCAST = Buffer.from(encodeMessage(alive('a')));
const OUTSIDER = { address: '10.0.0.9', port: 7946 };
const CHECKS = { rules: { asksMembers: true } };
const OBSERVE = { policy: { stage: 'observe' } } as const;
const packet = (body: Uint8Array) => framed('dskit-packet', Buffer.from(body));

/** The app has sent its member list to a peer, which has accepted the connection. */
function pushPullOfApp(options?: MockStreamsOptions) {
  const fence = mockStreams(options);
  const { client, server } = fence.open('outbound');
  client.receive(TABLE);
  server.connect();
  return { fence, client, server };
}

t.test("the health checks learn how the app's connection has ended", async (t) => {
  type Sockets = ReturnType<typeof pushPullOfApp>;
  const endings: Record<string, (sockets: Sockets) => unknown> = {
    [`completed after ${2 * TABLE.length} bytes`]: ({ client, server }) => [server.receive(TABLE), client.receiveFin()],
    [`closed after ${TABLE.length} bytes`]: ({ server }) => server.receiveFin(),
    [`reset after ${TABLE.length} bytes`]: ({ server }) => server.fail(),
    [`stalled after ${TABLE.length} bytes`]: ({ fence, client }) => [fence.pass(STALLED_AFTER_MS), client.fail()],
  };
  for (const [expected, end] of Object.entries(endings)) {
    const sockets = pushPullOfApp();
    end(sockets);
    sockets.client.close();
    sockets.server.close();
    t.strictSame(sockets.fence.reports, [expected]);
    t.strictSame(dropped(sockets.fence.reading()), {});
    t.equal(sockets.fence.streams.appUp(), undefined, "a peer's connection says nothing about the app");
  }
});

t.test("a rejection is reported to the health checks only for the app's own exchanges", async (t) => {
  const reportsOf = (direction: 'inbound' | 'outbound', request: Uint8Array) => {
    const fence = mockStreams();
    fence.world.canWait = false;
    fence.open(direction, { peer: OUTSIDER }).client.receive(request).receiveFin();
    t.strictSame(fence.reasons(), ['peer_not_admitted']);
    return fence.reports;
  };
  t.strictSame(reportsOf('outbound', TABLE), ['rejected after 0 bytes']);
  t.strictSame(reportsOf('inbound', TABLE), []);
  t.strictSame(reportsOf('outbound', packet(GOSSIP)), []);
  t.strictSame(reportsOf('outbound', encodeFencePing({ seqNo: 1, node: 'a' })), []);
});

t.test('a dial that fails, throws or times out is reported once, as a failed dial', async (t) => {
  const fence = mockStreams();
  const refused = fence.open('outbound');
  refused.client.receive(TABLE);
  refused.server.fail('refused');
  const dial = () => {
    throw new Error('no sockets');
  };
  const { client } = fence.open('outbound', { dial });
  client.receive(TABLE);
  t.strictSame(fence.reports, ['127.0.0.1: refused', '127.0.0.1: no sockets']);
  t.strictSame([refused.client.destroyed, client.destroyed], [true, true]);
  const slow = mockStreams({ limits: { connectTimeoutMs: 100 } });
  const hanging = slow.open('outbound');
  hanging.client.receive(TABLE);
  slow.pass(100);
  matches(t, hanging.server.error, { message: 'no connection within 100 ms' });
});

t.test('a client that gives up during the dial does not make its destination unreachable', async (t) => {
  const fence = mockStreams();
  fence.open('outbound').client.receive(TABLE).fail();
  t.strictSame([fence.reports, dropped(fence.reading())], [[], {}]);
});

t.test('the forwarding delay runs from the header to the connection, and counts only what passes', async (t) => {
  const delays = (fence: ReturnType<typeof mockStreams>) =>
    fence.reading().forward.flatMap(({ buckets, sumSeconds }) => (buckets.some(Boolean) ? sumSeconds : []));
  const fence = mockStreams();
  const { client, server } = fence.open('outbound');
  client.receive(TABLE);
  fence.pass(250);
  t.strictSame(delays(fence), []);
  server.connect();
  t.strictSame(delays(fence), [0.25]);
  for (const [stage, expected] of [
    ['observe', [0]],
    ['enforce', []],
  ] as const) {
    const observer = mockStreams(OBSERVE);
    const early = observer.open('inbound');
    early.server.connect();
    observer.setStage(stage);
    early.client.receive(TABLE);
    t.strictSame(delays(observer), expected, `connected before the header, at ${stage}`);
  }
});

t.test('a slow reader pauses the sender until it has caught up', async (t) => {
  const { client, server } = pushPullOfApp();
  server.isFull = true;
  t.equal(client.receive(TABLE).flowing, false);
  server.owner?.onDrain(server);
  t.equal(client.flowing, true);
});

t.test("an unknown peer's connection waits for one look-up, and passes if that has found the peer", async (t) => {
  const fence = mockStreams();
  const { client, server } = fence.open('inbound', { peer: OUTSIDER });
  client.receive(TABLE);
  t.strictSame([fence.asked, fence.reasons()], [[{ address: OUTSIDER.address, reached: true }], []]);
  fence.setRules({ byListing: true, dns: [OUTSIDER.address] });
  fence.answer();
  t.strictSame(server.written(), TABLE);
  fence.open('inbound').client.receive(marked('foreign', TABLE));
  t.equal(fence.asked.length, 1, 'no look-up can excuse a foreign label');
});

t.test('a connection that has closed or been evicted while it waited is never dialled through', async (t) => {
  const fence = mockStreams({ limits: { streams: 1 } });
  const gone = fence.open('inbound', { peer: OUTSIDER });
  gone.client.receive(TABLE).close();
  fence.setRules({ byListing: true, dns: [OUTSIDER.address] });
  fence.answer();
  t.strictSame([gone.dialled, frames(fence.reading())], [[], { 'inbound native stream none pass': 1 }]);
  fence.setRules({});
  fence.open('inbound', { peer: OUTSIDER }).client.receive(TABLE);
  fence.open('inbound');
  fence.answer();
  t.strictSame(fence.reasons(), ['streams_limit'], 'it is counted once');
  const starting = mockStreams(OBSERVE);
  starting.world.isStarting = true;
  const early = starting.open('inbound');
  early.client.close();
  starting.answer();
  t.strictSame([early.dialled, starting.asked], [[], [{ address: PEER.address, reached: true }]]);
});

t.test("only the app's gossip waits for proof that the member still has its address", async (t) => {
  const checks = (direction: 'inbound' | 'outbound', request: Uint8Array, options: MockStreamsOptions = CHECKS) => {
    const fence = mockStreams({ policy: { unterminatedTls: 'pass' }, ...options });
    const { client, server } = fence.open(direction);
    client.receive(request).receiveFin();
    server.connect();
    t.equal(server.written().length, fence.asked.length > 0 ? 0 : request.length);
    return fence.asked.map(({ mayHaveLeft }) => mayHaveLeft);
  };
  t.strictSame(checks('outbound', TABLE), [true]);
  t.strictSame(checks('outbound', packet(BROADCAST)), [true]);
  t.strictSame(checks('outbound', packet(PING)), []);
  t.strictSame(checks('outbound', TLS), []);
  t.strictSame(checks('inbound', TABLE), []);
  t.strictSame(checks('inbound', packet(BROADCAST)), []);
  t.strictSame(checks('outbound', TABLE, {}), []);
});

t.test('a member whose handshake has the tag needs no look-up, until a dial fails', async (t) => {
  for (const tag of [RING_TAG, KERNEL_PATH_TAG]) {
    const fence = mockStreams(CHECKS);
    const send = (request: Uint8Array) => {
      const { client, server } = fence.open('outbound');
      client.receive(request).receiveFin();
      fence.answer();
      return server;
    };
    t.strictSame(send(TABLE).connect(tag).written(), TABLE);
    t.strictSame(send(packet(BROADCAST)).connect(tag).written(), packet(BROADCAST));
    t.equal(fence.asked.length, 1);
    send(TABLE).fail();
    send(TABLE);
    t.equal(fence.asked.length, 2);
  }
});

t.test('a slow connection needs a new answer, and one whose client has gone is not written to', async (t) => {
  for (const [connectMs, needsNewAnswer] of [
    [20, false],
    [21, true],
  ] as const) {
    const fence = mockStreams(CHECKS);
    const { client, server } = fence.open('outbound');
    client.receive(TABLE);
    fence.answer();
    fence.pass(connectMs);
    server.connect();
    matches(t, fence.asked[1], { mayHaveLeft: true, needsNewAnswer, isUrgent: undefined });
    client.destroy();
    fence.answer();
    t.strictSame([server.written(), server.destroyed], [NOTHING, true]);
  }
});

t.test('a ping keeps its broadcasts only if the member has answered in time', async (t) => {
  const both = packet(encodeCompound([PING, BROADCAST]));
  for (const [isUnanswered, expected] of [
    [false, both],
    [true, packet(encodeCompound([PING]))],
  ] as const) {
    const fence = mockStreams(CHECKS);
    const { client, server, dialled } = fence.open('outbound');
    client.receive(both).receiveFin();
    t.strictSame(dialled, []);
    fence.world.isUnanswered = isUnanswered;
    fence.answer();
    t.strictSame(server.connect(RING_TAG).written(), expected);
  }
  const fence = mockStreams(CHECKS);
  fence
    .open('outbound')
    .client.receive(packet(encodeCompound([encodeMessage(suspect('a')), BROADCAST])))
    .receiveFin();
  matches(t, fence.asked, [{ isUrgent: undefined }], 'only a ping or its response has a deadline');
});

const SERVICE = { address: '10.96.0.1', port: 7946 };
const [OWN_POD, POD_A, POD_B] = [1, 2, 3].map((host) => ({ address: `127.0.0.${host}`, port: 7000 })) as [
  typeof PEER,
  typeof PEER,
  typeof PEER,
];

function joinThroughService(
  pods: readonly (typeof PEER)[],
  { rules, policy = {} }: MockStreamsOptions = {},
  peer = SERVICE,
) {
  const fence = mockStreams({ policy, rules: { services: [{ name: 'a/join', ...SERVICE, pods }], ...rules } });
  const connection = fence.open('outbound', { peer, from: OWN_POD.address });
  connection.client.receive(TABLE);
  return { fence, ...connection };
}

t.test("a join through the ring's Service goes directly to another pod that is still a member", async (t) => {
  const { dialled, server, fence } = joinThroughService([OWN_POD, OUTSIDER, POD_A, POD_B], {
    rules: { newOwners: [POD_A.address] },
    policy: { stage: 'label' },
  });
  t.strictSame([dialled, server.written()], [[POD_B], marked('own', TABLE)]);
  server.fail('refused');
  t.strictSame(fence.reports, [`${POD_B.address}: refused`]);
});

t.test('a Service is bypassed neither at observe, nor for another address or port', async (t) => {
  const observed = joinThroughService([POD_A], OBSERVE);
  t.strictSame([observed.dialled, observed.fence.reasons()], [[SERVICE], []]);
  for (const peer of [{ ...SERVICE, port: 80 }, OUTSIDER]) {
    const { fence, dialled } = joinThroughService([POD_A], {}, peer);
    fence.answer();
    t.strictSame([dialled, fence.reasons()], [[], ['peer_not_admitted']]);
  }
});

t.test("a Service that leads only to the app's own pod is relayed unchanged", async (t) => {
  const { dialled, server } = joinThroughService([OWN_POD], { policy: { stage: 'label' } });
  t.strictSame([dialled, server.written(), server.writableEnded], [[OWN_POD], TABLE, false]);
});

t.test('a join stays with the pod that has answered, and otherwise tries a few more', async (t) => {
  const answered = joinThroughService([POD_A, POD_B], CHECKS);
  answered.fence.answer();
  t.strictSame(
    answered.dialled.map(({ address }) => address),
    answered.fence.asked.map(({ address }) => address),
  );
  const { fence, dialled } = joinThroughService([POD_A], { rules: { newOwners: [POD_A.address] } });
  for (let round = 0; round < 5; round++) fence.answer();
  t.strictSame([fence.asked.length, dialled, fence.reasons()], [3, [], ['peer_changed']]);
});

const KEYS = createKeyring([new Uint8Array(16)]);
const SEALED = Buffer.from(sealStream(KEYS, TABLE, FOREIGN, 1, 0));
const LEARNS = { policy: { learnsLabel: true, unterminatedTls: 'pass' } } as const;

t.test('a connection with an unexpected label waits once, while the fence asks its app', async (t) => {
  for (const [direction, body] of [
    ['outbound', TABLE],
    ['inbound', SEALED],
  ] as const) {
    const fence = mockStreams(LEARNS);
    const isFromPeer = direction === 'inbound';
    fence.open(direction).client.receive(marked('foreign', body));
    t.strictSame(fence.reasons(), []);
    fence.answer();
    const appFrame = { label: Uint8Array.from(FOREIGN), transport: 'native', isFromPeer };
    t.strictSame(fence.asked, [{ address: PEER.address, reached: true, needsNewAnswer: !isFromPeer, appFrame }]);
    t.strictSame(fence.reasons(), ['label_foreign']);
  }
});

t.test("the app is not asked about a peer's readable gossip, or about what has no label to read", async (t) => {
  const isAsked = (direction: 'inbound' | 'outbound', request: Uint8Array, options: MockStreamsOptions = {}) => {
    const fence = mockStreams({ policy: { ...LEARNS.policy, sends: 'own', takes: 'own' }, ...options });
    fence.open(direction).client.receive(request);
    return fence.asked.length > 0;
  };
  t.equal(isAsked('outbound', TABLE), true);
  t.equal(isAsked('outbound', marked('own', TABLE)), false);
  for (const request of [TLS, Buffer.from('GET / HTTP/1.1\r\n'), marked('label_empty', TABLE)])
    t.equal(isAsked('outbound', request), false);
  t.equal(isAsked('inbound', marked('foreign', TABLE)), false);
  t.equal(isAsked('inbound', marked('foreign', SEALED), { payload: { keyring: () => KEYS } }), false);
});

t.test(
  "without keys, an encrypted connection keeps the app's label, and counts as ours only from an allowed peer",
  async (t) => {
    const fence = mockStreams({ policy: { ...LEARNS.policy, sends: 'own', takes: 'own', appLabel: FOREIGN } });
    fence.world.canWait = false;
    const request = marked('foreign', SEALED);
    const { client, server } = fence.open('inbound');
    client.receive(request);
    t.strictSame(server.written(), request);
    for (let attempt = 0; attempt < 2; attempt++) fence.open('inbound', { peer: OUTSIDER }).client.receive(request);
    t.strictSame(fence.reasons(), ['peer_not_admitted', 'peer_not_admitted']);
    const isProven = ({ address }: typeof PEER) =>
      fence.context.peers.recall(parseAddress(address) as Uint8Array, fence.world.nowMs).proven;
    t.strictSame([PEER, OUTSIDER].map(isProven), [true, false]);
  },
);

t.test('a label outside of TLS counts only if TLS may pass unread', async (t) => {
  for (const [unterminatedTls, reasons] of [
    ['pass', []],
    ['reject', ['tls_unterminated']],
  ] as const) {
    const fence = mockStreams({ policy: { stage: 'enforce', unterminatedTls } });
    const { client, server } = fence.open('inbound', { outerLabel: OWN });
    client.receive(TLS);
    t.strictSame([fence.reasons(), server.written()], [reasons, reasons.length > 0 ? NOTHING : TLS]);
  }
});

t.test('a request that is too slow, too large or too costly to scan is rejected with its size', async (t) => {
  const part = marked('own', TABLE.subarray(0, 40));
  const cases = [
    ['hold_timeout', {}, part, 'reset'],
    ['hold_limit', { holdBytes: 30 }, part, 'explained'],
    ['shield_memory', { announcedBytes: 1 }, marked('own', TABLE), 'explained'],
  ] as const;
  for (const [reason, limits, request, how] of cases) {
    const fence = mockStreams({ limits: { rejectDrainMs: 10 * LIMITS.holdTimeoutMs, ...limits } });
    const { client, dialled } = fence.open('inbound');
    client.receive(request);
    fence.pass(LIMITS.holdTimeoutMs + 1_000);
    matches(t, fence.rejections, [{ reason, labelState: 'own', bytes: request.length }]);
    t.strictSame(
      [dialled, client.destroyed, client.written().length > 0],
      [[], how === 'reset', how === 'explained'],
      reason,
    );
  }
});

t.test('a request that its sender abandons is counted, and never forwarded', async (t) => {
  const fence = mockStreams();
  const { client, dialled } = fence.open('inbound');
  client.receive(TABLE.subarray(0, 40)).fail();
  t.strictSame([dialled, frames(fence.reading())], [[], { 'inbound native stream none pass': 1 }]);
});

t.test('a dskit packet over the limit is reset at once, whether it is buffered or relayed', async (t) => {
  const largest = Buffer.concat([packet(GOSSIP), Buffer.alloc(DSKIT_PACKET_MAX_BYTES - GOSSIP.length)]);
  for (const direction of ['inbound', 'outbound'] as const) {
    const fence = mockStreams();
    const { client } = fence.open(direction);
    t.equal(client.receive(largest).destroyed, false);
    t.equal(client.receive(Buffer.of(0)).destroyed, true);
    t.strictSame(fence.reasons(), ['dskit_oversize']);
  }
  const fence = mockStreams();
  const { client, dialled } = fence.open('outbound');
  client.receive(Buffer.concat([largest, Buffer.of(0)]));
  t.strictSame([client.destroyed, dialled, fence.reasons()], [true, [], ['dskit_oversize']]);
});

t.test('a small dskit packet leaves in one segment that also closes its connection', async (t) => {
  const sent = (request: Buffer) => {
    const { client, server } = mockStreams().open('inbound');
    client.receive(request).receiveFin();
    t.strictSame(server.written(), request);
    return { writes: server.writes.length, isClosed: server.destroyed };
  };
  const padded = (bytes: number) => packet(Buffer.concat([GOSSIP, Buffer.alloc(bytes - packet(GOSSIP).length)]));
  t.strictSame(sent(padded(4_096)), { writes: 1, isClosed: true });
  t.strictSame(sent(padded(4_097)), { writes: 1, isClosed: false });
  t.strictSame(sent(padded(16 * 1024)), { writes: 1, isClosed: false });
  t.ok(sent(padded(16 * 1024 + 1)).writes > 1, 'a large one is not copied');
  t.strictSame(sent(TABLE), { writes: 1, isClosed: false });
});

t.test("a buffered request keeps an app's own label, and gets none that it lacked", async (t) => {
  for (const mark of ['own', 'none'] as const) {
    const { client, server } = mockStreams({ policy: { takes: 'any' } }).open('inbound');
    const request = packet(marked(mark, GOSSIP));
    client.receive(request).receiveFin();
    t.strictSame(server.written(), request);
  }
});

t.test('a request of which quarantine leaves nothing is not dialled through', async (t) => {
  const quarantine = createQuarantine({
    ...NO_QUARANTINE_RULES,
    foreign: [{ name: 'a', address: '10.0.0.1', port: 7946 }],
  });
  const { client, dialled } = mockStreams({ payload: { quarantine: () => quarantine } }).open('inbound');
  client.receive(packet(BROADCAST)).receiveFin();
  t.strictSame([dialled, client.destroyed], [[], true]);
});

t.test('inspection gets each byte of a request and its response once, at every stage', async (t) => {
  for (const options of [OBSERVE, {}]) {
    for (const direction of ['inbound', 'outbound'] as const) {
      const fence = mockStreams(options);
      const { client, server } = fence.open(direction);
      client.receive(TABLE.subarray(0, 40)).receive(TABLE.subarray(40));
      server.receive(TABLE);
      const read = fence.inspected.map(({ source, chunks }) => [
        source.direction,
        source.answer,
        Buffer.concat(chunks),
      ]);
      t.strictSame(read, [
        [direction, false, TABLE],
        [direction, true, TABLE],
      ]);
    }
    const fence = mockStreams(options);
    fence.open('inbound').client.receive(packet(GOSSIP)).receiveFin();
    matches(t, fence.inspected, [{ source: { kind: 'packet', rejected: false }, chunks: [GOSSIP] }]);
  }
});

t.test('observe forwards an exploit, and reports which stages would reject it', async (t) => {
  const predicted = (request: Uint8Array, limits = {}) => {
    const fence = mockStreams({ ...OBSERVE, limits });
    const { client, server } = fence.open('inbound');
    client.receive(request).receiveFin();
    t.strictSame(server.written(), request);
    t.equal(fence.rejections[0]?.wouldRejectAt, 'accept');
    return fence
      .reading()
      .wouldReject.map(({ stage, reason, value }) => `${stage} ${reason} ${value}`)
      .sort();
  };
  const at = (reason: string) => [`accept ${reason} 1`, 'enforce label_missing 1', `label ${reason} 1`];
  t.strictSame(predicted(HARMFUL), at('shield_bad_version'));
  t.strictSame(predicted(TABLE.subarray(0, 40), { holdBytes: 10 }), at('hold_limit'));
});

t.test('observe judges a header only when it is complete, or has ended', async (t) => {
  const request = marked('own', TABLE);
  const fence = mockStreams(OBSERVE);
  fence.open('inbound').client.receive(request.subarray(0, 3)).receive(request.subarray(3));
  t.strictSame(fence.reasons(), []);
  fence.open('inbound').client.receive(request.subarray(0, 3)).receiveFin();
  t.strictSame(fence.reasons(), ['label_truncated']);
});

t.test('the kernel relays bulk data only once the fence has stopped reading it', async (t) => {
  const bulk = pushPull(['a'], Buffer.alloc(40_000));
  const isMoved = (stream: (source: unknown) => undefined | { push(): boolean; end(): void }) => {
    const { client } = mockStreams({ ...OBSERVE, payload: { stream } }).open('outbound');
    return client.receive(framed('dskit-stream', bulk.subarray(0, 35_000))).isMovedByKernel;
  };
  t.equal(
    isMoved(() => undefined),
    true,
  );
  t.equal(
    isMoved(() => ({ push: () => true, end() {} })),
    false,
  );
});
