import t from 'tap';
import { stateSizeFinding } from '../../../src/report/findings/of-state-size.ts';
import { appFrame } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';

const MIB = 2 ** 20;

function fenceWith(userStateBytes: number, settings: object = {}) {
  const fence = fedFence({ settings });
  fence.inspection.gossip?.pushPull(appFrame({ kind: 'stream' }), { nodes: 0, userStateBytes, join: false });
  return fence;
}

t.test('a large state is reported with the setting, until the limit is raised', async (t) => {
  t.equal(stateSizeFinding(fenceWith(15 * MIB)), undefined);
  const near = fenceWith(16 * MIB);
  matches(
    t,
    stateSizeFinding(near)?.text,
    /is 16 MiB, which is close to .* raise limits.userStateBytes \(now 20 MiB\)/,
  );
  matches(t, stateSizeFinding(fenceWith(22 * MIB))?.text, /is 22 MiB, which is above the size limit/);
  t.equal(stateSizeFinding(fenceWith(22 * MIB, { limits: { userStateBytes: 30 * MIB } })), undefined);
  t.equal(stateSizeFinding(fenceWith(22 * MIB, { shield: false })), undefined);
  near.pass(near.config.memory.windowMs + 1);
  t.equal(stateSizeFinding(near), undefined, 'the size is too old');
});
