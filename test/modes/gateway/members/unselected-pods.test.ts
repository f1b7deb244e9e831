import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import type { KubernetesApi } from '../../../../src/inputs/kubernetes/api.ts';
import {
  CACHE_TTL_MS,
  createUnselectedPodLookup,
  LOOKUP_INTERVAL_MS,
} from '../../../../src/modes/gateway/members/unselected-pods.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { tempoPod } from '../pods.ts';

function setUp(selector?: string[]) {
  const clock = createFakeClock();
  const asked: (string | undefined)[] = [];
  const status = { podIP: '10.0.0.1', podIPs: undefined };
  const api = {
    async get(_, { fieldSelector }, take) {
      asked.push(fieldSelector);
      take(tempoPod({ name: 'reader', status }));
      take(tempoPod({ name: 'former', status: { ...status, phase: 'Failed' } }));
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
  } as KubernetesApi;
  const textOf = createUnselectedPodLookup(api, { selector, namespaces: [] }, clock);
  const ask = async (address: string) => {
    textOf(address);
    await setImmediate();
    return textOf(address);
  };
  return { clock, asked, ask };
}

t.test('a pod is named with the label or the setting that would add it', async (t) => {
  t.equal(
    await setUp().ask('10.0.0.1'),
    '10.0.0.1 is default/reader, which is not selected for fencing (if that pod is a member, label it app.kubernetes.io/part-of=memberlist and name its ring in the annotation ringfence.dev/cluster)',
  );
  matches(t, await setUp(['a=b']).ask('10.0.0.1'), /if that pod is a member, add it to gateway\.selector and/);
});

t.test('the API server is asked seldom, however many addresses there are', async (t) => {
  const { clock, asked, ask } = setUp();
  for (const address of ['10.0.0.2', '10.0.0.1', '10.0.0.3']) t.equal(await ask(address), undefined);
  await clock.pass(LOOKUP_INTERVAL_MS);
  for (const address of ['10.0.0.2', '10.0.0.1']) await ask(address);
  await clock.pass(CACHE_TTL_MS + 1);
  await ask('10.0.0.1');
  t.strictSame(asked, ['status.podIP=10.0.0.2', 'status.podIP=10.0.0.1', 'status.podIP=10.0.0.1']);
});
