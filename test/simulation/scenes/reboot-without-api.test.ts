/** The GossipRings are out of date while the API server is unreachable, so this test reads only the members' tables and the allowlists. */

import t from 'tap';
import { foreignersIn, gapsIn } from '../../days/judge.ts';
import { Cluster } from '../cluster.ts';
import { World } from '../model/world.ts';
import { perform } from '../operations.ts';
import { RoundState } from '../round.ts';
import { readScene, type SceneRound } from '../scene.ts';

const SEEDS = (process.env['SEEDS'] ?? '1,2').split(',');
/** By then, a ring's cluster label alone no longer allows an address. */
const SETTLED_MS = 120_000;
const WATCHED_MS = 180_000;

for (const seed of SEEDS) {
  t.test(`rings become whole after a reboot while no gateway reaches the API server, seed ${seed}`, async (t) => {
    const world = new World();
    const cluster = new Cluster(world);
    const faults: string[] = [];
    await world.run(seed, async () => {
      await cluster.start();
      await world.sleep(SETTLED_MS);
      world.apiRoute.cut();
      await perform(new RoundState(cluster), readScene('cut-power 2')[0] as SceneRound);
      await world.sleep(WATCHED_MS);
      for (const ring of cluster.rings) {
        const { fenced } = ring.look();
        faults.push(...gapsIn(fenced, 0), ...foreignersIn(fenced, 0).living);
        if (ring.fences().length < ring.size) faults.push(`${ring.name} lacks a fence`);
        // An idle pod contacts nobody, so the other node cannot learn its new address.
        const pods = ring.fences().map(({ pod }) => pod);
        const current = pods.map(({ sandbox }) => sandbox?.address);
        const former = pods.flatMap((pod) => (pod.member === undefined ? [] : [...pod.addresses]));
        for (const { spec, sandbox } of pods) {
          const stale = former.filter((address) => !current.includes(address) && sandbox?.path?.allows(address));
          if (stale.length > 0) faults.push(`${spec.name} still allows ${stale}`);
        }
      }
    });
    t.strictSame(faults, []);
  });
}
