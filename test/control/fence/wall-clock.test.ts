/** A fence whose process started before NTP corrected the machine's time. */

import t from 'tap';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { RING_CODEC } from '../../../src/core/protocol/dskit-ring.ts';
import { createCorrectedClock } from '../../base/process/fake-clock.ts';
import { frame, recordPair } from '../../core/gossip/frames.ts';
import { ringDesc } from '../../core/gossip/ring-desc-fixture.ts';
import { configOf } from './config-kit.ts';
import { createFence } from './fence-kit.ts';

const HOUR_MS = 3_600_000;

t.test('a new instance is not taken for one that was in another ring before', async (t) => {
  const clock = createCorrectedClock(Date.now(), HOUR_MS);
  const fence = await createFence(t, configOf({}), { clock });
  const gossip = fence.inspection.gossip as GossipView;
  const register = (id: string, agoMs: number): void => {
    const timestamp = Math.floor(clock.wallNow() / 1_000);
    const value = ringDesc([
      { id, address: '10.0.0.1:9095', zone: '', timestamp, registered: timestamp - agoMs / 1_000 },
    ]);
    recordPair(gossip, frame({ atMs: clock.now() }), {
      key: 'ring',
      codec: RING_CODEC,
      value,
      deleted: false,
      updateTimeMs: 0,
    });
  };
  register('first', 0);
  await clock.pass(HOUR_MS / 6);
  register('new', 0);
  register('old', HOUR_MS);
  const fromOtherRings = gossip.instances(clock.now()).instances.filter(({ fromOtherRing }) => fromOtherRing);
  t.strictSame(
    fromOtherRings.map(({ id }) => id),
    ['old'],
  );
});
