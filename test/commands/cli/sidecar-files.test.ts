/** The encodings of the manifests that `ringfence inject` reads. */
import { join } from 'node:path';
import t from 'tap';
import { encodeLike, readInputs } from '../../../src/commands/cli/sidecar/files.ts';

const TEXT = '# Zürich \ufffd\r\nkind: Pod\r\n';

t.test('the output has the encoding and the byte order mark of the input', async (t) => {
  const files = {
    plain: Buffer.from(TEXT),
    notepad: Buffer.from(`\ufeff${TEXT}`),
    powershell: Buffer.from(`\ufeff${TEXT}`, 'utf16le'),
    bigEndian: Buffer.from(`\ufeff${TEXT}`, 'utf16le').swap16(),
  };
  const dir = t.testdir(files);
  for (const [name, bytes] of Object.entries(files)) {
    const inputs = await readInputs([join(dir, name)]);
    t.strictSame([inputs[0]?.text, encodeLike(inputs, TEXT)], [TEXT, bytes], name);
  }
});

t.test('any other encoding is refused with the cause', async (t) => {
  const files = {
    codePage: Buffer.from('# Zürich\nkind: Pod\n', 'latin1'),
    withoutMark: Buffer.from('kind: Pod\n', 'utf16le'),
    gzip: Buffer.from('1f8b0800', 'hex'),
  };
  const dir = t.testdir(files);
  for (const name of Object.keys(files))
    await t.rejects(readInputs([join(dir, name)]), /is not UTF-8 text: save it as UTF-8/, name);
});
