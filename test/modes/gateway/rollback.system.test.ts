/** Runs the source of 0.1.0 against today's pod file. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { hasMemberLabel } from '../../../src/modes/gateway/known-apps.ts';
import { openPodFile } from '../../../src/modes/gateway/pod-file.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { RELEASE_0_1, requireRelease, unpackRelease } from '../../lab/dist.ts';
import { OLD_FENCES, PODS, start, textsOf } from './rollback-kit.ts';

t.test("0.1.0 reads today's pod file, and today's reads its", { skip: requireRelease(RELEASE_0_1) }, async (t) => {
  const dir = t.testdir();
  unpackRelease(RELEASE_0_1, dir, ['src', 'package.json']);
  const load = (name: string) => import(pathToFileURL(join(dir, 'src/modes/gateway', name)).href);
  const [podFile, selection, plan] = await Promise.all(['pod-file.ts', 'selection.ts', 'plan.ts'].map(load));

  // The gateway of this node was down when the rollback began, so its file still has the new rings at enforce.
  const { fencesBeside, kept } = start(t, 'enforce');
  await fencesBeside({});
  const cluster = { pods: PODS, annotations: new Map(), kept: kept.list() };
  const options = {
    file: join(dir, 'state.json.pods'),
    clock: createFakeClock(1_800_000_000_000),
    snapshot: () => cluster,
    // 0.1.0 takes its wall clock as an option, and has another name for `snapshot`.
    wallNow: () => 1_800_000_000_000,
    known: () => cluster,
    isSelected: hasMemberLabel,
    onProblem: (why: string | undefined) => t.equal(why, undefined),
  };
  const rewrite = async (open: typeof openPodFile) => {
    const file = await open(options);
    // 0.1.0 calls this method `changed`.
    (file.scheduleWrite ?? Reflect.get(file, 'changed'))();
    await file.stop();
    return file.atStart;
  };
  await rewrite(openPodFile);
  const names = PODS.map(({ name }) => name);
  const readByOld = await rewrite(podFile.openPodFile);
  t.strictSame(
    readByOld?.pods.map(({ name }) => name),
    names,
    'it knows every pod that may have rules left',
  );
  t.strictSame(
    (await rewrite(openPodFile))?.pods.map(({ name }) => name),
    names,
  );

  // The old release's watches list no pod of Bitnami's charts, unless it has the members' label.
  const listed = PODS.filter(({ name }) => !name.startsWith('bitnami'));
  const settings = gatewaySchema(fenceSchema.shape).parse({});
  const planPod = (pod: Pod, origin: object) => {
    const planned = plan.planPod({ pod, ofNamespace: {}, origin }, settings);
    return { pod, origin, plan: planned, rings: planned.rings };
  };
  const planned: { plan: { fences: [] } }[] = selection.selectPods(listed, settings, planPod, { kept });
  t.strictSame(textsOf(planned.flatMap(({ plan }) => plan.fences)), OLD_FENCES, 'it agrees on the other rings');
});
