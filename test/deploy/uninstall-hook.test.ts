/** Runs the chart's uninstall hook for earlier images against a mock API server and mock gateways, on a fake clock. */
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import t from 'tap';
import type { FenceStatus } from '../../src/control/api/status.ts';
import { STAGE_INDEX, type Stage } from '../../src/core/policy/stage.ts';
import { matches } from '../matches.ts';

/** The hook's imports are replaced with globals. */
const SOURCE = readFileSync('deploy/chart/files/uninstall-hook.mjs', 'utf8').replace(/^import .*$/gm, '');
const READY = 'The fences are ready to be removed.';

interface MockFence extends Pick<FenceStatus, 'name' | 'cluster' | 'label' | 'app' | 'wire'> {
  stage: Stage;
  /** How many more requests it refuses because another stage change is in progress. */
  busyFor: number;
  /** The stages that it has been forced to, in order. */
  readonly forced: Stage[];
}

/** A fence whose app sends `appLabel`. The ring's cluster label is its name. */
function fenceOf(cluster: string, name: string, appLabel: string, more: Partial<MockFence> = {}): MockFence {
  const mode = appLabel === '' ? 'none' : 'own';
  const app = { sends: mode, takes: mode, label: appLabel, up: true } as const;
  return { name, cluster, label: cluster, stage: 'enforce', app, wire: mode, busyFor: 0, forced: [], ...more };
}

interface Scene {
  /** The fences of each node's gateway. */
  readonly nodes: Readonly<Record<string, MockFence[]>>;
  readonly env?: Readonly<Record<string, string>>;
  /** What the gateways say about each ring's handover. */
  readonly labelHandover?: { state: string; reasons: string[] } | undefined;
  readonly refusesToRetire?: boolean;
  readonly afterStageChange?: () => void;
}

function changeStage(fence: MockFence | undefined, stage: Stage): Response {
  if (fence === undefined) return Response.json({ error: 'no fence has that name' }, { status: 404 });
  if (fence.busyFor-- > 0) return Response.json({ error: 'it is busy', final: false }, { status: 409 });
  if (stage === 'observe' && fence.app.sends !== fence.wire)
    return Response.json({ error: 'observe is not possible', final: true }, { status: 409 });
  fence.stage = stage;
  fence.forced.push(stage);
  return Response.json({ stage });
}

/** `widestGap` is the most stages that any two fences were apart after a stage change. */
async function runHook({ nodes, env, labelHandover, refusesToRetire, afterStageChange }: Scene) {
  const pods = Object.keys(nodes).map((nodeName) => ({
    metadata: {},
    spec: { nodeName },
    status: { podIP: nodeName, conditions: [{ type: 'Ready', status: 'True' }] },
  }));
  let widestGap = 0;
  const fetch = async (url: string, { body = '{}' }: { body?: string }) => {
    const { hostname, pathname, search } = new URL(url);
    if (hostname === 'api') return Response.json({ items: search.includes('remover') ? [] : pods });
    const fences = nodes[hostname] ?? [];
    if (pathname === '/api/v1/retire')
      return refusesToRetire ? Response.json({ error: 'wrong token' }, { status: 401 }) : Response.json({ failed: [] });
    if (pathname === '/api/v1/status') return Response.json({ fences });
    if (pathname === '/api/v1/overview')
      return Response.json({ rings: fences.map(({ cluster }) => ({ id: cluster, labelHandover })) });
    const wanted = JSON.parse(body);
    const fence = fences.find(({ name }) => name === wanted.fence);
    const response = changeStage(fence, wanted.stage);
    afterStageChange?.();
    const stages = Object.values(nodes).flatMap((all) => all.map(({ stage }) => STAGE_INDEX[stage]));
    widestGap = Math.max(widestGap, Math.max(...stages) - Math.min(...stages));
    return response;
  };
  const server = { KUBERNETES_SERVICE_HOST: 'api', KUBERNETES_SERVICE_PORT: '443' };
  const process = { exitCode: 0, env: { ...server, STEP: 'lower', SECONDS: '5', ...env } };
  const lines: string[] = [];
  let nowMs = 0;
  await runInNewContext(`(async () => {${SOURCE}})()`, {
    AbortSignal,
    URL,
    fetch,
    process,
    console: { log: (line: string) => lines.push(line) },
    Date: { now: () => nowMs },
    readFileSync: () => 'token',
    async sleep(ms: number) {
      nowMs += ms;
      await new Promise(setImmediate);
    },
  });
  return { code: process.exitCode, output: lines.join('\n'), widestGap };
}

const stagesOf = (...fences: MockFence[]) => fences.map(({ stage }) => stage);

t.test('a busy fence is retried before the others take the next step', async (t) => {
  const [a, b] = [fenceOf('loki', 'a', ''), fenceOf('loki', 'b', '', { busyFor: 5 })];
  matches(t, await runHook({ nodes: { n1: [a], n2: [b] } }), { code: 0, widestGap: 1 });
  t.strictSame(stagesOf(a, b), ['observe', 'observe']);
});

t.test('a fence that stays busy stops the uninstall, within one stage of the others', async (t) => {
  const [a, b] = [fenceOf('loki', 'a', ''), fenceOf('loki', 'b', '', { busyFor: Infinity })];
  const { code, output } = await runHook({ nodes: { n1: [a], n2: [b] } });
  t.equal(code, 1);
  matches(t, output, /not uninstalled.* The fence b on n2 did not change to label\. .*it is busy/);
  t.strictSame(stagesOf(a, b), ['label', 'enforce']);
});

t.test('a fence that starts during the hook is lowered too', async (t) => {
  const late = fenceOf('loki', 'late', '');
  const n1 = [fenceOf('loki', 'a', '')];
  const afterStageChange = () => n1.includes(late) || n1.push(late);
  matches(t, await runHook({ nodes: { n1 }, afterStageChange }), { code: 0 });
  t.equal(late.stage, 'observe');
});

t.test('a pod that is deleted during the hook does not stop it', async (t) => {
  const a = fenceOf('loki', 'a', '');
  const n1 = [a, fenceOf('loki', 'b', '')];
  matches(t, await runHook({ nodes: { n1 }, afterStageChange: () => n1.splice(1) }), { code: 0 });
  t.equal(a.stage, 'observe');
});

t.test('a fence at observe is forced too, so that it cannot advance before its rules are removed', async (t) => {
  const a = fenceOf('loki', 'a', '', { stage: 'observe' });
  matches(t, await runHook({ nodes: { n1: [a] } }), { code: 0, output: READY });
  t.strictSame(a.forced, ['observe']);
});

t.test('a ring whose apps set its cluster label keeps its stage, and gets no warning', async (t) => {
  const [a, b] = [fenceOf('loki', 'a', 'loki'), fenceOf('tempo', 'b', 'tempo')];
  matches(t, await runHook({ nodes: { n1: [a, b] }, labelHandover: { state: 'removable', reasons: [] } }), {
    code: 0,
    output: READY,
  });
  t.strictSame(stagesOf(a, b), ['enforce', 'enforce']);
});

t.test('a fence that translates labels stays at accept', async (t) => {
  const translating = fenceOf('loki', 'a', '', { stage: 'accept', wire: 'own' });
  matches(t, await runHook({ nodes: { n1: [translating] } }), { code: 0 });
  t.equal(translating.stage, 'accept');
});

t.test("it repeats the gateways' decision once for each ring, and continues", async (t) => {
  const outputWith = async (labelHandover?: Scene['labelHandover']) => {
    const nodes = { n1: [fenceOf('loki', 'a', 'loki')], n2: [fenceOf('loki', 'b', 'loki')] };
    return (await runHook({ nodes, labelHandover })).output.split('\n');
  };
  const needed = { state: 'needed', reasons: ['Why.'] };
  matches(t, await outputWith(needed), [/^WARNING: loki still needs its fences\. Why\./, READY]);
  matches(t, await outputWith(), [/^WARNING: loki may need its fences/, READY]);
});

t.test('a ready gateway that does not retire fails the hook', async (t) => {
  const result = await runHook({ nodes: { n1: [] }, env: { STEP: 'remove' }, refusesToRetire: true });
  matches(t, result, { code: 1, output: /The gateway on n1 did not retire\..*wrong token/ });
});

t.test("the command for a node that still has rules names that node's directory of network namespaces", async (t) => {
  const nodes = { n1: [], 'k3d-dev-agent-0': [] };
  const directories = async (env: Scene['env']) => {
    const { output } = await runHook({ nodes, env: { STEP: 'remove', ...env } });
    return [...output.matchAll(/^kubectl debug .* --netns (\S+)$/gm)].map(([, directory]) => directory);
  };
  t.strictSame(await directories({}), ['/host/run/netns', '/host/var/run/netns']);
  t.strictSame(await directories({ NETNS_DIR: '/run/own' }), ['/host/run/own', '/host/run/own']);
});
