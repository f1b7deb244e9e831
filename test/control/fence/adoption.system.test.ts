/** Where a fence starts, and what it keeps over restarts, as processes. */

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { echoApp, eventually, freePort, type Running, ringfence } from '../../commands/cli/fence-process.ts';
import { FAKETIME_LIBRARY, requireTools } from '../../lab/tools.ts';
import { including, matches } from '../../matches.ts';
import {
  adoption,
  ask,
  force,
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
} from './adoption-kit.ts';

// Most of it is waiting, for processes that have a port and a directory each.
t.jobs = 4;

const NATIVE = { sends: 'own', takes: 'own' };
const TOKEN = 'the-token-of-this-ring';
const AT_ONCE = { limits: { strangerWait: '0s' } };

t.test('the state file: kept at every change, taken at the next start, not for another label', async (t) => {
  const where = await place(t);
  const stateFile = join(where.dir, 'state', 'stages.json');
  mkdirSync(join(where.dir, 'state'));
  where.write(AT_ONCE, { stateFile });
  const first = await run(t, where);
  await said(first, /^stage observe from the default for a new fence$/);
  t.equal(await force(where, 'accept'), 200);
  const kept = () => JSON.parse(readFileSync(stateFile, 'utf8')) as { fences: { traces: { stage: string } } };
  await eventually('it is written', async () => kept().fences.traces.stage === 'accept');
  matches(t, kept(), { version: 2, fences: { traces: { stage: 'accept', label: '626c7565' } } });
  first.child.kill('SIGKILL');
  await first.finished;

  const second = await run(t, where);
  await said(second, /^stage accept from the state file$/);
  matches(t, await adoption(where), { stage: 'accept', origin: 'state_file' });
  second.child.kill('SIGKILL');
  await second.finished;

  where.write({ ...AT_ONCE, cluster: 'green' }, { stateFile });
  const other = await run(t, where);
  await said(other, /^stage observe from the default/);
  other.child.kill('SIGKILL');
  await other.finished;

  where.write({ stage: 'observe' }, { stateFile });
  await said(await run(t, where), /^stage observe from the configuration$/);
});

t.test('a forced opening outlasts a restart, until a step up by hand', async (t) => {
  const where = await place(t);
  where.write({ ...AT_ONCE, stage: 'auto' }, { stateFile: join(where.dir, 'stages.json') });
  const stage = (...args: string[]) => ringfence(['stage', ...args, '--fleet', '--force', '--admin', where.admin]);
  const first = await run(t, where);
  matches(t, await stage('observe'), { code: 0 });
  first.child.kill('SIGKILL');
  await first.finished;
  await said(await run(t, where), /^auto is waiting to enter accept: this fence was manually forced to observe/);
  matches(t, await stage('accept'), { code: 0, stdout: /^traces \(here\): observe -> accept$/m });
  const { fences } = JSON.parse(readFileSync(join(where.dir, 'stages.json'), 'utf8'));
  t.equal(fences.traces.stage, 'accept');
  t.not(fences.traces.manualStep?.kind, 'down');
});

t.test('the emergency command reaches a fence that was down, and outlasts restarts', async (t) => {
  const adminPort = await freePort();
  const [first, last] = [await place(t, '127.0.8.1', adminPort), await place(t, '127.0.8.2', adminPort)];
  const configure = (where: Place, stage: string) =>
    writeFileSync(
      where.file,
      where.text(
        { stage, wire: 'own', app: { ...NATIVE, address: `127.0.0.1:${where.appPort}` } },
        {
          admin: { address: `${where.address}:${adminPort}`, writeToken: TOKEN },
          stateFile: join(where.dir, `${where.address}.json`),
        },
      ),
    );
  const kill = async ({ child, finished }: Running) => {
    child.kill('SIGKILL');
    await finished;
  };
  configure(first, 'enforce');
  const commanded = await run(t, first);
  const emergency = ['stage', 'observe', '--fleet', '--force', '--admin', first.admin];
  const { code, stdout } = await ringfence(emergency);
  t.strictSame([code, stdout], [0, 'traces (here): enforce -> observe\n']);
  await kill(commanded);
  const restarted = await run(t, first);
  await said(restarted, /^stage observe from the state file; the last .* overrides the configured stage enforce$/);

  // Both places have the same directory.
  const other = { ...last, file: join(last.dir, 'last.yaml') };
  configure(other, 'enforce');
  const app = await echoApp(other.appPort);
  t.teardown(() => app.close());
  const late = await run(t, other);
  matches(t, await adoption(other), { stage: 'enforce', starting: false });
  await pushPull(other, first.address);
  await said(late, /^stage lowered from enforce to observe by a ringfence stage --fleet command that another fence/);
  await eventually('it is stored', async () =>
    readFileSync(join(other.dir, `${other.address}.json`), 'utf8').includes('"down"'),
  );
  await Promise.all([kill(restarted), kill(late)]);

  const alone = await run(t, other);
  matches(t, await adoption(other), { stage: 'observe', origin: 'state_file' }, 'no peer runs now');
  await kill(alone);
  configure(other, 'accept');
  await said(await run(t, other), /^stage accept from the configuration$/);
});

t.test('a state file that is corrupt, or that cannot be written', async (t) => {
  const where = await place(t);
  const stateFile = join(where.dir, 'stages.json');
  writeFileSync(stateFile, '{"version":1,"fences":{"traces":{"stage":"enf');
  where.write(AT_ONCE, { stateFile });
  const corrupt = await run(t, where);
  await said(corrupt, /^the state file: .*stages\.json: it is not JSON; no stage is restored from the file$/);
  await said(corrupt, /^stage observe from the default/);
  await eventually('it is replaced', async () => JSON.parse(readFileSync(stateFile, 'utf8')) as unknown);
  corrupt.child.kill('SIGKILL');
  await corrupt.finished;

  mkdirSync(join(where.dir, 'directory'));
  where.write(AT_ONCE, { stateFile: join(where.dir, 'directory') });
  const unwritable = await run(t, where);
  await said(unwritable, /the stage will not survive a restart$/);
  t.equal(await force(where, 'accept'), 200, 'it goes on all the same');
  matches(t, await get(where, '/api/v1/status'), {
    fences: [{ stage: 'accept', notes: including(/it is a directory; the stage will not survive/) }],
  });
});

t.test('a stage that does not exist', async (t) => {
  const where = await place(t);
  where.write({ stage: 'strict' });
  matches(t, await ringfence(['run', '-c', where.file]), { code: 78, stderr: /stage: must be one of observe, accept/ });
  where.write({ stage: 'observe' });
  await run(t, where);
  matches(t, await ringfence(['stage', 'strict', '--admin', where.admin]), {
    code: 64,
    stderr: /no stage named strict/,
  });
  for (const stage of ['strict', 'auto', '__proto__', '']) {
    const answer = await fetch(`${where.admin}/api/v1/stage`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ stage }),
    });
    t.equal(answer.status, 400, JSON.stringify(stage));
  }
  matches(t, await adoption(where), { stage: 'observe' });
});

t.test('auto starts where the fences of the first peers are, and its first frames wait for that', async (t) => {
  const adminPort = await freePort();
  const native = { wire: 'own', admit: { cidrs: ['127.0.9.0/24'] } };
  for (const address of ['127.0.9.2', '127.0.9.3']) {
    const peer = await place(t, address, adminPort);
    peer.write({ ...native, app: { ...NATIVE, address: `127.0.0.1:${peer.appPort}` }, stage: 'enforce' });
    await run(t, peer);
  }
  const where = await place(t, '127.0.9.1', adminPort);
  // A loaded machine must not make this a start without an answer.
  const limits = { strangerWait: '1m' };
  where.write({ ...native, limits, app: { ...NATIVE, address: `127.0.0.1:${where.appPort}` }, stage: 'auto' });
  const app = await echoApp(where.appPort);
  t.teardown(() => app.close());
  const fence = await run(t, where);
  await said(fence, /^stage not known yet/);
  matches(t, await adoption(where), { stage: 'observe', starting: true });
  matches(t, await ringfence(['stage', 'accept', '--admin', where.admin]), {
    code: 1,
    stderr: /the stage is not known yet/,
  });

  const unlabelled = ask(where, PING, '127.0.9.3', 0);
  const labelled = await pushPull(where, '127.0.9.2');
  t.ok(labelled.length > 0, 'a labelled frame passed');
  matches(t, await adoption(where), { stage: 'enforce', origin: 'peers', starting: false });
  await said(fence, /^stage enforce: based on the peers' fences: 1 at enforce$/);
  t.equal(
    await unlabelled,
    undefined,
    'an unlabelled one that was there before was judged by the stage that was found',
  );
  const missing =
    'rejected_total{fence="traces",direction="inbound",transport="native",kind="packet",reason="label_missing"}';
  t.equal(await metric(where, missing), 1);
  t.equal(app.seen.filter((hex) => hex === PING.toString('hex')).length, 0);
  t.equal(await metric(where, 'stage_changes_total{fence="traces",to="enforce",origin="peers"}'), 1);
});

t.test('nobody to ask: the frames go on at the lowest stage after the wait', async (t) => {
  const where = await place(t);
  where.write({ limits: { strangerWait: '1s' } });
  const app = await echoApp(where.appPort);
  t.teardown(() => app.close());
  const fence = await run(t, where);
  const atMs = Date.now();
  t.strictSame(await ask(where, Buffer.concat([OWN, PING]), '127.0.0.9'), Buffer.concat([OWN, PING]));
  const tookMs = Date.now() - atMs;
  t.ok(tookMs > 600, `it waited ${tookMs} ms`);
  // On a busy machine the frame goes on before the stage is decided, and who sent it is asked once the app answers it.
  await said(fence, /^stage observe: (?:there were no peers to query|no peer has a reachable fence \(1 queried\))$/);
  matches(t, await adoption(where), { stage: 'observe', origin: 'default', starting: false });
});

t.test('nobody is kept out, and a neighbour that falls back: both are in the log', async (t) => {
  const where = await place(t);
  where.write({ stage: 'observe', admit: {} });
  const app = await echoApp(where.appPort);
  t.teardown(() => app.close());
  const fence = await run(t, where);
  t.equal(await force(where, 'accept'), 200);
  await said(fence, /^stage advanced from observe to accept by 127\.0\.0\.1, forced; readiness: /);
  await said(fence, /^NO ALLOWLIST at stage accept: /);
  t.ok((await pushPull(where)).length > 0, 'a neighbour that labels');
  t.ok((await pushPull(where, '127.0.0.1', Buffer.alloc(0))).length > 0, 'and does not any more');
  await said(
    fence,
    /^LABEL LOST: (?:\S+ )?127\.0\.0\.1 stopped sending the cluster label, and now sends unlabelled gossip$/,
  );
});

t.test('an app that seals its gossip, and no keys: label is not known to be safe', async (t) => {
  const where = await place(t);
  where.write({ stage: 'accept', wire: 'own', app: { ...NATIVE, address: `127.0.0.1:${where.appPort}` } });
  const app = createServer((socket) => {
    socket.on('error', () => {});
    socket.end(Buffer.concat([Buffer.of(10, 0, 0, 0, 40), Buffer.alloc(40)]));
    socket.resume();
  });
  await new Promise<void>((resolve) => app.listen(where.appPort, '127.0.0.1', resolve));
  t.teardown(() => app.close());
  await run(t, where);
  const codes = async () => {
    const { fences } = (await get(where, '/api/v1/adoption')) as {
      fences: [{ steps: readonly { to: string; against: readonly { code: string }[] }[] }];
    };
    const step = fences[0].steps.find(({ to }) => to === 'label');
    return step?.against.map(({ code }) => code) ?? [];
  };
  t.strictSame(await codes(), ['members_unknown']);
  t.equal((await pushPull(where)).length, 45);
  await eventually('the app seals, and there are no keys', async () => (await codes()).includes('sealed_without_keys'));
});

// The wall clock jumps an hour on and two back under a running fence (libfaketime; the monotonic clock is left alone).

// Most of it is waiting for looks that come by the clock.
t.jobs = 2;

const HOUR_MS = 3_600_000;

t.test(
  'a wall clock that jumps moves no stage, forgets no peer, and stops no log',
  { skip: requireTools(['faketime']) },
  async (t) => {
    const where = await place(t);
    const offset = join(where.dir, 'offset');
    writeFileSync(offset, '+0\n');
    // Settling takes half an hour: less than the jump, and more than this test.
    where.write({ stage: 'auto', memory: { window: '10m' }, limits: { settle: '30m', strangerWait: '0s' } });
    const app = await echoApp(where.appPort);
    t.teardown(() => app.close());
    const fence = await run(t, where, {
      LD_PRELOAD: FAKETIME_LIBRARY,
      FAKETIME_TIMESTAMP_FILE: offset,
      FAKETIME_NO_CACHE: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      DONT_FAKE_MONOTONIC: '1',
    });
    // The library cannot clean up after a process that is killed.
    t.teardown(() => {
      for (const name of ['faketime_shm', 'sem.faketime_sem'])
        rmSync(`/dev/shm/${name}_${fence.child.pid}`, { force: true });
    });
    await pushPull(where);
    await eventually('auto settles', async () =>
      /^accept: safe; the fence advances once/.test((await adoption(where)).waitsFor ?? ''),
    );
    t.equal(await metric(where, 'ready_to_advance{fence="traces",to="accept"}'), 1);
    const known = async () => {
      const { fences } = (await get(where, '/api/v1/peers')) as {
        fences: [{ peers: { address: string; proven: boolean }[] }];
      };
      return fences[0].peers.some(({ address, proven }) => address === '127.0.0.1' && proven);
    };
    t.ok(await known(), 'the peer is proven');
    const { since } = (await adoption(where)) as unknown as { since: string };

    let reloads = 0;
    /** What the fence's log takes for the time, against ours. */
    const aheadMs = async () => {
      fence.child.kill('SIGHUP');
      const { time } = await said(fence, /^SIGHUP: reloading the configuration$/, ++reloads);
      return Date.parse(time) - Date.now();
    };
    t.ok(Math.abs(await aheadMs()) < 60_000);
    for (const [jump, ms] of [
      ['+1h', HOUR_MS],
      ['-1h', -HOUR_MS],
      ['+0', 0],
    ] as const) {
      writeFileSync(offset, `${jump}\n`);
      const ahead = await aheadMs();
      t.ok(Math.abs(ahead - ms) < 60_000, `${jump}: the log is ${Math.round(ahead / 1000)} s ahead, and goes on`);
      // Three looks of auto, one of everything else that comes once a second.
      await new Promise((resolve) => setTimeout(resolve, 3_000));
      // The status gives the same moment by the corrected clock.
      const corrected = new Date(Date.parse(since) + ms).toISOString();
      const waitsFor = /^accept: safe; the fence advances once/;
      matches(t, await adoption(where), { stage: 'observe', waitsFor, since: corrected });
      t.ok(await known(), 'memory keeps the peer');
      t.strictSame(await ask(where, PING), PING, 'gossip passes');
    }
    t.notOk(linesOf(fence).some(({ level }) => level === 'error'));
  },
);
