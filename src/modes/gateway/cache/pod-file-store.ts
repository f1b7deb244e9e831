/**
 * Stores the pod file's contents on disk. A large file is rewritten only now and then. In between, its changes are
 * appended to FILE.changes, one JSON line each, after a line that names the file's `id`. Ringfence 0.4.0 reads only the
 * file itself.
 */

import { randomUUID } from 'node:crypto';
import { type FileHandle, open, rm } from 'node:fs/promises';
import type { Clock } from '../../../base/process/clock.ts';
import { parseJson } from '../../../base/process/json.ts';
import { replaceFile } from '../../../control/adoption/state-file.ts';
import { readSmallFile } from '../../../inputs/config/secrets/small-files.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { applyPodFileChanges, PodFileChanges } from './pod-file-changes.ts';

/** The size limit of each of the two files. For comparison, 20,000 pods take about 12 MB. */
const FILE_MAX_BYTES = 64 * 1024 * 1024;
/** The average rate at which the file is rewritten, which makes 170 MB a day. */
export const REWRITE_BYTES_PER_SECOND = 2_000;
/** The file is also rewritten once its changes are this many times as large, so that they stay quick to read. */
const CHANGES_MAX_FACTOR = 3;

type Contents = Readonly<Record<string, unknown>>;

/** The file as this process last wrote it. */
interface Written {
  readonly id: string;
  readonly bytes: number;
  readonly atMs: number;
  changes?: FileHandle;
  changesBytes: number;
}

export class PodFileStore {
  readonly #file: string;
  readonly #changesFile: string;
  readonly #clock: Clock;
  readonly #changes = new PodFileChanges();
  /** Undefined if the next write must replace the file. */
  #written: Written | undefined;

  constructor(file: string, clock: Clock) {
    this.#file = file;
    this.#changesFile = `${file}.changes`;
    this.#clock = clock;
  }

  /** Whether the file itself lacks some of the changes. */
  get hasAppended(): boolean {
    return this.#written?.changes !== undefined;
  }

  /** Rejects if the file cannot be read. */
  async read(): Promise<Contents> {
    // Another gateway may rewrite the file between the two reads. In this order, that loses nothing.
    const changes = await this.#readText(this.#changesFile).catch((error: Error) => {
      if ((error.cause as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') return '';
      throw new Error(`its changes cannot be read: ${error.message}`);
    });
    const contents = fieldsOf(JSON.parse(await this.#readText(this.#file)));
    const [header, ...lines] = changes.split('\n').map(parseJson);
    if (header === undefined || fieldsOf(header)['id'] !== contents['id']) return contents;
    // A power cut can leave the last line incomplete.
    return applyPodFileChanges(contents, lines.slice(0, lines.indexOf(undefined)));
  }

  /** Appends the changes if that is possible and much cheaper, and otherwise rewrites the file. */
  async update(contents: Contents): Promise<void> {
    const written = this.#written;
    if (written === undefined || this.#isRewriteDue(written) || !(await this.#isOwnFile(written)))
      return this.rewrite(contents);
    let text = `${JSON.stringify(this.#changes.take(contents))}\n`;
    try {
      if (written.changes === undefined) {
        // The seccomp filter allows writing only to new files, so this one stays open.
        written.changes = await open(this.#changesFile, 'wx', 0o600);
        text = `${JSON.stringify({ id: written.id })}\n${text}`;
      }
      await written.changes.writeFile(text);
      await written.changes.sync();
      written.changesBytes += Buffer.byteLength(text);
    } catch {
      await this.rewrite(contents);
    }
  }

  async rewrite(contents: Contents): Promise<void> {
    await this.close();
    const id = randomUUID();
    const text = `${JSON.stringify({ id, ...contents })}\n`;
    this.#changes.take(contents);
    await replaceFile(this.#file, text);
    await rm(this.#changesFile, { force: true });
    this.#written = { id, bytes: Buffer.byteLength(text), atMs: this.#clock.now(), changesBytes: 0 };
  }

  async close(): Promise<void> {
    const changes = this.#written?.changes;
    this.#written = undefined;
    await changes?.close();
  }

  async remove(): Promise<void> {
    await this.close();
    for (const file of [this.#file, this.#changesFile]) await rm(file, { force: true });
  }

  #isRewriteDue({ bytes, atMs, changesBytes }: Written): boolean {
    const allowedBytes = ((this.#clock.now() - atMs) / 1_000) * REWRITE_BYTES_PER_SECOND;
    return bytes <= allowedBytes || changesBytes >= Math.min(CHANGES_MAX_FACTOR * bytes, FILE_MAX_BYTES / 2);
  }

  /** During a rolling update, the node's other gateway writes the same file. */
  async #isOwnFile({ id }: Written): Promise<boolean> {
    const expected = Buffer.from(`{"id":"${id}"`);
    const found = Buffer.alloc(expected.length);
    const handle = await open(this.#file, 'r').catch(() => undefined);
    await handle?.read(found, 0, found.length).finally(() => handle.close());
    return found.equals(expected);
  }

  async #readText(file: string): Promise<string> {
    return new TextDecoder().decode(await readSmallFile(file, FILE_MAX_BYTES));
  }
}
