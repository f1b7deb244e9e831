/** Random scenes from fixed seeds. `npm run simulate` plays new ones. */
import t from 'tap';
import { drawScene } from './draw.ts';
import { playScene } from './play.ts';
import { printScene } from './scene.ts';

const SEEDS = ['monday', 'tuesday', 'wednesday', 'thursday', 'friday'];
const OPERATIONS = 25;

for (const seed of SEEDS) {
  t.test(`seed ${seed}`, async (t) => {
    const { faults, played } = await playScene(drawScene(seed, OPERATIONS), seed);
    t.strictSame(faults, [], 'no faults', {
      replay: `npm run simulate -- --seeds ${seed} --scene '${printScene(played)}'`,
    });
  });
}
