/** Reads a capture from a file, a FIFO or standard input, and decompresses it if it is gzipped. */

import { constants, open as openFile } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { Socket } from 'node:net';
import { addAbortSignal, pipeline } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { createGunzip } from 'node:zlib';
import { commandError } from '../../base/process/exit.ts';
import { u16be } from './capture/bytes.ts';

const CHUNK_BYTES = 1024 * 1024;

/** The interval between polls of a growing file. */
const GROWTH_POLL_MS = 250;

const READ_ERRORS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file',
  EACCES: 'permission denied',
  EISDIR: 'it is a directory',
  Z_DATA_ERROR: 'its gzip data is damaged: copy the file again',
  Z_BUF_ERROR: 'its gzip data is truncated: copy the file again, or pipe it in with gzip -dc',
};

interface InputOptions {
  /** Whether to wait for more data at the end of a file. */
  readonly follow: boolean;
  readonly signal: AbortSignal;
  /**
   * Called for each chunk that is read. `bytes` is the chunk's size before decompression. `totalBytes` is the file's
   * size, or 0 for a pipe.
   */
  onRead(bytes: number, totalBytes: number): void;
}

/**
 * Yields the bytes of `file`, or of standard input for `-`, in chunks that the caller may keep. Throws a CliError if
 * they cannot be read.
 */
export async function* readInput(file: string, options: InputOptions): AsyncGenerator<Uint8Array> {
  const { signal } = options;
  try {
    for await (const chunk of decompressed(readStored(file, options))) {
      yield chunk;
      if (signal.aborted) return;
    }
  } catch (error) {
    if (signal.aborted) return;
    const { code = '', message } = error as NodeJS.ErrnoException;
    throw commandError(`${file}: ${READ_ERRORS[code] ?? message}`, { cause: error });
  }
}

async function* readStored(file: string, { follow, signal, onRead }: InputOptions): AsyncGenerator<Uint8Array> {
  const stats = file === '-' ? undefined : await stat(file);
  let chunks: AsyncIterable<Uint8Array>;
  if (stats === undefined) chunks = addAbortSignal(signal, process.stdin);
  else if (stats.isFIFO()) chunks = addAbortSignal(signal, await openFifo(file, signal));
  else chunks = readFile(file, follow, signal);
  for await (const chunk of chunks) {
    onRead(chunk.length, stats?.size ?? 0);
    yield chunk;
  }
}

const GZIP_MAGIC = 0x1f8b;

/** Decompresses gzip lazily, to limit memory use. Other input passes through unchanged. */
async function* decompressed(chunks: AsyncGenerator<Uint8Array>): AsyncGenerator<Uint8Array> {
  let start = Buffer.alloc(0);
  while (start.length < 2) {
    const { done, value } = await chunks.next();
    if (done === true) break;
    start = Buffer.concat([start, value]);
  }
  async function* all(): AsyncGenerator<Uint8Array> {
    try {
      yield start;
      yield* chunks;
    } finally {
      await chunks.return(undefined);
    }
  }
  // The callback can ignore errors, because the pipeline's last stream throws them.
  yield* u16be(start, 0) === GZIP_MAGIC ? pipeline(all(), createGunzip(), () => {}) : all();
}

/**
 * Opens a FIFO for reading. That blocks until the FIFO has a writer, and the process cannot exit while it is blocked.
 * So when `signal` is aborted, this function briefly opens the FIFO for writing, which ends the wait.
 */
async function openFifo(file: string, signal: AbortSignal): Promise<Socket> {
  const write = () =>
    void open(file, constants.O_WRONLY | constants.O_NONBLOCK).then(
      (handle) => handle.close(),
      () => {},
    );
  signal.throwIfAborted();
  signal.addEventListener('abort', write);
  // Use a raw descriptor, because garbage collection would close a FileHandle while the socket still uses it.
  const fd = await promisify(openFile)(file, 'r');
  signal.removeEventListener('abort', write);
  return new Socket({ fd, readable: true, writable: false });
}

async function* readFile(file: string, follow: boolean, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  const handle = await open(file);
  try {
    while (!signal.aborted) {
      const { buffer, bytesRead } = await handle.read(Buffer.allocUnsafeSlow(CHUNK_BYTES), 0, CHUNK_BYTES);
      if (bytesRead > 0) yield buffer.subarray(0, bytesRead);
      else if (follow) await sleep(GROWTH_POLL_MS, undefined, { signal });
      else return;
    }
  } finally {
    await handle.close();
  }
}
