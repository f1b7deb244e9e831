/** The fence's own push/pulls, against a member on loopback whose response the test chooses. */
import t, { type Test } from 'tap';
import { type PushPullOptions, pushPull } from '../../../src/control/probe/push-pull.ts';
import { createKeyring, sealStream } from '../../../src/core/protocol/encryption.ts';
import { encodePushPull } from '../../../src/core/protocol/messages.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { row } from '../../core/gossip/frames.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { encodeKvRun } from '../../core/protocol/wire-kit.ts';
import { ack, tcp } from './ping-kit.ts';

const LABEL = Buffer.from('blue');
const KEYS = createKeyring([Buffer.alloc(16, 1)]);
const OTHER_KEYS = createKeyring([Buffer.alloc(16, 2)]);
const TABLE = encodePushPull({ join: false, nodes: [row('a'), row('b')], userState: new Uint8Array(0) });
const SEALED_TABLE = sealStream(KEYS, TABLE, LABEL, 1, 0);

function optionsOf(clock: PushPullOptions['clock'], keyring?: typeof KEYS): PushPullOptions {
  return {
    clock,
    network: OWN_NETWORK,
    transport: 'native',
    tls: undefined,
    localAddress: undefined,
    label: LABEL,
    labelMode: 'own',
    seal: keyring && { keyring, aad: LABEL },
    limits: { userStateBytes: 2 ** 24, decompressedBytes: 1_024 },
  };
}

/** Without a response, the member stays silent until the timeout. */
async function ask(t: Test, response: Uint8Array | undefined, keyring?: typeof KEYS) {
  const clock = createFakeClock();
  const port = await tcp(t, (_request, socket) => {
    if (response === undefined) return void clock.pass(10_000);
    socket.write(response.subarray(0, 9), () => setImmediate(() => socket.end(response.subarray(9))));
  });
  const answer = await pushPull(optionsOf(clock, keyring), { address: '127.0.0.1', port }, []);
  t.equal(clock.planned(), 0, 'no timer is left');
  return answer.outcome === 'table' ? answer.rows.map(({ Name }) => Name) : answer.outcome;
}

t.test('a table counts only if it is complete', async (t) => {
  t.strictSame(await ask(t, TABLE), ['a', 'b']);
  t.equal(await ask(t, TABLE.subarray(0, -1)), 'failed');
  t.equal(await ask(t, ack(1)), 'failed');
  t.equal(await ask(t, undefined), 'failed');
});

t.test('an encrypted table is read with the right key, and told apart from a failure without it', async (t) => {
  t.strictSame(await ask(t, SEALED_TABLE, KEYS), ['a', 'b']);
  t.equal(await ask(t, SEALED_TABLE, OTHER_KEYS), 'encrypted');
  t.equal(await ask(t, SEALED_TABLE), 'encrypted');
  t.equal(await ask(t, sealStream(KEYS, TABLE.subarray(0, -1), LABEL, 1, 0), KEYS), 'failed');
});

t.test("a dskit member's hash ring instances count only if all of them can be read", async (t) => {
  const ring = ringPair('ingester-1');
  const ignored = [
    { ...ring, codec: 'another' },
    { ...ring, value: new Uint8Array(0) },
  ];
  const broken = { ...ring, value: Uint8Array.of(0xff) };
  for (const [name, userState, expected] of [
    ['two rings', encodeKvRun([ring, ...ignored, ringPair('ingester-2')]), ['ingester-1', 'ingester-2']],
    ['a malformed ring', encodeKvRun([ring, broken, ring]), undefined],
    ['too many instances', Buffer.concat(Array(50_001).fill(encodeKvRun([ring]))), undefined],
    ['a truncated state', encodeKvRun([ring, ring]).subarray(0, -1), undefined],
  ] as const) {
    const port = await tcp(
      t,
      (_request, socket) => void socket.end(encodePushPull({ join: false, nodes: [], userState })),
    );
    const answer = await pushPull(
      { ...optionsOf(createFakeClock()), transport: 'dskit', readsInstances: true },
      { address: '127.0.0.1', port },
      [],
    );
    t.strictSame(answer.outcome === 'table' && answer.instances?.map(({ id }) => id), expected, name);
  }
});
