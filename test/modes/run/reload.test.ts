/** The configuration file of a running fence: signals, symlinks, editors, mistakes, and stages that wait. */

import { mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { echoApp, eventually, freePort } from '../../commands/cli/fence-process.ts';
import {
  adoption,
  ask,
  get,
  linesOf,
  metric,
  OWN,
  PING,
  type Place,
  place,
  pushPull,
  run,
  said,
} from '../../control/fence/adoption-kit.ts';
import { including, matches } from '../../matches.ts';

// Most of it is waiting for looks at the files.
t.jobs = 8;

const IN_FORCE = /^the configuration was reloaded and applied$/;
const successful = (where: Place) => metric(where, 'config_last_reload_successful');

t.test('SIGHUP takes the file at once; what is wrong with it leaves everything as it was', async (t) => {
  const where = await place(t);
  where.write({ stage: 'accept' });
  const app = await echoApp(where.appPort);
  t.teardown(() => app.close());
  const fence = await run(t, where);
  t.strictSame(await ask(where, PING), PING);

  where.write({ stage: 'accept', admit: { cidrs: ['10.0.0.0/8'] } });
  fence.child.kill('SIGHUP');
  await said(fence, /^SIGHUP: reloading the configuration$/);
  await said(fence, IN_FORCE);
  t.equal(await ask(where, PING), undefined, 'the address is not admitted any more');
  const before = app.seen.length;
  await ask(where, Buffer.concat([OWN, PING]));
  t.equal(app.seen.length, before + 1, 'an own frame passes');

  const wrong: readonly [string, RegExp][] = [
    ['{', /rejected, so the previous one stays in use: .*fence\.yaml:1: /],
    [where.text({ stage: 'strict' }), /stage: must be one of observe, accept, label, enforce, auto/],
    [where.text({ stage: 'label' }), /label is not possible: listen mode/],
    [where.text({ stage: 'accept', cluster: 'green' }), /changing fences\.traces\.cluster requires a restart/],
    ['', /the file contains no configuration/],
  ];
  for (const [text, why] of wrong) {
    writeFileSync(where.file, text);
    fence.child.kill('SIGHUP');
    await said(fence, why);
    t.equal(await successful(where), 0);
    matches(t, await get(where, '/api/v1/status'), {
      fences: [{ stage: 'accept', notes: including(/the new configuration was rejected/) }],
    });
  }
  t.equal(await ask(where, PING), undefined, 'the old rules are in force');
  rmSync(where.file);
  fence.child.kill('SIGHUP');
  await said(fence, /cannot be read: no such file/);
  where.write({ stage: 'accept', shield: false });
  fence.child.kill('SIGHUP');
  await eventually('it is right again', async () => (await successful(where)) === 1);
  t.strictSame(await ask(where, PING), PING);

  // As editors do it: a new file in the old one's place, and no signal.
  writeFileSync(`${where.file}~`, where.text({ stage: 'observe' }));
  renameSync(`${where.file}~`, where.file);
  await said(fence, /^stage lowered from accept to observe by the configuration/);
  t.ok(fence.child.exitCode === null);
});

t.test('a ConfigMap: the directory behind a symlink is swapped', async (t) => {
  const where = await place(t);
  const at = (name: string, text: string) => {
    mkdirSync(join(where.dir, name));
    writeFileSync(join(where.dir, name, 'fence.yaml'), text);
  };
  at('..1', where.text({ stage: 'accept' }));
  symlinkSync('..1', join(where.dir, '..data'));
  symlinkSync('..data/fence.yaml', where.file);
  const fence = await run(t, where);
  at('..2', where.text({ stage: 'observe' }, { log: { level: 'warn' } }));
  symlinkSync('..2', join(where.dir, '..data_tmp'));
  renameSync(join(where.dir, '..data_tmp'), join(where.dir, '..data'));
  rmSync(join(where.dir, '..1'), { recursive: true });
  await said(fence, /^stage lowered from accept to observe by the configuration/);
  matches(t, await adoption(where), { stage: 'observe', origin: 'config' });
  t.equal(await metric(where, 'stage_changes_total{fence="traces",to="observe",origin="config"}'), 1);
  t.equal(await successful(where), 1);
  t.notOk(
    linesOf(fence).some(({ msg }) => IN_FORCE.test(msg)),
    'the level of the log changed with it',
  );
});

t.test(
  'a stage that is not known to be safe waits, with all that comes with it, and is taken once it is',
  async (t) => {
    const where = await place(t);
    where.write({ stage: 'observe' });
    const app = await echoApp(where.appPort);
    t.teardown(() => app.close());
    const fence = await run(t, where);
    where.write({ stage: 'accept', shield: false });
    fence.child.kill('SIGHUP');
    await said(
      fence,
      /^the new configuration is not applied yet, and will be retried: traces: accept is not known to be safe yet \(wait about \d+ s\): waiting for the next push\/pull/,
    );
    t.equal(await metric(where, 'ready_to_advance{fence="traces",to="accept"}'), 0);
    t.equal(await successful(where), 0);
    matches(t, await get(where, '/api/v1/status'), {
      fences: [{ stage: 'observe', notes: including(/the new configuration is pending/) }],
    });
    t.ok((await pushPull(where)).length > 0, 'a member table passes');
    await said(fence, /^stage advanced from observe to accept by the configuration; readiness: safe/);
    await eventually('and says so', async () => (await successful(where)) === 1);
    matches(t, await adoption(where), { stage: 'accept', origin: 'config' });

    where.write({ stage: 'auto' });
    fence.child.kill('SIGHUP');
    await said(fence, IN_FORCE, 2);
    matches(t, await adoption(where), { stage: 'accept', auto: true }, 'auto goes on from where it is');
  },
);

t.test('of a file for two fences nothing is in force while the stage of one waits', async (t) => {
  const where = await place(t);
  const [ports, appPorts] = [
    [where.port, await freePort()],
    [where.appPort, await freePort()],
  ];
  const both = (first: object, second: object) => ({
    fences: [first, second].map((change, i) => ({
      ...{ name: `f${i}`, cluster: 'blue', listen: `127.0.0.1:${ports[i]}`, admit: { cidrs: ['127.0.0.0/8'] } },
      app: { address: `127.0.0.1:${appPorts[i]}` },
      ...change,
    })),
  });
  where.write({}, both({ stage: 'accept' }, { stage: 'observe' }));
  const fence = await run(t, where);
  where.write({}, both({ stage: 'observe' }, { stage: 'accept' }));
  fence.child.kill('SIGHUP');
  await said(
    fence,
    /^the new configuration is not applied yet, and will be retried: f1: accept is not known to be safe/,
  );
  const brief = () => get(where, '/api/v1/adoption?brief=true');
  matches(t, await brief(), { fences: [{ stage: 'accept' }, { stage: 'observe' }] }, 'neither has moved');
  where.write({}, both({ stage: 'observe' }, { stage: 'observe' }));
  fence.child.kill('SIGHUP');
  await said(fence, IN_FORCE);
  matches(t, await brief(), { fences: [{ stage: 'observe' }, { stage: 'observe' }] });
});
