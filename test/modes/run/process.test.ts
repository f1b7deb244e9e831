/** A process starts, drains and stops its fences together with its admin API. */

import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { Fence } from '../../../src/control/fence/fence.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { interceptOptionsOf } from '../../../src/modes/run/intercept-options.ts';
import { logSink, openConfiguredStateFile, startFences } from '../../../src/modes/run/process.ts';
import { StartError } from '../../../src/proxy/contract.ts';
import type { MockPath } from '../../control/fence/mock-path.ts';
import { MockPod } from '../../control/fence/mock-pod.ts';
import { including, matches, rejects } from '../../matches.ts';

const configWith = (fences: readonly object[], more: object = {}) =>
  parseConfig(JSON.stringify({ fences, admin: { address: '127.0.0.1:0' }, ...more }), 'f.yaml', {});

const TWO_FENCES = configWith([
  { name: 'a', cluster: 'blue', stage: 'observe', transparent: { port: 7946 } },
  { name: 'b', cluster: 'green', stage: 'observe', transparent: { port: 7947 } },
]);

async function createFences(t: Test) {
  const pod = new MockPod(t);
  for (const config of TWO_FENCES.fences) pod.rings.add(await Fence.create(config, pod.rings.of(config), pod.env));
  return {
    pod,
    states: () => pod.paths.map(({ state }) => state),
    start: () => startFences(pod.rings, TWO_FENCES.admin, pod.log, {}, pod.clock),
  };
}

t.test('the process is ready until it drains, and forwards gossip until it stops', async (t) => {
  const { pod, states, start } = await createFences(t);
  const running = await start();
  const readyStatus = async () => (await fetch(`http://127.0.0.1:${running.admin.address.port}/readyz`)).status;
  t.strictSame([states(), await readyStatus()], [['open', 'open'], 200]);
  await running.drain();
  t.strictSame([states(), await readyStatus()], [['draining', 'draining'], 503]);
  (pod.paths[0] as MockPath).openStreams = 2;
  await running.stop();
  t.strictSame(states(), ['stopped', 'stopped']);
  matches(t, pod.lines, including('info stopped; closed 2 connections and 0 UDP sessions'));
  await t.rejects(readyStatus());
  await pod.pass(10_000);
  t.equal(pod.clock.planned(), 0);
});

t.test('if one fence cannot start, the others are stopped again', async (t) => {
  const { pod, states, start } = await createFences(t);
  (pod.paths[1] as MockPath).startError = new StartError('port_in_use', 'the port is in use');
  await rejects(t, start(), { code: 'port_in_use' });
  t.strictSame(states(), ['stopped', 'stopped']);
});

t.test('a data path that hangs does not keep the process from stopping', async (t) => {
  const { pod, start } = await createFences(t);
  const running = await start();
  (pod.paths[0] as MockPath).stop = () => new Promise(() => {});
  const stopped = running.stop();
  await pod.pass(5_000);
  await stopped;
  matches(t, pod.lines, including('error the data path did not stop within 5000 ms'));
});

t.test('a fault that the readiness checks report is not logged as a fault again', async (t) => {
  const { log, clock, lines } = new MockPod(t);
  const sink = logSink(log, clock);
  sink.fault('a', { code: 'app_unreachable', message: 'the app is down' });
  sink.fault('a', { code: 'dial_failed', message: 'no route' });
  t.strictSame(lines, ['debug the app is down', 'fault dial_failed']);
  t.equal(await openConfiguredStateFile(TWO_FENCES, log, clock), undefined, 'no state file is configured');
});

t.test('the kernel lets gossip bypass a fence that is down only at observe, or on request', async (t) => {
  const portsAt = async (stage: 'observe' | 'enforce', transparent: object, failOpen?: boolean) => {
    const listen = { name: 'b', cluster: 'green', listen: '127.0.0.1:1', app: { address: '127.0.0.1:2' } };
    const config = configWith([{ name: 'a', cluster: 'blue', transparent }, listen]);
    return (await interceptOptionsOf(config, () => stage, failOpen)).fences;
  };
  matches(t, await portsAt('observe', {}), [{ fence: 'a', port: 7946, isObserving: true, whenDown: undefined }]);
  matches(t, await portsAt('enforce', {}), [{ isObserving: false }]);
  matches(t, await portsAt('observe', { whenDown: 'closed' }), [{ isObserving: false, whenDown: 'closed' }]);
  matches(t, await portsAt('enforce', { whenDown: 'closed' }, true), [{ whenDown: 'open' }]);
});

t.test('a state file that cannot be written is logged, and so is its recovery', async (t) => {
  const { log, clock, lines } = new MockPod(t);
  const blocker = join(t.testdir({ state: '' }), 'state');
  const stateFile = await openConfiguredStateFile(
    { ...TWO_FENCES, stateFile: join(blocker, 'state.json') },
    log,
    clock,
  );
  await stateFile?.save('a', Buffer.from('blue'), 'accept');
  matches(t, lines.at(-1), /^warn the state file: /);
  rmSync(blocker);
  mkdirSync(blocker);
  await stateFile?.save('a', Buffer.from('blue'), 'label');
  await stateFile?.stop();
  t.equal(lines.at(-1), 'info the state file is writable again');
});

t.test('readiness is checked again while the process runs', async (t) => {
  const { pod, start } = await createFences(t);
  const running = await start();
  t.teardown(() => running.stop());
  (pod.paths[0] as MockPath).notReady = async () => ({ path: ['its rules are missing'], app: [] });
  await pod.pass(60_000);
  t.equal((await fetch(`http://127.0.0.1:${running.admin.address.port}/readyz`)).status, 503);
});
