import t from 'tap';
import type { StageMachineOptions } from '../../../src/control/adoption/stages.ts';
import { NO_RING, type RingMemory } from '../../../src/control/adoption/state-format.ts';
import { FenceSettings } from '../../../src/control/fence/settings.ts';
import { START_WITHIN_MS, UnusedPort } from '../../../src/control/fence/unused-port.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { matches } from '../../matches.ts';
import { machineAt, wish } from '../adoption/stages.ts';
import { configOf } from './config-kit.ts';

interface Setup {
  readonly config?: Partial<FenceConfig>;
  readonly before?: Partial<RingMemory>;
  readonly machine?: Partial<StageMachineOptions>;
}

/** A fence at observe whose app does not listen. */
function stand({ config, before, machine: options }: Setup = {}) {
  const start = { stage: 'observe', origin: 'default' } as const;
  const { clock, machine } = machineAt('observe', { start, isUnused: () => port.isUnused(), ...options });
  const world = { isUp: false, isClosed: true, appLabel: undefined as unknown, ring: [] as Stage[] };
  const lines: string[] = [];
  const port: UnusedPort = new UnusedPort(
    {
      settings: new FenceSettings({ ...configOf({}), stage: undefined, ...config }),
      env: { clock, podUid: 'uid-2' },
      path: { appUp: () => world.isUp, isPortClosed: () => world.isClosed },
      inspection: { gossip: { appLabel: () => world.appLabel } },
      log: (_level, message) => void lines.push(message),
    },
    machine,
    { gossipingStages: () => world.ring, isGossipPort: () => true },
    { ...NO_RING, ...before },
  );
  const stageBeside = async (...ring: Stage[]) => {
    world.ring = ring;
    await port.tick();
    return machine.stage();
  };
  return { clock, machine, port, world, lines, stageBeside };
}

t.test('the port is unused once the app has had time to start, until the app listens', async (t) => {
  const { clock, port, world } = stand();
  t.equal(port.state(), undefined);
  await clock.pass(START_WITHIN_MS);
  t.equal(port.state(), 'unused');
  world.isClosed = false;
  t.equal(port.state(), undefined, 'a program that the fence cannot reach is not idle');
  world.isUp = true;
  t.equal(port.state(), 'used');
  Object.assign(world, { isUp: false, isClosed: true });
  t.equal(port.state(), 'used', 'an app that has stopped is not idle');
});

t.test('the app is starting until shortly after it listens, or until its time is up', async (t) => {
  const [prompt, late] = [stand(), stand()];
  t.ok(prompt.port.isAppStarting());
  prompt.world.isUp = true;
  t.ok(prompt.port.isAppStarting(), 'the readiness checks may not have noticed yet');
  await prompt.clock.pass(3_000);
  t.notOk(prompt.port.isAppStarting());
  await late.clock.pass(START_WITHIN_MS);
  t.notOk(late.port.isAppStarting());
  t.notOk(stand({ before: { appPort: 'used' } }).port.isAppStarting(), 'only the fence has restarted');
});

t.test('gossip from the app counts, also if no check has seen it listen', async (t) => {
  const { clock, port, world } = stand();
  world.appLabel = { labelState: 'none' };
  await clock.pass(START_WITHIN_MS);
  t.equal(port.state(), 'used');
});

t.test('a restarted fence goes by its state file', async (t) => {
  t.equal(stand({ before: { appPort: 'unused' } }).port.state(), 'unused');
  t.equal(stand({ before: { appPort: 'used' } }).port.state(), 'used');
  const learned = { label: new Uint8Array(0), wire: 'none' } as const;
  t.equal(stand({ before: { app: learned } }).port.state(), 'used', 'the file of an earlier release');
  const used = { appPort: 'used', app: learned } as const;
  t.equal(stand({ before: { ...used, podUid: 'uid-2' } }).port.state(), 'used');
  t.equal(stand({ before: { ...used, podUid: 'uid-1' } }).port.state(), undefined, 'an earlier pod of the same name');
  t.equal(stand({ config: { learned } }).port.state(), 'used', 'a fence that replaces another');
});

const UNUSED = { before: { appPort: 'unused' } } as const;

t.test('the fence follows its ring up and down, while the port is unused', async (t) => {
  const { machine, world, stageBeside } = stand({ ...UNUSED, machine: { starting: true } });
  t.strictSame([await stageBeside(), machine.starting()], ['observe', true]);
  t.strictSame([await stageBeside('enforce'), machine.starting()], ['enforce', false]);
  t.equal(await stageBeside('label', 'enforce'), 'enforce', 'it stays at either stage of a ring that has two');
  t.equal(await stageBeside('accept', 'label'), 'accept');
  world.isUp = true;
  t.equal(await stageBeside('label'), 'accept');
});

t.test('a configured stage takes precedence, and a fence that it keeps two stages away is not idle', async (t) => {
  for (const config of [{ stage: 'observe' }, { ownStage: 'observe' }] as const) {
    const { port, stageBeside } = stand({ ...UNUSED, config });
    t.strictSame([await stageBeside('accept'), port.isIdle()], ['observe', true]);
    t.strictSame([await stageBeside('label'), port.isIdle(), port.isUnused()], ['observe', false, true]);
  }
});

t.test('old answers do not undo an emergency command, and the fence advances with its ring afterwards', async (t) => {
  const { clock, machine, stageBeside } = stand(UNUSED);
  await stageBeside('enforce');
  await machine.request(wish('observe', { force: true }));
  t.strictSame([await stageBeside('enforce'), machine.isManuallyLowered()], ['observe', true]);
  await clock.pass(60_000);
  t.equal(await stageBeside('observe', 'enforce'), 'observe', 'the command has missed a member');
  t.strictSame([await stageBeside('accept'), machine.isManuallyLowered()], ['accept', false]);
});

t.test('auto takes no step of its own meanwhile', async (t) => {
  const { clock, machine, world } = stand({ ...UNUSED, machine: { auto: true } });
  machine.start();
  t.teardown(machine.stop);
  await clock.pass(60_000);
  t.strictSame([machine.stage(), machine.waitsFor()], ['observe', undefined]);
  world.isUp = true;
  await clock.pass(60_000);
  t.equal(machine.stage(), 'accept');
});

t.test('the fence logs once when its app becomes idle, and once when the app opens its port', async (t) => {
  const { clock, port, world, lines } = stand();
  const checkTwice = async () => {
    await port.tick();
    await port.tick();
    return [port.isIdle(), port.hasNoListener(), lines.splice(0)];
  };
  t.strictSame(await checkTwice(), [false, false, []]);
  await clock.pass(START_WITHIN_MS);
  matches(t, await checkTwice(), [true, true, [/counts as idle/]]);
  world.isUp = true;
  matches(t, await checkTwice(), [false, false, [/no longer idle/]]);
});
