import t from 'tap';
import { decodeTextFile, encodingOf } from '../../../../src/core/protocol/codec/text-file.ts';

const TEXT = '# Zürich 🙂\r\nlabel: prod\n';

t.test('the byte order mark selects the encoding, and is not part of the text', async (t) => {
  const files = {
    'utf-8': Buffer.from(`\ufeff${TEXT}`),
    'utf-16le': Buffer.from(`\ufeff${TEXT}`, 'utf16le'),
    'utf-16be': Buffer.from(`\ufeff${TEXT}`, 'utf16le').swap16(),
  };
  for (const [encoding, content] of Object.entries(files))
    t.strictSame([encodingOf(content), decodeTextFile(content)], [encoding, TEXT]);
});

t.test('a file without a mark is UTF-8', async (t) => {
  t.equal(decodeTextFile(Buffer.from(TEXT)), TEXT);
  t.equal(decodeTextFile(new Uint8Array()), '');
  t.equal(decodeTextFile(Buffer.from('Zürich', 'latin1')), 'Z\ufffdrich');
  t.equal(decodeTextFile(Buffer.from('ab', 'utf16le')), 'a\0b\0');
  for (const byte of [0xfe, 0xff]) t.equal(encodingOf(Uint8Array.of(byte, byte)), 'utf-8');
});
