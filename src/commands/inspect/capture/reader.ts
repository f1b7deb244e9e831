/** Reads a capture in chunks of any size. Its first bytes determine the format. */

import { encodingOf } from '../../../core/protocol/codec/text-file.ts';
import { explainAppOutput, SAMPLE_BYTES } from './app-output.ts';
import { ChunkQueue } from './bytes.ts';
import type { CaptureFailure, CaptureReason, FormatReader, OnFrame, SkippedBlock } from './format.ts';
import { startsLikeText } from './hex/lines.ts';
import { HexReader } from './hex/reader.ts';
import { createPcapngReader, createPcapReader, isPcap, isPcapng } from './pcap.ts';

export interface CaptureReader {
  /**
   * Reads all records that `chunk` completes. Returns false once the capture cannot be read any further. The chunk must
   * not be modified before the next call.
   */
  push(chunk: Uint8Array): boolean;
  end(): void;
  /** Undefined until the first bytes have arrived. */
  format(): CaptureFormat | undefined;
  failure(): CaptureFailure | undefined;
  /**
   * The last record can be incomplete, for example if tcpdump was killed. After `end`, this returns the size of that
   * incomplete record, or 0 if there is none.
   */
  cutBytes(): number;
  /** Whether the file was refused because its first TEXT_SEARCH_BYTES are text without a packet. */
  isSearchAbandoned(): boolean;
  skipped(): readonly SkippedBlock[];
}

export type CaptureFormat = 'pcap' | 'pcapng' | 'hex';

const MAGIC_BYTES = 4;

/** Text is refused if this much of it has no packet. Searching all of a large log would take minutes. */
export const TEXT_SEARCH_BYTES = 8 * 1024 * 1024;

/** Unsupported file types, identified by their first bytes in hex. */
const REFUSED: readonly (readonly [RegExp, CaptureReason])[] = [
  [/^$/, 'empty'],
  [/^504b0304/, 'zip'],
  [/^28b52ffd/, 'zstd'],
  [/^fd377a58/, 'xz'],
  [/^425a683/, 'bzip2'],
  [/^04224d18/, 'lz4'],
  // Microsoft Network Monitor files, and the pcap variant that some routers write.
  [/^(?:474d4255|34cdb2a1|a1b2cd34)/, 'other_format'],
  // A pcap file that a tool has corrupted by saving it as text. The tool decoded the first byte with code page 437, 850
  // or 1252, or replaced it with U+FFFD, and then encoded the result as UTF-16 or UTF-8.
  [/^(?:fffe(?:5825|c800|d400|fdff)|efbfbdc3|c394c383)/, 'pcap_as_text'],
];

/** `onFrame` gets each frame as soon as it is complete. */
export function createCaptureReader(onFrame: OnFrame): CaptureReader {
  const queue = new ChunkQueue();
  let format: CaptureFormat | undefined;
  let reader: FormatReader | undefined;
  let failure: CaptureFailure | undefined;
  let cutBytes = 0;
  let isSearchAbandoned = false;
  /**
   * The first bytes of the file. If the file turns out to be text without packets, they help to explain why. Undefined
   * once the first packet has been read.
   */
  let sample: Uint8Array | undefined = new Uint8Array(0);

  const detectFormat = (start: Uint8Array): void => {
    const magic = Buffer.from(start).toString('hex');
    const refused = REFUSED.find(([form]) => form.test(magic))?.[1];
    if (isPcap(start)) {
      format = 'pcap';
      reader = createPcapReader(queue, onFrame);
    } else if (isPcapng(start)) {
      format = 'pcapng';
      reader = createPcapngReader(queue, onFrame);
    } else if (refused === undefined && startsLikeText(start)) {
      format = 'hex';
      reader = new HexReader(queue, encodingOf(start), (frame) => {
        sample = undefined;
        onFrame(frame);
      });
    } else failure = { reason: refused ?? 'not_a_capture', at: 0 };
  };
  const readRecords = (): void => {
    let result: boolean | CaptureFailure | undefined = true;
    while (result === true) result = reader?.step();
    if (typeof result === 'object') failure = result;
  };

  return {
    push(chunk) {
      if (failure !== undefined) return false;
      if (sample !== undefined && sample.length < SAMPLE_BYTES)
        sample = Buffer.concat([sample, chunk.subarray(0, SAMPLE_BYTES - sample.length)]);
      queue.push(chunk);
      const start = reader === undefined ? queue.peek(MAGIC_BYTES) : undefined;
      if (start !== undefined) detectFormat(start);
      readRecords();
      if (failure === undefined && format === 'hex' && sample !== undefined && queue.offset >= TEXT_SEARCH_BYTES) {
        failure = reader?.whyNoFrames?.();
        isSearchAbandoned = true;
      }
      return failure === undefined;
    },
    end() {
      if (failure !== undefined) return;
      if (reader === undefined) detectFormat(queue.peek(queue.size) ?? new Uint8Array(0));
      readRecords();
      failure ??= reader?.end?.();
      if (failure === undefined && format !== 'hex') cutBytes = queue.size;
    },
    format: () => format,
    failure: () => (failure && sample && format === 'hex' ? explainAppOutput(failure, sample) : failure),
    cutBytes: () => cutBytes,
    isSearchAbandoned: () => isSearchAbandoned,
    skipped: () => reader?.skipped?.() ?? [],
  };
}
