import t from 'tap';
import { changed } from '../../control/fence/state-kit.ts';
import { objectOf, overNodes, SILENT, troubledFence, UNFENCED } from '../../report/findings/scenes.ts';

t.test('the GossipRing names the members that all nodes find cut off', async (t) => {
  const fences = ['a', 'b'].map((name, i) =>
    changed(troubledFence('enforce', [], i), { adoption: { cutOffs: () => [{ ...UNFENCED, name }] } }),
  );
  t.equal((await overNodes(fences)).object.findings?.head, '2 members of tempo.prod are cut off');
});

t.test('auto does not lower a ring for a member without a fence', async (t) => {
  const { nodes, object: before } = await overNodes([troubledFence('enforce', ['cut_off'])]);
  const podStages = [{ stage: 'auto', source: 'gateway.stage' }] as const;
  const { verdict, goal, step } = objectOf([...nodes, SILENT], { podStages, before });
  t.strictSame({ verdict, goal, step }, { verdict: 'CutOff', goal: 'enforce', step: undefined });
});
