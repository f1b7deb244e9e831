import t from 'tap';
import { decodeTextFile } from '../../../../src/core/protocol/codec/text-file.ts';

const TEXT = '# Zürich 🙂\r\nlabel: prod\n';
const utf32 = (text: string): Buffer =>
  Buffer.from(Uint32Array.from([...text], (character) => character.codePointAt(0) as number).buffer);

t.test('every Unicode encoding gives the same text, with or without a byte-order mark', async (t) => {
  for (const text of [TEXT, `\ufeff${TEXT}`]) {
    const files = {
      'utf-8': Buffer.from(text),
      'utf-16le': Buffer.from(text, 'utf16le'),
      'utf-16be': Buffer.from(text, 'utf16le').swap16(),
      'utf-32le': utf32(text),
      'utf-32be': utf32(text).swap32(),
    };
    for (const [encoding, content] of Object.entries(files))
      t.strictSame(decodeTextFile(content), { text: TEXT, encoding });
  }
});

t.test('what is not UTF-8 is read as Windows-1252', async (t) => {
  t.strictSame(decodeTextFile(Buffer.from('\x93Z\xfcrich\x94\xa0\x80\x9f', 'latin1')), {
    text: '“Zürich”\u00a0€Ÿ',
    encoding: 'windows-1252',
  });
});

t.test('binary data is not text, and an empty file is', async (t) => {
  for (const hex of ['d4c3b2a10200040000000000', '9f3a00c1e27b5510', '610062'])
    t.equal(decodeTextFile(Buffer.from(hex, 'hex')), null);
  t.strictSame(decodeTextFile(new Uint8Array()), { text: '', encoding: 'utf-8' });
});
