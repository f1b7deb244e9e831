/** Random scenes from fixed seeds. `npm run simulate` plays new ones. */
import t from 'tap';
import { drawScene } from '../draw.ts';
import { playScene } from '../play.ts';
import { printScene, readScene } from '../scene.ts';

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

t.test('a member at observe that has joined another ring comes back once someone follows the status', async (t) => {
  const scene = readScene(
    'cluster 2 none, annotate-pod agents observe then wait 0.1 then lose-api, recycle agents 1 knocking',
  );
  // About a third of the seeds lead to that situation.
  let wasFollowed = false;
  for (let seed = 1; seed <= 12 && !wasFollowed; seed++) {
    const { faults, lines } = await playScene(scene, `${seed}`);
    t.strictSame(faults, [], `seed ${seed}`);
    wasFollowed = lines.some(({ text }) => text.startsWith('ringfence stage accept succeeded'));
  }
  t.ok(wasFollowed);
});
