import t from 'tap';
import { replaceFile } from '../../../src/control/adoption/state-file.ts';
import { readSmallFile } from '../../../src/inputs/config/secrets/small-files.ts';
import { STATE_DIRECTORY } from './disk.ts';
import { SimulatedProcess } from './process.ts';
import { World } from './world.ts';

const FILE = `${STATE_DIRECTORY}/state.json`;

function startProcess(world: World): SimulatedProcess {
  return new SimulatedProcess(world.scheduler, world.gateway('1').node);
}

t.test('a frozen process resumes, and a killed one runs no more timers', async (t) => {
  const world = new World();
  const ticksMs: number[] = [];
  await world.run('1', async () => {
    const process = startProcess(world);
    process.after(0, () => setInterval(() => ticksMs.push(world.nowMs), 1_000));
    await world.sleep(1_500);
    process.freeze();
    await world.sleep(5_000);
    process.resume();
    await world.sleep(1_500);
    process.kill();
    await world.sleep(5_000);
  });
  t.strictSame(ticksMs, [1_000, 6_500, 7_500]);
});

t.test('a process that is killed while it replaces a file leaves the old one', async (t) => {
  const world = new World();
  let content = '';
  await world.run('1', async () => {
    const writer = startProcess(world);
    await world.process.call(writer, () => replaceFile(FILE, 'old'));
    writer.after(0, () => replaceFile(FILE, 'new'));
    await world.sleep(3);
    writer.kill();
    await world.sleep(1_000);
    content = `${Buffer.from(await world.process.call(startProcess(world), () => readSmallFile(FILE, 100)))}`;
  });
  t.equal(content, 'old');
});

t.test("a step of a node's clock moves the wall clock of its processes, and no other clock", async (t) => {
  const world = new World();
  let aheadMs = {};
  await world.run('1', async () => {
    const process = startProcess(world);
    const trueMs = Date.now();
    process.machine.clockOffsetMs = 10_000;
    const wallMs = await world.process.call(process, async () => Date.now());
    aheadMs = { wall: wallMs - trueMs, monotonic: process.clock.now() - trueMs, elsewhere: Date.now() - trueMs };
  });
  t.strictSame(aheadMs, { wall: 10_000, monotonic: 0, elsewhere: 0 });
});
