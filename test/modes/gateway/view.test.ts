import t from 'tap';
import type { LocalPod } from '../../../src/modes/gateway/guard/pod-reconciler.ts';
import { createGatewayView } from '../../../src/modes/gateway/view.ts';
import { fenceState } from '../../control/fence/state-kit.ts';
import { podOf, tempoPod } from './pods.ts';

const pod = podOf(tempoPod());
const PLAN = {
  fixedSettings: '',
  rings: [{ port: 1, cluster: 'tempo', entries: [] }],
  fences: [],
  skipped: undefined,
  warnings: [],
};
const FENCED = { ...PLAN, fences: [fenceState().fence.config] };

const viewOf = (pods: readonly LocalPod[], problem?: string) =>
  createGatewayView({
    leaderContactMs: () => undefined,
    isOff: () => false,
    node: 'node-1',
    gateway: { pods: () => pods, unfencedPorts: () => [], isRetired: () => false },
    podIndex: {
      hasSynced: () => problem === undefined,
      doubts: () => new Map([['a"', 'why']]),
      podAt: () => undefined,
      podsOf: () => [],
      peerText: () => undefined,
    },
    cluster: () => ({ why: '' }),
    watches: [
      { lastAnswerMs: () => 7_000, problem: () => undefined },
      { lastAnswerMs: () => 5_000, problem: () => problem },
    ],
  });

t.test('pods that have a fence, are to get one, and are left alone', async (t) => {
  const alone = { why: 'has an invalid annotation\n', isMisconfigured: true };
  const view = viewOf([
    { pod, pendingSettings: undefined, plan: { ...FENCED, warnings: ['has an invalid annotation'] }, why: undefined },
    { pod, pendingSettings: undefined, plan: { ...PLAN, skipped: alone }, why: undefined },
    { pod, pendingSettings: undefined, plan: FENCED, why: 'is getting its fence' },
    { pod, pendingSettings: undefined, plan: { ...PLAN, rings: undefined, skipped: alone }, why: alone.why },
  ]);
  const name = `${pod.namespace}/${pod.name}`;
  const escaped = 'has an invalid annotation\\x0a';
  t.strictSame(view.pods(), [
    { name, rings: ['tempo'], state: 'fenced', why: undefined, faults: ['has an invalid annotation'] },
    { name, rings: ['tempo'], state: 'fenced', why: undefined, faults: [escaped] },
    { name, rings: ['tempo'], state: 'waiting', why: 'is getting its fence', faults: [] },
    { name, rings: [], state: 'alone', why: escaped, faults: [] },
  ]);
  t.strictSame([...view.doubts()], [['a\\x22', 'why']]);
});

t.test('the API server is as well as the worst of what it is asked for', async (t) => {
  t.strictSame(viewOf([]).apiServer(), { isKnown: true, lastAnswerMs: 5_000, problem: undefined });
  t.strictSame(viewOf([], 'refused\n').apiServer(), { isKnown: false, lastAnswerMs: 5_000, problem: 'refused\\x0a' });
});
