/**
 * Runs the chart's uninstall hook against a mock API server and mock gateways, with a simulated clock.
 * test/long/nodes-locked-down.test.ts runs it on real nodes.
 */
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import t from 'tap';
import type { FenceStatus } from '../../src/control/api/status.ts';
import { STAGE_INDEX, type Stage } from '../../src/core/policy/stage.ts';
import { lacks, matches } from '../matches.ts';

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
  /** The peers that every ring lists as rejected. */
  readonly rejected?: readonly { address: string; wouldRejectAt: Stage | null }[];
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
async function runHook({ nodes, env, rejected = [], afterStageChange }: Scene) {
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
    if (pathname === '/api/v1/retire') return Response.json({ failed: [] });
    if (pathname === '/api/v1/status') {
      const rings = fences.map(({ cluster }) => ({ name: cluster, rejected: { shown: rejected } }));
      return Response.json({ fences, gateway: { rings } });
    }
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
  matches(t, await runHook({ nodes: { n1: [a, b] } }), { code: 0, output: READY });
  t.strictSame(stagesOf(a, b), ['enforce', 'enforce']);
});

t.test('it warns about translated labels, and continues', async (t) => {
  const output = /^WARNING: The fences of loki translate between cluster labels\..*\nThe fences are ready/;
  const nodes = { n1: [fenceOf('loki', 'a', 'old')], n2: [fenceOf('loki', 'b', 'new')] };
  matches(t, await runHook({ nodes }), { code: 0, output }, 'the apps have different labels');

  const translating = fenceOf('loki', 'a', '', { stage: 'accept', wire: 'own' });
  matches(t, await runHook({ nodes: { n1: [translating] } }), { code: 0, output }, 'only unfenced members have one');
  t.equal(translating.stage, 'accept');

  const down = fenceOf('loki', 'b', '', { app: { sends: 'none', takes: 'none', label: null, up: false } });
  const withDownApp = await runHook({ nodes: { n1: [fenceOf('loki', 'a', 'loki'), down] } });
  t.equal(withDownApp.output, READY, 'an app that is down has not shown its label');
});

t.test('it warns about rings that only the fences keep apart, and continues', async (t) => {
  const unlabelled = (rejected: Scene['rejected'] = []) =>
    runHook({ nodes: { n1: [fenceOf('loki', 'a', '')] }, rejected });
  matches(t, await unlabelled(), { code: 0, output: /^WARNING: The apps of loki set no cluster label, .* out\.\n/ });
  const rejecting = await unlabelled([{ address: '10.0.0.9', wouldRejectAt: null }]);
  matches(t, rejecting.output, /rejected 10\.0\.0\.9, so a merge is likely/);
  lacks(t, (await unlabelled([{ address: '10.0.0.9', wouldRejectAt: 'enforce' }])).output, '10.0.0.9');

  const copied = await runHook({ nodes: { n1: [fenceOf('loki', 'a', 'x')], n2: [fenceOf('tempo', 'b', 'x')] } });
  matches(t, copied, { code: 0, output: /loki use the same cluster label as tempo.*\n.*tempo use .* as loki/ });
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
