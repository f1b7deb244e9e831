// What memberlist, Grafana's fork, dskit and Alertmanager wrote themselves (test/interop/vectors), read with the wire layer.

import { createHash } from 'node:crypto';
import type { Test } from 'tap';
import t from 'tap';
import { createDskitRewriter, decodeNodeMeta } from '../../../src/core/protocol/dskit.ts';
import { looksEncrypted } from '../../../src/core/protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel } from '../../../src/core/protocol/label.ts';
import { advertisedAddress, decodeStreamHeader, type StreamHeader } from '../../../src/core/protocol/stream-header.ts';
import { matches } from '../../matches.ts';
import {
  DOCUMENTS,
  hex,
  isPacket,
  keyringOf,
  openSeal,
  readConnection,
  readMessages,
  readPairs,
  unhex,
  type Vector,
  value,
} from './golden.ts';
import { addPacketLabel } from './wire-kit.ts';

const HAS_LABEL = 244;
const DIGEST_BYTES = 16;
const bytesOf = ({ hex: text }: Vector) => unhex(text);

/** The header of a whole connection; the same when its bytes arrive one at a time. */
function readHeader(t: Test, name: string, bytes: Uint8Array): StreamHeader {
  const whole = decodeStreamHeader(bytes, true, 'auto');
  if (!whole.done) throw new Error(`${name}: no header in a whole connection`);
  for (let n = 0; n < bytes.length; n++) {
    const early = decodeStreamHeader(bytes.subarray(0, n), false, 'auto');
    if (!early.done) continue;
    t.strictSame(early.header, whole.header, `${name}: the header of ${n} bytes is the one of all ${bytes.length}`);
    break;
  }
  return whole.header;
}

function checkMessages(t: Test, vector: Vector, body: Uint8Array): void {
  const { name, messages, seal, pairs } = vector;
  if (messages === undefined) return;
  if (isPacket(vector)) t.equal(looksEncrypted(body), seal !== undefined, `${name}: told without a key`);
  const plain = seal === undefined ? body : checkSeal(t, vector, body);
  t.strictSame(readMessages(vector, plain), messages, name);
  if (pairs !== undefined) t.strictSame(readPairs(vector), pairs, `${name}: key-value pairs`);
}

/** It decrypts with the key and the label that memberlist decrypts it with, and with no other. */
function checkSeal(t: Test, vector: Vector, body: Uint8Array): Uint8Array {
  const { name, seal } = vector;
  const { plain, ...opened } = value(openSeal(vector, body));
  const form = seal?.labelHex === '' ? 'empty' : 'label';
  t.strictSame(opened, { version: seal?.version, key: seal?.key, form }, `${name}: how it is sealed`);
  const other = openSeal(vector, body, keyringOf(vector, [seal?.key ?? 0]));
  matches(t, other, { ok: false, reason: 'no_key' }, `${name}: without that key`);
  if (form === 'label') {
    matches(
      t,
      openSeal(vector, body, keyringOf(vector), unhex('00')),
      { ok: false, reason: 'no_key' },
      `${name}: label`,
    );
  }
  return plain;
}

/** Ours is malformed exactly where memberlist refuses the header, or would meet a second one. */
function checkVerdict(t: Test, vector: Vector, malformed: string | undefined, label: Uint8Array): void {
  const { name, verdict, labelHex } = vector;
  if (verdict === undefined) return;
  const bytes = bytesOf(vector);
  const second = verdict.removeOk && labelHex !== '' && bytes[2 + labelHex.length / 2] === HAS_LABEL;
  t.equal(malformed !== undefined, !verdict.removeOk || second, `${name}: malformed (${malformed}) as memberlist says`);
  if (second) t.equal(malformed, 'label_double', name);
  if (malformed === undefined) t.equal(hex(label), labelHex, `${name}: the label that memberlist removed`);
  const passes = malformed === undefined && hex(label) === verdict.memberLabelHex;
  t.ok(passes || !verdict.accepted, `${name}: nothing that memberlist takes is rejected`);
  // A frame of a label alone is taken by the header and comes to nothing behind it.
  const empty = bytes.length === 2 + labelHex.length / 2;
  t.equal(passes && !empty, verdict.accepted, `${name}: and nothing else passes`);
}

function checkPacket(t: Test, vector: Vector): void {
  const bytes = bytesOf(vector);
  const peeked = peekPacketLabel(bytes);
  checkVerdict(t, vector, peeked.ok ? undefined : peeked.reason, peeked.ok ? peeked.value.label : new Uint8Array(0));
  if (!peeked.ok) {
    t.ok(vector.verdict, `${vector.name}: only judged frames may be malformed, this is ${peeked.reason}`);
    return;
  }
  const { label, bodyAt } = peeked.value;
  const body = bytes.subarray(bodyAt);
  t.equal(hex(label), vector.labelHex, `${vector.name}: label`);
  if (label.length > 0) {
    t.equal(
      hex(addPacketLabel(body, encodeLabelHeader(label))),
      vector.hex,
      `${vector.name}: written as memberlist does`,
    );
  }
  checkMessages(t, vector, body);
}

function checkStream(t: Test, vector: Vector): void {
  const bytes = bytesOf(vector);
  const header = readHeader(t, vector.name, bytes);
  checkVerdict(t, vector, header.malformed, header.label);
  if (header.malformed !== undefined) {
    t.ok(vector.verdict, `${vector.name}: only judged frames may be malformed, this is ${header.malformed}`);
    return;
  }
  t.equal(hex(header.label), vector.labelHex, `${vector.name}: label`);
  t.equal(header.transport, vector.kind === 'stream' ? 'native' : 'dskit', `${vector.name}: transport`);
  t.equal(header.kind, vector.kind === 'dskit-packet' ? 'packet' : 'stream', `${vector.name}: kind`);
  t.equal(advertisedAddress(header, bytes), vector.advertised ?? '', `${vector.name}: advertised address`);
  const end = vector.kind === 'dskit-packet' ? bytes.length - DIGEST_BYTES : bytes.length;
  if (vector.kind === 'dskit-packet') {
    const digest = createHash('md5').update(bytes.subarray(header.labelAt, end)).digest();
    t.equal(hex(digest), hex(bytes.subarray(end)), `${vector.name}: digest`);
  }
  checkMessages(t, vector, bytes.subarray(header.bodyAt, end));
}

function checkVector(t: Test, vector: Vector): void {
  const { name, kind, pairs, meta, frames, restHex } = vector;
  if (kind === 'kv' || kind === 'kv-run') t.strictSame(readPairs(vector), pairs, name);
  else if (kind === 'node-meta') t.strictSame(decodeNodeMeta(bytesOf(vector)), meta, name);
  else if (kind === 'alertmanager') {
    t.strictSame(readConnection(bytesOf(vector)), { frames, ...(restHex === undefined ? {} : { restHex }) }, name);
  } else if (kind === 'packet') checkPacket(t, vector);
  // The listener's side of an exchange never has a label header.
  else if (vector.kind === 'answer') checkMessages(t, vector, bytesOf(vector));
  else checkStream(t, vector);
}

for (const { origin, vectors } of DOCUMENTS) {
  t.test(origin, (t) => {
    for (const vector of vectors) t.doesNotThrow(() => checkVector(t, vector), vector.name);
    t.end();
  });
}

t.test("a rewritten dskit packet is the one that dskit's own transport writes", (t) => {
  const vectors = DOCUMENTS.flatMap(({ vectors }) => vectors);
  const written = vectors.filter(({ kind, name }) => kind === 'dskit-packet' && /WriteTo from .*, label of/.test(name));
  t.ok(written.length >= 12);
  for (const from of written) {
    for (const to of written.filter(({ advertised }) => advertised === from.advertised)) {
      if ((from.labelHex === '') === (to.labelHex === '')) continue;
      const bytes = bytesOf(from);
      const header = readHeader(t, from.name, bytes);
      const rewrite = to.labelHex === '' ? 'strip' : 'add';
      const label = to.labelHex === '' ? 'unused' : Buffer.from(to.labelHex, 'hex');
      const rewriter = createDskitRewriter({ header, rewrite, labelHeader: encodeLabelHeader(Buffer.from(label)) });
      const parts = [rewriter.push(bytes), rewriter.end()].flatMap((chunks) => (chunks.ok ? chunks.value : []));
      t.equal(hex(Buffer.concat(parts)), to.hex, `${rewrite}: ${from.name} to ${to.name}`);
    }
  }
  t.end();
});

// The golden vectors hold what they are for: every kind of frame, of every source, encrypted and not.

const RELEASES = ['v0.6.0', 'v0.5.0', 'v0.3.1', 'v0.2.2'].map((version) => `hashicorp/memberlist@${version}`);
const WITHOUT_LABELS = 'hashicorp/memberlist@v0.2.2';
const FORK = 'grafana/memberlist@';
const TYPES = ['ping', 'indirectPing', 'ackResp', 'nackResp', 'suspect', 'alive', 'dead', 'pushPull', 'user', 'err'];

const all = DOCUMENTS.flatMap(({ vectors }) => vectors);
const vectorsOf = (origin: string) =>
  DOCUMENTS.filter((document) => document.origin.includes(origin)).flatMap(({ vectors }) => vectors);
const typesOf = (vectors: readonly Vector[]) =>
  new Set(vectors.flatMap(({ messages }) => (messages ?? []).map(({ type }) => type)));
const missing = <T>(wanted: readonly T[], found: ReadonlySet<unknown>) => wanted.filter((one) => !found.has(one));

for (const origin of [...RELEASES, FORK]) {
  t.test(origin, async (t) => {
    const native = vectorsOf(origin).filter(({ kind }) => kind === 'packet' || kind === 'stream' || kind === 'answer');
    for (const sealed of [false, true]) {
      const some = native.filter(({ seal, messages }) => (seal !== undefined) === sealed && messages !== undefined);
      const name = sealed ? 'sealed' : 'plain';
      t.strictSame(missing(TYPES, typesOf(some)), [], `${name}: every message`);
      t.strictSame(
        missing(['packet', 'stream', 'answer'], new Set(some.map(({ kind }) => kind))),
        [],
        `${name}: kinds`,
      );
      const layers = new Set(some.flatMap((vector) => vector.layers ?? []));
      t.strictSame(missing(['crc', 'compress', 'compound'], layers), [], `${name}: layers`);
      for (const kind of ['stream', 'answer']) {
        const exchanges = some.filter((vector) => vector.kind === kind).flatMap(({ messages }) => messages ?? []);
        const joins = new Set(exchanges.filter(({ type }) => type === 'pushPull').map(({ fields }) => fields['Join']));
        t.strictSame(
          missing([true, false], joins),
          [],
          `${name}: a push/pull that joins and one that does not, ${kind}`,
        );
      }
      if (origin === WITHOUT_LABELS) continue;
      const labels = new Set(some.filter(({ kind }) => kind !== 'answer').map(({ labelHex }) => labelHex !== ''));
      t.strictSame(missing([true, false], labels), [], `${name}: with a label and without`);
    }
    const seals = native.flatMap(({ seal }) => (seal === undefined ? [] : [seal]));
    t.strictSame(missing([0, 1], new Set(seals.map(({ version }) => version))), [], 'both encryption versions');
    t.strictSame(missing([0, 1], new Set(seals.map(({ key }) => key))), [], 'first and second keys');
    const keyBytes = new Set(seals.map(({ keysHex, key }) => (keysHex[key] ?? '').length / 2));
    t.strictSame(missing([16, 24, 32], keyBytes), [], 'keys of three lengths');
  });
}

t.test('layers inside each other, in one more order than members write', async (t) => {
  const nested = vectorsOf('v0.6.0').filter(({ name }) => name.startsWith('nested'));
  t.equal(nested.length, 4);
  t.ok(nested.some(({ layers }) => (layers ?? []).filter((layer) => layer === 'compress').length > 2));
});

t.test("Grafana's fork compresses with either algorithm", async (t) => {
  for (const algorithm of ['lzw', 'snappy']) {
    const some = vectorsOf(FORK).filter(
      ({ name, layers }) => name.includes(`compression "${algorithm}"`) && layers?.includes('compress'),
    );
    const kinds = new Set(some.map(({ kind }) => kind));
    t.strictSame(missing(['packet', 'stream', 'answer', 'dskit-packet'], kinds), [], algorithm);
  }
});

t.test('dskit: pairs in packets and in both sides of an exchange, states, zones', async (t) => {
  const some = vectorsOf('grafana/dskit@');
  const withPairs = new Set(some.filter(({ pairs }) => pairs !== undefined).map(({ kind }) => kind));
  t.strictSame(missing(['kv', 'kv-run', 'dskit-packet', 'dskit-stream', 'answer'], withPairs), []);
  const facts = JSON.stringify(some.map(({ pairs, meta }) => [pairs, meta]));
  for (const word of [
    ...['ACTIVE', 'LEAVING', 'PENDING', 'JOINING', 'LEFT'],
    ...['zone-a', 'member', 'bridge', 'ringDesc', 'partitionRingDesc', 'string'],
  ]) {
    t.ok(facts.includes(`"${word}"`), word);
  }
});

t.test('Alertmanager: packets and streams', async (t) => {
  const frames = vectorsOf('prometheus/alertmanager@').flatMap((vector) => vector.frames ?? []) as { kind: string }[];
  t.strictSame(missing(['packet', 'stream'], new Set(frames.map(({ kind }) => kind))), []);
});

t.test('labels of every length, and headers that memberlist refuses', async (t) => {
  const lengthsOf = (kind: string) =>
    new Set(all.filter((vector) => vector.kind === kind).map(({ labelHex }) => labelHex.length / 2));
  const lengths = Array.from({ length: 256 }, (_, n) => n);
  for (const kind of ['packet', 'stream']) t.strictSame(missing(lengths, lengthsOf(kind)), [], kind);
  for (const kind of ['dskit-packet', 'dskit-stream'])
    t.strictSame(missing([0, 1, 16, 255], lengthsOf(kind)), [], kind);
  const refused = all.filter(({ verdict }) => verdict?.removeOk === false);
  t.ok(refused.length >= 4 * 10, 'headers that four sources refuse');
});
