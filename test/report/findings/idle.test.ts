import t from 'tap';
import { configOf } from '../../control/fence/config-kit.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { matches } from '../../matches.ts';
import { processOf } from '../admin/helpers.ts';
import { idleFence, overNodes, overviewAt, troubledFence } from './scenes.ts';

t.test("a node that has only an idle pod does not change the ring's verdict", async (t) => {
  const { object, gateways } = await overNodes([troubledFence('enforce', []), idleFence('enforce')]);
  matches(t, object, { verdict: 'Isolated', fenced: 2, idle: 1 });
  t.equal(object.conditions.find(({ type }) => type === 'Ready')?.status, 'True');
  for (const gateway of gateways) t.equal((await overviewAt(gateway)).verdict.code, 'isolated');
});

t.test('a ring that has only idle pods is not called protected', async (t) => {
  const { object } = await overNodes([idleFence('enforce')]);
  t.equal(object.conditions.find(({ type }) => type === 'Isolated')?.status, 'Unknown');
  matches(t, (await overviewAt(processOf(idleFence('enforce')))).verdict, { code: 'idle', kind: 'no_merge_seen' });
});

t.test('an idle sidecar is unsure unless another fence confirms its port', async (t) => {
  const afterAMinute = async (isRingPort: boolean) => {
    const idle = idleFence('enforce');
    let nowMs = idle.context.now();
    const fence = changed(idle, {
      config: { mode: configOf().mode },
      context: { now: () => nowMs },
      adoption: { unusedPort: { ...idle.adoption.unusedPort, isRingPort: () => isRingPort } },
    });
    const state = processOf(fence);
    await overviewAt(state);
    nowMs += 62_000;
    return (await overviewAt(state)).verdict.code;
  };
  t.equal(await afterAMinute(true), 'idle');
  t.equal(await afterAMinute(false), 'health_unknown');
});

t.test('an idle or starting app is no problem, but missing kernel rules are', async (t) => {
  const problems = async (fence: ReturnType<typeof idleFence>, path: readonly string[]) => {
    const state = { ...processOf(fence), notReady: () => [...path, 'no app'], notForwarding: () => path };
    return (await overviewAt(state)).rings[0]?.problems;
  };
  t.strictSame(await problems(idleFence('enforce'), []), []);
  matches(t, await problems(idleFence('enforce'), ['no rules']), [/no rules/]);
  const stopped = changed(troubledFence('enforce', []), { path: { appUp: () => false } });
  matches(t, await problems(stopped, []), [/no app/]);
  const unusedPort = { ...stopped.adoption.unusedPort, isAppStarting: () => true };
  const starting = changed(stopped, { adoption: { unusedPort } });
  t.strictSame(await problems(starting, []), []);
  matches(t, await problems(starting, ['no rules']), [/no rules/]);
});
