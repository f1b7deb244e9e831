/** The tests of the state file that need `mkfifo`. */
import { execFileSync } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import t from 'tap';
import { openStateFile, WRITE_WAIT_MS } from '../../../src/control/adoption/state-file.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

const LIBUV_THREADS = 4;
const BLUE = Buffer.from('blue');

async function opened(file: string) {
  const said: (string | undefined)[] = [];
  const clock = createFakeClock();
  const state = await openStateFile({ file, clock, onProblem: (why) => said.push(why) });
  return { state, said, clock };
}

t.test('a disk that hangs holds nobody up for long', async (t) => {
  const dir = t.testdir({});
  const fifo = join(dir, 'fifo');
  execFileSync('mkfifo', [fifo]);
  const { state, clock } = await opened(join(dir, 'state.json'));
  // Opening a FIFO blocks until it has a writer, so no thread is left for other file operations.
  const blocked = Array.from({ length: LIBUV_THREADS }, () => open(fifo, 'r'));
  let isOver = false;
  const saved = state.save('traces', BLUE, 'accept').then(() => {
    isOver = true;
  });
  await clock.pass(WRITE_WAIT_MS - 1);
  t.equal(isOver, false);
  await clock.pass(1);
  await saved;
  const writer = openSync(fifo, 'r+');
  for (const handle of await Promise.all(blocked)) await handle.close();
  closeSync(writer);
  await state.stop();
});

t.test('a directory, a FIFO and a device in its place', async (t) => {
  const dir = t.testdir({ directory: {} });
  execFileSync('mkfifo', [join(dir, 'fifo')]);
  const files = [
    [join(dir, 'directory'), /it is a directory/, /it is a directory/],
    [join(dir, 'fifo'), /it is not a regular file/, undefined],
  ] as const;
  for (const [file, unread, unwritten] of files) {
    const { state, said } = await opened(file);
    matches(t, said, [unread], file);
    await state.save('traces', BLUE, 'accept');
    if (unwritten !== undefined) matches(t, state.problem(), unwritten);
    await state.stop();
  }
});
