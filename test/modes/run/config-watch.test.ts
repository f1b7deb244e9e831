/** How a process notices and logs changes to its configuration file. reload.test.ts has a real process. */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { reconfigureFences, watchConfig } from '../../../src/modes/run/reload.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { MockPod, recordingLog } from '../../control/fence/mock-pod.ts';
import { matches } from '../../matches.ts';

const APPLIED = 'info the configuration was reloaded and applied';
const SIGNALLED = 'info SIGHUP: reloading the configuration';
const UNREADABLE = /^error the new configuration was rejected, .* cannot be read/;
/** A change applies once two reads agree. */
const TWO_READS_MS = 4_000;

function textOf(change: object = {}, level = 'info'): string {
  const fence = { name: 'traces', cluster: 'blue', transparent: {}, admit: { dns: ['ring.test'] }, ...change };
  return JSON.stringify({ fences: [fence], log: { level } });
}

async function watch(t: Test, whyPending?: string) {
  const text = textOf();
  const file = join(t.testdir({ 'fence.yaml': text }), 'fence.yaml');
  const clock = createFakeClock();
  const lines: string[] = [];
  const levels: string[] = [];
  const configWatch = await watchConfig({
    file,
    text,
    clock,
    config: parseConfig(text, file, {}),
    apply: async () => whyPending,
    log: { ...recordingLog(lines), setLevel: (level) => void levels.push(level) },
  });
  configWatch.start();
  t.teardown(configWatch.stop);
  /** Writes the file, or deletes it, and returns what is logged within `ms`. */
  const change = async (next: string | undefined, ms = TWO_READS_MS) => {
    if (next === undefined) rmSync(file);
    else writeFileSync(file, next);
    await clock.pass(ms);
    return lines.splice(0);
  };
  const signal = async () => {
    process.emit('SIGHUP', 'SIGHUP');
    await clock.pass(0);
    return lines.splice(0);
  };
  return { configWatch, clock, levels, change, signal };
}

t.test('a change applies after two reads, or at once after SIGHUP, and only once', async (t) => {
  const { change, signal, levels } = await watch(t);
  t.strictSame(await change(textOf()), []);
  t.strictSame(await change(textOf({}, 'debug')), [APPLIED]);
  t.strictSame(await change(textOf({}, 'warn'), 0), []);
  t.strictSame(await signal(), [SIGNALLED, APPLIED]);
  t.strictSame(await change(textOf({}, 'warn')), []);
  t.strictSame(levels, ['debug', 'warn']);
});

t.test('a missing file is rejected, and applies again when it returns unchanged', async (t) => {
  const { configWatch, change, signal } = await watch(t);
  await change(textOf({ shield: false }));
  matches(t, await change(undefined), [UNREADABLE]);
  t.equal(configWatch.last().successful, false);
  t.strictSame(await change(textOf({ shield: false })), [APPLIED]);
  await change(undefined, 0);
  matches(t, await signal(), [SIGNALLED, UNREADABLE]);
});

t.test("a reload logs only the configuration's new warnings", async (t) => {
  const { change } = await watch(t);
  const everyone = { admit: { cidrs: ['0.0.0.0/0'] } };
  matches(t, await change(textOf(everyone)), [/0\.0\.0\.0\/0/, APPLIED]);
  t.strictSame(await change(textOf(everyone, 'debug')), [APPLIED]);
});

t.test('a pending configuration is logged, and a stopped watch does nothing', async (t) => {
  const listeners = process.listenerCount('SIGHUP');
  const { configWatch, clock, change, levels } = await watch(t, 'it is not safe yet');
  matches(t, await change(textOf({}, 'debug')), [/^warn .* not applied yet, and will be retried: it is not safe yet$/]);
  t.strictSame(levels, []);
  configWatch.stop();
  t.strictSame([process.listenerCount('SIGHUP'), clock.planned()], [listeners, 0]);
});

t.test('each fence gets the settings that have its name', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence(pod.config({ stage: 'observe' }));
  for (const [name, shield] of [
    ['logs', true],
    ['traces', false],
  ] as const) {
    const next = parseConfig(textOf({ name, stage: 'observe', shield: false }), 'fence.yaml', {});
    t.equal(await pod.finish(reconfigureFences(next, [fence])), undefined);
    t.equal(fence.config.shield, shield, name);
  }
});
