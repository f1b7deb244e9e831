import t from 'tap';
import { matches } from '../../matches.ts';
import { MemoryPath } from '../model/data-path.ts';
import { playScene } from '../play.ts';
import { readScene } from '../scene.ts';

t.test('a scene fails if the fences go on allowing the address of a deleted pod', async (t) => {
  const { allows } = MemoryPath.prototype;
  t.teardown(() => {
    MemoryPath.prototype.allows = allows;
  });
  MemoryPath.prototype.allows = () => true;
  const { faults } = await playScene(readScene('kill logs 1 pod'), '1');
  matches(t, faults.join('\n'), /^logs: ALLOWED: logs-\d allows [\d.]+, 0\.\d s after its gateway saw that logs-1 was/);
});
