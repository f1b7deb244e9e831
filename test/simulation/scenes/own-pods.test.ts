/** A pod of the ring that sends a different cluster label is never reported as a member of another ring. */

import t from 'tap';
import type { AppSettings } from '../model/app.ts';
import type { ClusterNode } from '../model/node.ts';
import { AppPod } from '../model/pod.ts';
import { Script } from '../script.ts';

const NEW_LABEL = 'new-label';
/** Longer than the warm-up, in which a fence raises no alarm because of the order of frames. */
const SETTLED_MS = 80_000;
const SAMPLE_MS = 2_000;

const ACCUSATIONS =
  /RINGS MERGED|merge_alarm|merge_warning|"merged"|merge_suspected|foreign members? \w+-|Helm release/i;

/** Samples the gateways and the GossipRing while `work` runs. Returns whatever speaks of another ring's member. */
async function accusationsDuring({ world, ring }: Script, work: () => Promise<void>): Promise<string[]> {
  const found = new Set<string>();
  const check = (text: string, pattern: RegExp): void => {
    if (pattern.test(text)) found.add(text);
  };
  let isDone = false;
  const sample = async (): Promise<void> => {
    while (!isDone) {
      const overviews = await Promise.all(world.gateways.map((gateway) => gateway.overview()));
      for (const shown of overviews.flatMap((overview) => overview?.rings ?? [])) {
        for (const { code } of shown.findings ?? []) check(`finding "${code}"`, ACCUSATIONS);
        for (const { name, belongs } of shown.members.rows) if (belongs === 'foreign') found.add(`member ${name}`);
        for (const { name, cluster } of shown.outsiders.rows) if (cluster) found.add(`outsider ${name} of ${cluster}`);
        for (const { sentence } of shown.rejections.rows) check(sentence, /another cluster/);
        check(shown.knocks.text.replace(/\d+/g, 'N'), /members? of (?!this ring)/);
      }
      for (const { message } of ring.status()?.conditions ?? []) check(message, ACCUSATIONS);
      await world.sleep(SAMPLE_MS);
    }
  };
  const finish = (): void => {
    isDone = true;
  };
  await Promise.all([sample(), work().finally(finish)]);
  for (const { text } of world.lines) if (ACCUSATIONS.test(text)) found.add(`log ${JSON.parse(text).msg}`);
  return [...found];
}

/** Runs a scene in which members may be lost. */
async function playUnjudged(script: Script, scene: () => Promise<string[]>): Promise<string[]> {
  let seen: string[] = [];
  await script.world.run(process.env['SEED'] ?? '1', async () => {
    script.world.api.create('namespaces', { metadata: { name: script.ring.name } });
    seen = await scene();
  });
  return seen;
}

/** Creates a pod like `member` that has no `part-of` label, as Cortex's querier. */
function createSibling({ node, spec }: AppPod): AppPod {
  const labels = { 'app.kubernetes.io/instance': 'prod' };
  const app = { ...(spec.app as AppSettings), label: NEW_LABEL };
  return new AppPod(node, { ...spec, name: 'agents-querier', labels, app });
}

t.test('a member and a sibling with a new label start before their fences, and are deleted later', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await playUnjudged(script, async () => {
    await script.startAtEnforce();
    // In a larger ring, some fences hear of a new member from a third one, before that member sends the ring's label.
    await ring.scale(8);
    await world.sleep(SETTLED_MS);
    return accusationsDuring(script, async () => {
      const { watchLags } = world.nodes[1] as ClusterNode;
      watchLags.set('pods', 8_000);
      ring.exactLabel = NEW_LABEL;
      const querier = createSibling(ring.podsAt(1)[0] as AppPod);
      await Promise.all([ring.start([9]), querier.start()]);
      await script.waitFor(() => querier.member?.members().length, 10);
      watchLags.delete('pods');
      await world.sleep(30_000);
      await Promise.all([ring.replace([9]), querier.delete()]);
      await world.sleep(SETTLED_MS);
    });
  });
  t.strictSame(seen, []);
});

t.test('a label rollout at observe', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await playUnjudged(script, async () => {
    await script.install('observe');
    await ring.scale(4);
    await world.sleep(SETTLED_MS);
    return accusationsDuring(script, async () => {
      ring.exactLabel = NEW_LABEL;
      for (const index of ring.indices) {
        await ring.replace([index]);
        await world.sleep(30_000);
      }
      await world.sleep(SETTLED_MS);
    });
  });
  t.strictSame(seen, []);
});

t.test('a foreign member at an address that is still listed for our pod is rejected and reported', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await playUnjudged(script, async () => {
    await script.startAtEnforce();
    return accusationsDuring(script, async () => {
      const [ours] = ring.podsAt(1) as [AppPod];
      ours.destroySandbox();
      const foreign = ring.createForeignPod(ring.name, ours.node, 'knocking', 'staging');
      await foreign.start(ours.sandbox?.address);
      await world.sleep(20_000);
      t.equal(foreign.member?.members().length, 1, 'it knows only itself');
    });
  });
  t.ok(seen.some((text) => /^outsider heir-of-agents-.* of staging$/.test(text)));
  t.notOk(ring.hasMetForeignMember);
});
