/** Reads the input of `ringfence inject`, and writes the output in the same text encoding as the input. */
import { createReadStream } from 'node:fs';
import { readUpTo } from '../../../base/process/files.ts';
import { decodeTextFile, encodingOf, type TextEncoding } from '../../../core/protocol/codec/text-file.ts';
import { readError } from '../../../inputs/config/load.ts';
import { ManifestError } from '../../../modes/sidecar/manifests/documents.ts';
import type { ManifestFile } from '../../../modes/sidecar/manifests/manifests.ts';

/** The total size limit for all input files. A large chart with its CRDs takes a few MiB. */
export const INPUT_MAX_MIB = 32;

/** The encodings that Kubernetes reads. */
const ENCODERS: Record<TextEncoding, (text: string) => Buffer> = {
  'utf-8': (text) => Buffer.from(text),
  'utf-16le': (text) => Buffer.from(text, 'utf16le'),
  'utf-16be': (text) => Buffer.from(text, 'utf16le').swap16(),
};

export interface Input extends ManifestFile {
  /** Encodes `text` with the file's encoding and byte-order mark. */
  encode(text: string): Buffer;
}

/** Reads the manifest files. The file name `-` means standard input. Rejects with a ManifestError on failure. */
export async function readInputs(files: readonly string[]): Promise<Input[]> {
  const inputs: Input[] = [];
  let room = INPUT_MAX_MIB * 1024 * 1024;
  for (const file of files) {
    const name = file === '-' ? 'standard input' : file;
    let bytes: Buffer | undefined;
    try {
      bytes = await readUpTo(file === '-' ? process.stdin : createReadStream(file), room);
      if (bytes === undefined) throw new Error(`the input has more than ${INPUT_MAX_MIB} MiB`);
    } catch (cause) {
      throw new ManifestError(`${name}: cannot be read: ${readError(cause)}`, { cause });
    }
    room -= bytes.length;
    inputs.push(decode(name, bytes));
  }
  if (inputs.every(({ text }) => text.trim() === '')) throw new ManifestError('the input is empty');
  return inputs;
}

function decode(name: string, bytes: Buffer): Input {
  const text = decodeTextFile(bytes);
  const encodeText = ENCODERS[encodingOf(bytes)];
  const mark = bytes.subarray(0, bytes.length - encodeText(text).length);
  const encode = (output: string) => Buffer.concat([mark, encodeText(output)]);
  // Invalid bytes would not survive in the output.
  if (text.includes('\0') || !encode(text).equals(bytes))
    throw new ManifestError(
      `${name}: is not UTF-8 text: save it as UTF-8, or if it is a packed chart, render it with helm template`,
    );
  return { name, text, encode };
}

/** Encodes `text` in the same encoding as the input file. Uses UTF-8 if there are several input files. */
export function encodeLike([first, second]: readonly Input[], text: string): Buffer {
  return first !== undefined && second === undefined ? first.encode(text) : Buffer.from(text);
}
