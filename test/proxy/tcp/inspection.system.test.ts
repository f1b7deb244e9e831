/** Quarantine of streams, and inspection that reads along: requests and answers, passed, rejected, observed. */

import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import type { Direction } from '../../../src/core/policy/decide.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { compressMessage } from '../../../src/core/protocol/codec/compression.ts';
import { createKeyring, openSealedStream, type SealForm, sealStream } from '../../../src/core/protocol/encryption.ts';
import { USER_STATE_MAX_BYTES } from '../../../src/core/protocol/limits.ts';
import { decodePushPull, encodeMessage, encodePushPull } from '../../../src/core/protocol/messages.ts';
import { SLICE_BYTES } from '../../../src/core/protocol/work.ts';
import type { PayloadAccess } from '../../../src/proxy/contract.ts';
import { matches } from '../../matches.ts';
import { requireLoopbackRange } from '../../platform.ts';
import { framed, marked } from '../cases.ts';
import {
  exchange,
  FOREIGN,
  fenceTo,
  handTimers,
  makeContext,
  OWN,
  PEER,
  rejected,
  type TestContext,
  throughGate,
  withInside,
} from '../harness.ts';
import { bytewise, HARMFUL, headBytewise, pushPull, row, swollen } from '../messages.ts';
import { answerAtEnd, dial, PATIENCE_MS, sendAll, startRecorder, until } from '../sockets.ts';

const STATE = Buffer.alloc(20_000, 'state');
const OUTSIDER = { name: 'outsider', address: '10.0.0.9', port: 7946 };
const outsiders = row('outsider', { Addr: Uint8Array.of(10, 0, 0, 9) });
const MERGED = Buffer.from(encodePushPull({ join: true, nodes: [row('friend'), outsiders], userState: STATE }));
const QUARANTINE = createQuarantine({ ...NO_QUARANTINE_RULES, foreign: [OUTSIDER] });

function names(message: Uint8Array): string[] {
  const read = decodePushPull(message);
  return read.ok && Buffer.from(read.value.userState).equals(STATE) ? read.value.nodes.map(({ Name }) => Name) : [];
}

t.test('quarantine strips rows of requests and answers, in both directions', async (t) => {
  for (const direction of ['inbound', 'outbound'] as const) {
    for (const chunks of [[MERGED], headBytewise(MERGED, 200)]) {
      const made = withInside(makeContext({ stage: 'accept' }), { quarantine: () => QUARANTINE });
      const got = await exchange(made, chunks, [MERGED], { direction });
      t.strictSame(names(got.request ?? Buffer.alloc(0)), ['friend'], `${direction} request`);
      t.strictSame(names(got.answer), ['friend'], `${direction} answer`);
      t.strictSame(made.reading().quarantined.stripped, 2);
    }
  }
});

t.test('quarantine reaches into encrypted streams, and the encryption is as it came', async (t) => {
  const keys = createKeyring([Buffer.alloc(16, 3)]);
  const seal = (plain: Uint8Array) => sealStream(keys, plain, OWN, 1, 0);
  const made = withInside(makeContext({ stage: 'label', sends: 'own', takes: 'own' }), {
    keyring: () => keys,
    quarantine: () => QUARANTINE,
  });
  const got = await exchange(made, [marked('own', Buffer.from(seal(MERGED)))], [seal(MERGED)]);
  for (const sealed of [got.request?.subarray(13) ?? Buffer.of(), got.answer]) {
    const opened = openSealedStream(keys, sealed, OWN);
    t.ok(opened.ok && opened.value.form === 'label');
    t.strictSame(opened.ok ? names(opened.value.plain) : [], ['friend']);
  }
});

t.test("a foreigner's probe over TCP is dropped: nobody is dialled", async (t) => {
  const ping = Buffer.from(
    encodeMessage({
      type: 'ping',
      SeqNo: 1,
      Node: 'friend',
      SourceAddr: Uint8Array.of(10, 0, 0, 9),
      SourcePort: 7946,
      SourceNode: 'outsider',
    }),
  );
  const made = withInside(makeContext({ stage: 'accept' }), { quarantine: () => QUARANTINE });
  const got = await exchange(made, [ping], ['ack']);
  t.equal(got.request, undefined);
  t.equal(got.answer.length, 0);
  t.strictSame(made.reading().quarantined.dropped, 1);
});

t.test('at observe quarantine changes nothing', async (t) => {
  const made = withInside(makeContext({ stage: 'observe' }), { quarantine: () => QUARANTINE });
  const got = await exchange(made, [MERGED], [MERGED]);
  t.ok(got.request?.equals(MERGED));
  t.ok(got.answer.equals(MERGED));
});

interface Tapped {
  readonly source: FrameSource;
  bytes: string;
  ended: boolean | undefined;
}

/** A PayloadAccess that records what it is offered. */
function recording(tapped: Tapped[]): Partial<PayloadAccess> {
  return {
    stream(source) {
      const entry: Tapped = { source, bytes: '', ended: undefined };
      tapped.push(entry);
      return {
        push: (chunk) => {
          entry.bytes += Buffer.from(chunk).toString('hex');
          return true;
        },
        end: (complete) => {
          entry.ended = complete;
        },
      };
    },
  };
}

t.test('inspection reads requests and answers as they came, after the label', async (t) => {
  const request = pushPull(['one', 'two'], STATE);
  const answer = pushPull(['three'], STATE);
  for (const stage of ['observe', 'accept', 'label'] as const satisfies Stage[]) {
    for (const carrier of ['native', 'dskit-stream'] as const) {
      for (const split of [false, true]) {
        const tapped: Tapped[] = [];
        const made = withInside(makeContext({ stage }), recording(tapped));
        const sent = framed(carrier, marked('own', request));
        await exchange(made, split ? headBytewise(sent, 150) : [sent], [answer]);
        const what = `${stage} ${carrier} ${split ? 'split' : 'whole'}`;
        matches(
          t,
          tapped,
          [{ source: { answer: false, rejected: false, labelState: 'own' } }, { source: { answer: true } }],
          what,
        );
        // Of a native push/pull what follows the table is of no interest; dskit's state is.
        const [table, whole] = carrier === 'native' ? [request.length - STATE.length, false] : [request.length, true];
        const [read = '', answered = ''] = tapped.map(({ bytes }) => bytes);
        t.ok(request.toString('hex').startsWith(read) && read.length >= 2 * table, `${what}: request`);
        t.ok(answer.toString('hex').startsWith(answered), `${what}: answer`);
        t.equal(answered.length >= 2 * (answer.length - (whole ? 0 : STATE.length)), true, `${what}: all of interest`);
        t.strictSame(
          tapped.map(({ ended }) => ended),
          [true, true],
          what,
        );
      }
    }
  }
});

t.test('inspection reads rejected streams, what is drained of them too', async (t) => {
  const request = pushPull(['one', 'two'], Buffer.alloc(2_000_000, 'x'));
  for (const split of [false, true]) {
    const tapped: Tapped[] = [];
    const made = withInside(makeContext({ stage: 'enforce' }), recording(tapped));
    const sent = framed('dskit-stream', marked('foreign', request));
    await exchange(made, split ? headBytewise(sent, 100) : [sent]);
    t.equal(tapped.length, 1);
    matches(t, tapped[0]?.source, { rejected: true, labelState: 'foreign', answer: false });
    t.ok(tapped[0]?.bytes === request.toString('hex'), 'all of it');
    t.equal(tapped[0]?.ended, true);
    t.strictSame(rejected(made.reading()), { 'inbound dskit stream label_foreign': 1 });
  }
});

t.test(
  'dskit packets that only inspection collects are bounded over all streams, and a peer has a share',
  { skip: requireLoopbackRange() },
  async (t) => {
    let inspected: string[] = [];
    const packet = (source: FrameSource): void => void inspected.push(source.peer.address);
    for (const [mark, stage] of [
      ['foreign', 'accept'],
      ['own', 'observe'],
    ] as const) {
      inspected = [];
      const made = withInside(makeContext({ stage }), { room: () => true, packet });
      const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd()), {
        limits: { rejectDrainMs: PATIENCE_MS },
      });
      const large = framed('dskit-packet', marked(mark, Buffer.concat([Uint8Array.of(8), Buffer.alloc(900_000)])));
      const busy = await Promise.all(Array.from({ length: 12 }, () => dial(fence.port, '127.0.0.2')));
      await Promise.all(busy.map((dialler) => sendAll(dialler, [large.subarray(0, -1)], false)));
      await until('all of it', () => made.reading().frames.reduce((sum, { value }) => sum + value, 0) === busy.length);
      await sendAll(await dial(fence.port), [large]);
      await until('the other', () => inspected.includes('127.0.0.1'));
      for (const { socket } of busy) socket.end(large.subarray(-1));
      await Promise.all(busy.map((dialler) => dialler.ended()));
      await fence.idle();
      // Packets reach inspection in slices, which continue after their connections have closed.
      for (let turn = 0; turn < (busy.length * large.length) / SLICE_BYTES; turn++) await setImmediate();
      const ofBusy = inspected.filter((address) => address === '127.0.0.2').length;
      t.ok(ofBusy > 0 && ofBusy <= 6, `${mark}: ${ofBusy} of ${busy.length} fitted`);
      t.strictSame(
        Object.keys(rejected(made.reading())),
        stage === 'observe' ? [] : ['inbound dskit packet label_foreign'],
      );
    }
  },
);

t.test(
  'a stream that breaks off ends its inspection as cut; of TLS and broken headers it gets the start',
  async (t) => {
    const tapped: Tapped[] = [];
    const made = withInside(makeContext({ stage: 'observe' }), recording(tapped));
    const { fence } = await fenceTo(t, made, startRecorder());
    const dialler = await dial(fence.port);
    dialler.socket.write(pushPull(['one'], STATE).subarray(0, 500));
    await until('the bytes', () => (tapped[0]?.bytes.length ?? 0) === 1_000);
    dialler.socket.resetAndDestroy();
    await until('the end', () => tapped[0]?.ended !== undefined);
    t.equal(tapped[0]?.ended, false);
    for (const bytes of [Buffer.from([22, 3, 1, 0, 5]), Buffer.from([244, 0, 6])]) {
      const other = await dial(fence.port);
      other.socket.write(bytes);
      await until('its start', () => tapped.at(-1)?.bytes === bytes.toString('hex'));
      t.equal(tapped.at(-1)?.ended, false, 'and waits for no more');
      other.socket.resetAndDestroy();
    }
    await fence.idle();
    t.equal(tapped.length, 3);
  },
);

t.test('what the app writes on streams tells whether packets may be ciphertext', async (t) => {
  const keys = createKeyring([Buffer.alloc(16, 3)]);
  const sealedState = Buffer.from(sealStream(keys, MERGED, new Uint8Array(0), 1, 0));
  // Ciphertext that reads like an indirect ping of 2^32 fields.
  const unlucky = Buffer.concat([Buffer.of(1, 0xdf, 0xff, 0xff, 0xff, 0xff), Buffer.alloc(60, 0x91)]);
  for (const direction of ['inbound', 'outbound'] as const) {
    for (const stage of ['observe', 'accept'] as const) {
      const made = makeContext({ stage });
      const passes = () => {
        made.setStage('accept');
        const passing = throughGate(made.context, unlucky, 'inbound', PEER);
        made.setStage(stage);
        return passing !== undefined;
      };
      const app = async (bytes: Uint8Array, peers: Uint8Array) =>
        direction === 'inbound' ? exchange(made, [peers], [bytes]) : exchange(made, [bytes], [peers], { direction });
      const where = `${direction}, ${stage}`;
      await app(MERGED, sealedState);
      t.notOk(passes(), `${where}: plaintext`);
      await app(sealedState, MERGED);
      t.ok(passes(), `${where}: sealed`);
      await app(MERGED, sealedState);
      t.notOk(passes(), `${where}: plaintext again`);
    }
  }
  const made = makeContext({ stage: 'accept' });
  const passes = () => throughGate(made.context, unlucky, 'inbound', PEER) !== undefined;
  const body = (packet: Uint8Array) => framed('dskit-packet', Buffer.from(packet));
  await exchange(made, [body(encodeMessage({ type: 'nackResp', SeqNo: 1 }))], [], { direction: 'outbound' });
  t.notOk(passes(), 'a dskit packet in plaintext');
  await exchange(made, [body(Buffer.alloc(60, 1))], [], { direction: 'outbound' });
  t.ok(passes(), 'a sealed one');
});

// Encrypted streams: decrypted with the keys, looked into, and encrypted for their reader, requests and answers.

const NO_LABEL = new Uint8Array(0);
const KEY_BYTES = [Buffer.alloc(32, 1), Buffer.alloc(16, 2)];
const KEYS = createKeyring(KEY_BYTES);
const OUTSIDERS = createKeyring([Buffer.alloc(32, 9)]);
const REQUEST = pushPull(['one', 'two'], Buffer.alloc(100_000, 'state'));
// Some tests send it byte by byte.
const ANSWER = pushPull(['three'], Buffer.alloc(2_000, 'other'));

/** `plain` under the second key, so that the key of a frame shows in what becomes of it. */
function sealed(plain: Uint8Array, form: SealForm, version: 0 | 1 = 1, keyring = KEYS): Buffer {
  return Buffer.from(sealStream(keyring, plain, form === 'label' ? OWN : NO_LABEL, version, keyring.size - 1));
}

interface Way {
  readonly inside: Partial<PayloadAccess>;
  readonly direction?: Direction;
  readonly stage?: Stage;
  readonly chunked?: boolean;
}

/** One exchange through a fence of an app that predates labels; `request` is what the other side got, the label header included. */
async function through(request: Buffer, answer: Buffer, way: Way) {
  const { inside, direction = 'inbound', stage = 'label', chunked = false } = way;
  const made = withInside(makeContext({ stage }), inside);
  const [asked, answered] = chunked ? [headBytewise(request, 300), bytewise(answer)] : [[request], [answer]];
  const got = await exchange(made, asked, answered, { direction });
  return { made, request: got.request ?? Buffer.of(), answer: got.answer };
}

/** How `frame` is encrypted; undefined when it is not by these keys, or its content is another. */
function formOf(frame: Uint8Array, plain: Uint8Array): (string | number)[] | undefined {
  const opened = openSealedStream(KEYS, frame, OWN);
  if (!opened.ok || !Buffer.from(opened.value.plain).equals(plain)) return undefined;
  const { form, version, key } = opened.value;
  return [form, version, key];
}

function sealCounts(made: TestContext) {
  const { sealed: opened, resealed } = made.reading();
  return {
    opened: opened
      .filter(({ value }) => value > 0)
      .map(({ direction, kind, outcome, value }) => [direction, kind, outcome, value]),
    resealed: resealed.filter(({ value }) => value > 0).map(({ direction, value }) => [direction, value]),
  };
}

t.test('a native member dials an app that predates labels, and reads its answer', async (t) => {
  for (const version of [0, 1] as const) {
    for (const chunked of [false, true]) {
      const request = marked('own', sealed(REQUEST, 'label', version));
      const answer = sealed(ANSWER, 'empty', version);
      const inside = { keyring: () => KEYS, reseal: () => true };
      const got = await through(request, answer, { inside, chunked });
      t.strictSame(formOf(got.request, REQUEST), ['empty', version, 1], "the app's form, the same version and key");
      t.strictSame(
        formOf(got.answer, ANSWER),
        ['label', version, 1],
        'the answer carries no header, and the label in its data',
      );
      t.strictSame(rejected(got.made.reading()), {});
      t.strictSame(sealCounts(got.made), {
        opened: [
          ['inbound', 'stream', 'label', 1],
          ['inbound', 'stream', 'empty', 1],
        ],
        resealed: [['inbound', 2]],
      });
    }
  }
});

t.test('the app dials a native member, with reseal and without', async (t) => {
  for (const reseal of [true, false]) {
    const inside = { keyring: () => KEYS, reseal: () => reseal };
    const got = await through(sealed(REQUEST, 'empty'), sealed(ANSWER, 'label'), { inside, direction: 'outbound' });
    t.ok(got.request.subarray(0, 13).equals(marked('own', Buffer.alloc(0))), 'with the label in front');
    t.strictSame(formOf(got.request.subarray(13), REQUEST)?.[0], reseal ? 'label' : 'empty');
    t.strictSame(formOf(got.answer, ANSWER), ['empty', 1, 1], 'towards the app always in its form');
    if (!reseal) t.ok(got.request.subarray(13).length === sealed(REQUEST, 'empty').length);
  }
});

t.test('between fenced members nothing has to be encrypted again, and bytes stay as they are', async (t) => {
  const request = sealed(REQUEST, 'empty');
  const answer = sealed(ANSWER, 'empty');
  const got = await through(marked('own', request), answer, { inside: { keyring: () => KEYS } });
  t.ok(got.request.equals(request));
  t.ok(got.answer.equals(answer));
  t.strictSame(sealCounts(got.made).resealed, []);
  const with2 = await through(marked('own', request), answer, { inside: { keyring: () => KEYS, reseal: () => true } });
  t.ok(with2.answer.equals(answer), 'who sealed without the label reads without: it is answered so');
});

t.test('what no key decrypts, and every stream at observe, passes as it came', async (t) => {
  const request = sealed(REQUEST, 'label', 1, OUTSIDERS);
  const answer = sealed(ANSWER, 'label', 1, OUTSIDERS);
  const inside = { keyring: () => KEYS, reseal: () => true };
  const got = await through(marked('own', request), answer, { inside });
  t.ok(got.request.equals(request));
  t.ok(got.answer.equals(answer));
  t.strictSame(sealCounts(got.made).opened, [['inbound', 'stream', 'no_key', 2]]);
  const observed = await through(sealed(REQUEST, 'label'), sealed(ANSWER, 'label'), { inside, stage: 'observe' });
  t.strictSame(formOf(observed.request, REQUEST)?.[0], 'label');
  t.strictSame(formOf(observed.answer, ANSWER)?.[0], 'label');
  const keyless = await through(marked('own', sealed(REQUEST, 'label')), sealed(ANSWER, 'empty'), { inside: {} });
  t.strictSame(formOf(keyless.request, REQUEST)?.[0], 'label', 'without keys neither');
});

t.test('a frame that announces more than members take is not waited for', async (t) => {
  const huge = Buffer.concat([Buffer.from([10, 0x7f, 0xff, 0xff, 0xff]), Buffer.alloc(100)]);
  const got = await through(marked('own', huge), Buffer.from('no'), { inside: { keyring: () => KEYS } });
  t.ok(got.request.equals(huge));
});

t.test('an exploit inside is found, and the dialler is told in a form that it reads', async (t) => {
  // Of two bytes, where the padding says that it has sixteen: a slice of negative length in memberlist.
  for (const [carrier, form] of [
    ['native', 'label'],
    ['native', 'empty'],
    ['dskit-stream', 'label'],
  ] as const) {
    const made = withInside(makeContext({ stage: 'accept' }), { keyring: () => KEYS });
    const { fence } = await fenceTo(t, made, startRecorder());
    const dialler = await dial(fence.port);
    await sendAll(dialler, [framed(carrier, marked('own', sealed(HARMFUL, form)))]);
    t.equal(await dialler.ended(), 'fin');
    const told = openSealedStream(KEYS, dialler.received(), OWN);
    t.ok(told.ok && told.value.form === form, 'sealed as its own request was');
    if (told.ok) matches(t, Buffer.from(told.value.plain).toString('latin1'), /^\r\x81\xa5Error.*shield_bad_version/s);
    t.strictSame(Object.values(rejected(made.reading())), [1]);
    t.equal(fence.dials(), 0);
  }
});

t.test('a frame that decrypts to nothing is an exploit, in requests and in answers', async (t) => {
  const nothing = sealed(NO_LABEL, 'label');
  const keyring = createKeyring(KEY_BYTES);
  const made = withInside(makeContext({ stage: 'accept' }), { keyring: () => keyring });
  const { fence } = await fenceTo(t, made, startRecorder());
  const dialler = await dial(fence.port);
  await sendAll(dialler, [marked('own', nothing)]);
  t.equal(await dialler.ended(), 'fin');
  matches(
    t,
    openSealedStream(KEYS, dialler.received(), OWN),
    { ok: true, value: { key: 0, form: 'label' } },
    'told, encrypted',
  );
  t.strictSame(rejected(made.reading()), { 'inbound native stream shield_empty_plaintext': 1 });
  const got = await through(REQUEST, nothing, { inside: { keyring: () => KEYS }, direction: 'outbound' });
  t.equal(got.answer.length, 0);
  t.strictSame(rejected(got.made.reading()), { 'outbound native stream shield_empty_plaintext': 1 });
});

t.test(
  'a stream that is rejected by its label is answered under the key of the ring, in the form of its dialler',
  async (t) => {
    const cases = [
      { name: 'a native foreigner', direction: 'inbound', sends: 'none', mark: 'foreign', aad: FOREIGN },
      { name: 'an unlabelled outsider', direction: 'inbound', sends: 'none', mark: 'none', aad: NO_LABEL },
      { name: 'the app, which predates labels', direction: 'outbound', sends: 'none', mark: 'none', aad: NO_LABEL },
      { name: 'the app, a native one', direction: 'outbound', sends: 'own', mark: 'own', aad: OWN },
    ] as const;
    for (const { name, direction, sends, mark, aad } of cases) {
      for (const [ring, ending] of [
        [createKeyring(KEY_BYTES), 'fin'],
        [undefined, 'reset'],
      ] as const) {
        const elsewhere = [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' }] as const;
        const policy = { stage: 'enforce', sends, takes: sends } as const;
        const made = withInside(makeContext(policy, elsewhere), { keyring: () => ring });
        const { fence } = await fenceTo(t, made, startRecorder(), { direction });
        const dialler = await dial(fence.port);
        await sendAll(dialler, [marked(mark, sealed(REQUEST, 'empty', 1, OUTSIDERS))]);
        t.equal(await dialler.ended(), ending, `${name}, ${ring === undefined ? 'without' : 'with'} keys`);
        if (ring !== undefined) {
          const opened = openSealedStream(ring, dialler.received(), aad);
          const form = aad.length === 0 ? 'empty' : 'label';
          matches(t, opened, { ok: true, value: { key: 0, version: 1, form } }, name);
          matches(t, opened.ok ? Buffer.from(opened.value.plain).toString('latin1') : '', /Error.*ringfence: /s, name);
        }
      }
    }
  },
);

t.test('at observe an exploit inside an encrypted stream is counted, and passes', async (t) => {
  const request = sealed(HARMFUL, 'label');
  const got = await through(marked('own', request), Buffer.from('bye'), {
    inside: { keyring: () => KEYS },
    stage: 'observe',
    chunked: true,
  });
  t.ok(got.request.equals(marked('own', request)));
  t.strictSame(rejected(got.made.reading()), {});
  matches(t, got.made.rejections, [{ reason: 'shield_bad_version', wouldRejectAt: 'accept' }]);
  t.equal(got.made.rejections.length, 1);
});

t.test('a large encrypted message is scanned in slices, up to its last row', async (t) => {
  const rows = Array.from({ length: 5_000 }, (_, i) => row(`member-${i}`));
  const nodes = [...rows, row('last', { Vsn: Uint8Array.of(1, 5) })];
  const harmful = sealed(encodePushPull({ join: true, nodes, userState: STATE }), 'empty');
  for (const [stage, direction] of [
    ['accept', 'inbound'],
    ['accept', 'outbound'],
    ['observe', 'inbound'],
  ] as const) {
    const what = `${direction} at ${stage}`;
    const made = withInside(makeContext({ stage }), { keyring: () => KEYS });
    const timers = handTimers();
    let slices = 0;
    const set: typeof timers.set = (ms, fire) => {
      if (ms === 0 && made.rejections.length === 0) slices++;
      return timers.set(ms, fire);
    };
    const [request, answer] = direction === 'inbound' ? [harmful, Buffer.from('bye')] : [pushPull(['me']), harmful];
    const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd([answer])), { direction, timers: { set } });
    const dialler = await dial(fence.port);
    await sendAll(dialler, [request]);
    await until('the scan to reach the last row', () => made.rejections.length > 0);
    await dialler.ended();
    matches(t, made.rejections, [{ reason: 'shield_bad_version' }], what);
    t.ok(slices >= 4, `${what}: ${harmful.length} bytes took ${slices} turns before the last row`);
    if (stage === 'observe') continue;
    t.equal(direction === 'inbound' ? fence.dials() : dialler.received().length, 0, `${what}: the app gets nothing`);
  }
});

t.test('the largest user state passes at the default bounds: plain, packed, encrypted, and stripped', async (t) => {
  const state = Buffer.alloc(USER_STATE_MAX_BYTES, 'state');
  const plain = pushPull(['one', 'two'], state);
  // What is encrypted has the bound as a whole.
  const small = pushPull(['one', 'two'], state.subarray(1_000));
  const nobody = createQuarantine(NO_QUARANTINE_RULES);
  // Members pack streams even where nothing is won, and dskit's values are packed already.
  const larger = swollen(plain);
  const packed = Buffer.from(compressMessage(plain, 0));
  const cases: [string, Buffer, Buffer, Partial<PayloadAccess>][] = [
    ['plain', plain, plain, {}],
    ['packed', packed, packed, {}],
    ['packed although that made it larger', larger, plain, {}],
    ['under quarantine', plain, plain, { quarantine: () => nobody }],
    ['encrypted', sealed(small, 'empty'), sealed(small, 'empty'), { keyring: () => KEYS }],
  ];
  for (const [name, request, answer, inside] of cases) {
    const got = await through(marked('own', request), answer, { inside });
    t.strictSame(rejected(got.made.reading()), {}, name);
    t.equal(got.request.length, request.length, `${name}: request`);
    t.equal(got.answer.length, answer.length, `${name}: answer`);
    if (name !== 'encrypted') t.ok(got.request.equals(request) && got.answer.equals(answer), name);
    else t.ok(openSealedStream(KEYS, got.request, OWN).ok && openSealedStream(KEYS, got.answer, OWN).ok, name);
  }
});
