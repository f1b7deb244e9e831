/** The setting `engine` of a listen fence, whose engine is node's sockets whatever it says; with koffi, without it, and many fences at once. */

import { createSocket } from 'node:dgram';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import t from 'tap';
import type { FenceStatus } from '../../../src/control/api/status.ts';
import { DIST, echoApp, eventually, freePort, start } from '../../commands/cli/fence-process.ts';
import { lacks, matches } from '../../matches.ts';
import { requireLinux } from '../../platform.ts';

t.jobs = 3;

const skip = requireLinux();
const OWN = Buffer.concat([Buffer.from([244, 4]), Buffer.from('blue'), Buffer.from([8, 1])]);

type Test = Pick<typeof t, 'testdir' | 'teardown'>;

/** A configuration of one listen fence with an app that answers; `engine` as it stands in the file. */
async function configure(t: Test, engine: string) {
  const [port, appPort, adminPort] = [await freePort(), await freePort(), await freePort()];
  const app = await echoApp(appPort);
  t.teardown(() => app.close());
  const file = join(t.testdir({}), 'fence.yaml');
  const lines = [
    'fences:',
    '  - name: traces',
    '    cluster: blue',
    '    stage: accept',
    `    listen: "127.0.0.1:${port}"`,
    `    app: { address: "127.0.0.1:${appPort}" }`,
    '    admit: { cidrs: [127.0.0.0/8] }',
    engine,
    `admin: { address: "127.0.0.1:${adminPort}" }`,
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  return { file, port, app, admin: `http://127.0.0.1:${adminPort}` };
}

/** The build where no package lies beside it or above. */
function buildWithoutPackages(t: Test): string {
  const dir = mkdtempSync(join(tmpdir(), 'ringfence-engines-'));
  t.teardown(() => rmSync(dir, { recursive: true, force: true }));
  cpSync(dirname(DIST), join(dir, 'dist'), { recursive: true });
  cpSync(join(dirname(DIST), '..', 'package.json'), join(dir, 'package.json'));
  return join(dir, 'dist', 'ringfence.js');
}

async function statusOf(admin: string): Promise<FenceStatus> {
  return await eventually('the status is there', async () => {
    const { fences } = (await (await fetch(`${admin}/api/v1/status`)).json()) as { fences: FenceStatus[] };
    return fences[0]?.app.up === true && fences[0];
  });
}

/** Runs `entry` until its status is there, sends a labelled datagram through it, and gives the status and what the command prints of it. */
async function look(t: Test, entry: string, engine: string) {
  const { file, port, app, admin } = await configure(t, engine);
  const fence = start(['run', '-c', file], {}, entry);
  t.teardown(() => fence.child.kill('SIGKILL'));
  const status = await statusOf(admin);
  const socket = createSocket('udp4');
  t.teardown(() => void socket.close());
  await eventually('a datagram reaches the app without its label', async () => {
    socket.send(OWN, port, '127.0.0.1');
    return app.seen.includes('0801');
  });
  const { stdout } = await start(['status', '--verbose', '--admin', admin], {}, entry).finished;
  return { status, printed: stdout, log: fence.output() };
}

const WHY = 'listen mode runs on Node.js sockets';

t.test('every value is taken, and what carries the fence is said', { skip }, async (t) => {
  for (const value of ['auto', 'portable']) {
    const { status } = await look(t, DIST, `    engine: ${value}`);
    matches(t, status, { engine: 'portable', engineReason: WHY });
  }
  const { status, printed, log } = await look(t, DIST, '    engine: linux');
  const why = `${WHY}; engine: linux has no effect in this mode`;
  matches(t, status, { engine: 'portable', engineReason: why });
  t.ok(printed.includes(`listen (portable: ${why})`), printed);
  t.ok(log.includes(`"engine":"portable","engineReason":"${why}"`), log);
  matches(t, log, /engine: has no effect: listen mode always uses/);
  lacks(t, log, /flood_guard_missing/);
});

t.test('without koffi there is no flood guard, which is said once', { skip }, async (t) => {
  const { status, log } = await look(t, buildWithoutPackages(t), '    engine: linux');
  matches(t, status, { engine: 'portable' });
  t.equal(log.match(/"code":"flood_guard_missing".*koffi or its binary for this platform is missing/g)?.length, 1);
});

t.test('many fences need no threads of their own', { skip }, async (t) => {
  const tasksOf = async (fences: number): Promise<number> => {
    const ports: number[] = [];
    while (ports.length < fences + 2) {
      const port = await freePort();
      if (!ports.includes(port)) ports.push(port);
    }
    const [appPort = 0, adminPort = 0, ...own] = ports;
    const app = await echoApp(appPort);
    t.teardown(() => app.close());
    const file = join(t.testdir({}), `${fences}.yaml`);
    const rows = own.flatMap((port, i) => [
      `  - name: f${i}`,
      '    cluster: blue',
      '    stage: accept',
      `    listen: "127.0.0.1:${port}"`,
      `    app: { address: "127.0.0.1:${appPort}" }`,
      '    admit: { cidrs: [127.0.0.0/8] }',
    ]);
    writeFileSync(file, `${['fences:', ...rows, `admin: { address: "127.0.0.1:${adminPort}" }`].join('\n')}\n`);
    const fence = start(['run', '-c', file]);
    t.teardown(() => fence.child.kill('SIGKILL'));
    await eventually('all are ready', async () => (await fetch(`http://127.0.0.1:${adminPort}/readyz`)).ok);
    const socket = createSocket('udp4');
    t.teardown(() => void socket.close());
    for (const [i, port] of own.entries()) {
      await eventually(`fence ${i} forwards`, async () => {
        socket.send(Buffer.concat([OWN, Buffer.from([i])]), port, '127.0.0.1');
        return app.seen.includes(`0801${i.toString(16).padStart(2, '0')}`);
      });
    }
    const tasks = readdirSync(`/proc/${fence.child.pid}/task`).length;
    t.comment(
      `${fences} fences: ${/VmRSS:\s+(.*)/.exec(readFileSync(`/proc/${fence.child.pid}/status`, 'utf8'))?.[1]}`,
    );
    fence.child.kill('SIGTERM');
    await eventually('it has heard', async () => fence.output().includes('"signal":"SIGTERM"'));
    fence.child.kill('SIGTERM');
    const { code, stdout } = await fence.finished;
    t.equal(code, 0);
    t.equal(stdout.match(/"stopped; closed /g)?.length, fences, 'all of them stop');
    return tasks;
  };
  const alone = await tasksOf(1);
  t.ok((await tasksOf(20)) <= alone + 1, 'twenty fences have no more threads than one');
});
