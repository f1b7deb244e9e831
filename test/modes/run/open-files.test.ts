import t from 'tap';
import { resolveFence } from '../../../src/inputs/config/resolve.ts';
import { configSchema } from '../../../src/inputs/config/schema.ts';
import { openFilesLimit, openFilesNeeded, openFilesWarning } from '../../../src/modes/run/open-files.ts';
import { configOf } from '../../control/fence/config-kit.ts';
import { matches } from '../../matches.ts';
import { requireLinux } from '../../platform.ts';

const needed = (...fences: object[]) => {
  const file = configSchema.parse({ fences: fences.map((fence, i) => ({ name: `f${i}`, cluster: 'c', ...fence })) });
  return openFilesNeeded(file.fences.map(resolveFence));
};
const listen = { listen: '127.0.0.1:1', app: { address: '127.0.0.1:2' } };

t.test('two a stream, in each direction that is fenced; one a session in listen mode', async (t) => {
  const limits = { streams: 10, sessions: 1_000 };
  const bare = needed({ transparent: {}, limits: { ...limits, streams: 1 } }) - 4;
  t.ok(bare > 128, 'the admin API has its share');
  t.equal(needed({ transparent: {}, limits }), bare + 40);
  t.equal(needed({ ...listen, limits }), bare + 1_020);
  t.equal(needed({ ...listen, limits }, { transparent: {}, limits }), bare + 1_060);
});

t.test('the limit is read from the kernel', async (t) => {
  const line = (soft: string) =>
    `Limit\nMax open files            ${soft}                 4096                 files     \n`;
  t.equal(openFilesLimit(line('1024')), 1024);
  t.equal(openFilesLimit(line('unlimited')), undefined);
  t.equal(openFilesLimit(''), undefined);
});

t.test(
  "the warning appears only if the fences need more than this process's limit",
  { skip: requireLinux() },
  async (t) => {
    const { mode, streams } = configOf();
    const fenceWith = (count: number) => ({
      mode,
      streams: { ...streams, limits: { ...streams.limits, streams: count } },
    });
    t.equal(openFilesWarning([fenceWith(1)]), undefined);
    matches(t, openFilesWarning([fenceWith(2 ** 32)]), /^the open file limit is \d+, but the fences may need/);
  },
);
