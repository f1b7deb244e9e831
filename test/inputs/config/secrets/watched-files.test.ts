import t from 'tap';
import { readSmallFile } from '../../../../src/inputs/config/secrets/small-files.ts';
import { type LastGoodFiles, openWatchedFiles } from '../../../../src/inputs/config/secrets/watched-files.ts';
import { rejects } from '../../../matches.ts';
import { requireLinux } from '../../../platform.ts';

t.test("a new fence starts with another fence's last valid value while the files are broken", async (t) => {
  const lastGood: LastGoodFiles = new Map();
  let content: { version: number } | string = { version: 1 };
  const open = (file = 'keys') =>
    openWatchedFiles<{ version: number }>({
      lastGood,
      files: [file],
      setting: 'encryption.keyFiles',
      load: async () => content,
      same: (a, b) => a.version === b.version,
      onChange() {},
      fault: () => undefined,
      broken: (why) => `broken: ${why}`,
      onProblem() {},
    });
  const openBroken = async () => {
    content = 'it is empty';
    const files = await open();
    return [files.value().version, files.problem()];
  };
  const first = await open();
  t.strictSame(await openBroken(), [1, 'broken: it is empty']);
  content = { version: 2 };
  await first.check();
  await first.check();
  t.strictSame(await openBroken(), [2, 'broken: it is empty']);
  await rejects(t, open('other-keys'), { message: 'it is empty' });
});

t.test('a device is not read', { skip: requireLinux() }, async (t) => {
  await rejects(t, readSmallFile('/dev/null', 10), { message: 'it is not a regular file' });
});
