/** Pods that belong to a ring, but never open its gossip port. */

import t from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { idlePodsOf } from '../../days/layout.ts';
import { matches } from '../../matches.ts';
import type { AppSettings } from '../model/app.ts';
import type { AppPod } from '../model/pod.ts';
import { Script } from '../script.ts';

const [IDLE] = idlePodsOf('traces') as [number];

function podAt({ ring }: Script, index: number): AppPod {
  return ring.podsAt(index)[0] as AppPod;
}

/** Starts two members on node 1, and the idle pod on node 2. So the gateway of node 2 sees no gossip of the ring. */
async function start(script: Script): Promise<void> {
  await script.ring.start([0]);
  await script.ring.start([2, IDLE]);
  await script.install('observe');
  await script.waitFor(() => script.ring.status()?.fenced, 3);
}

async function moveTo(script: Script, stage: Stage): Promise<void> {
  const { ring } = script;
  ring.setSpecStage(stage);
  await script.waitForGoal(`at ${stage}, goal ${stage} from spec`);
  for (const type of ['Ready', 'Isolated']) {
    await script.waitFor(() => ring.status()?.conditions.find((one) => one.type === type)?.status, 'True');
  }
}

t.test('a node that has only an idle pod follows the ring to enforce and back', async (t) => {
  const script = new Script('traces');
  const status = await script.play(async () => {
    await start(script);
    await moveTo(script, 'enforce');
    const enforcing = script.ring.status();
    await moveTo(script, 'observe');
    return enforcing;
  });
  matches(t, status, { members: 3, fenced: 3, idle: 1 });
});

t.test('an idle pod that starts to gossip joins its ring at enforce', async (t) => {
  const script = new Script('traces');
  const tables = await script.play(async () => {
    await start(script);
    await moveTo(script, 'enforce');
    podAt(script, IDLE).startGossip(podAt(script, 0).spec.app as AppSettings);
    await script.waitFor(() => script.ring.status()?.idle ?? 0, 0);
    await moveTo(script, 'enforce');
    return script.ring.look().fenced.tables;
  });
  t.strictSame(
    tables.map(({ alive }) => alive.length),
    [3, 3, 3],
  );
});

for (const stage of ['accept', 'enforce'] as const) {
  t.test(`at ${stage}, a foreign member that gets the address of an idle pod stays out`, async (t) => {
    const script = new Script('traces');
    const { world, ring } = script;
    const known = await script.play(async () => {
      await start(script);
      await moveTo(script, stage);
      const idle = podAt(script, IDLE);
      await idle.crash();
      const foreign = ring.createForeignPod(ring.name, idle.node, 'plain');
      await foreign.start(idle.sandbox?.address);
      await world.sleep(60_000);
      await ring.start([IDLE]);
      await moveTo(script, stage);
      return foreign.member?.members();
    });
    t.equal(known?.length, 1, 'it knows only itself');
  });
}
