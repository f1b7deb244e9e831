/** Sidecars that find their ring's label: listen fences on loopback, among played fences. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { Fence } from '../../../src/control/fence/fence.ts';
import { readAdminAnswer } from '../../../src/control/probe/fleet.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import { type FenceConfig, TAKE_APP_LABEL_VARIABLE } from '../../../src/inputs/config/resolve.ts';
import { SidecarLabels } from '../../../src/modes/run/sidecar-labels.ts';
import { adoptionOf } from '../../../src/report/admin/adoption.ts';
import { freePort } from '../../commands/cli/fence-process.ts';
import { adoption, place, run, said } from '../../control/fence/adoption-kit.ts';
import { configOf } from '../../control/fence/config-kit.ts';
import { ENV } from '../../control/fence/fence-kit.ts';
import { matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';

t.jobs = 8;

const hex = (text: string) => Buffer.from(text).toString('hex');
let scenes = 0;

/** A sidecar of the ring `blue`, and one played fence that DNS lists. `appLabel`: what the sidecar has learned from its app. */
async function scene(t: Test, told: object, settings: object = {}, appLabel?: string) {
  const [own, address] = [`127.35.${++scenes}.1`, `127.35.${scenes}.2`];
  const peer = { asked: 0, isListed: true, told };
  const server = createServer((_request, response) => {
    peer.asked++;
    response.end(JSON.stringify({ fences: [{ cluster: 'blue', member: null, starting: false, ...peer.told }] }));
  });
  const adminPort = await freePort();
  await once(server.listen(adminPort, address), 'listening');
  const rings = new Rings<Fence>({
    clock: SYSTEM_CLOCK,
    dns: async () => ({ addresses: peer.isListed ? [own, address] : [own] }),
  });
  const env = { ...ENV, adminPort };
  const labels = new SidecarLabels(rings, env, { info() {} });
  t.teardown(async () => {
    await labels.stop();
    await Promise.all(rings.fences.map((fence) => fence.stop()));
    server.close();
  });
  const config: FenceConfig = {
    ...configOf({
      ...{ transparent: undefined, listen: `${own}:${await freePort()}`, app: { address: `${own}:1` } },
      ...{ admit: { dns: ['ring.test'] }, limits: { dnsRefresh: '1s' }, ...settings },
    }),
    ...(appLabel && {
      learnedModes: ['sends', 'takes', 'wire'],
      learned: { label: Buffer.from(appLabel), wire: 'own' },
    }),
  };
  const fence = () => rings.fences[0] as Fence;
  const now = () => [
    `${Buffer.from(fence().config.label)}`,
    fence().adoption.machine.stage(),
    fence().config.isLabelShared,
  ];
  const start = async () => {
    const first = await labels.initialConfig(config);
    rings.add(await Fence.create(first, rings.of(first), env));
    await fence().start();
    labels.start();
  };
  const askedAgain = (from = peer.asked) => until('more questions', () => peer.asked >= from + 3);
  const replaced = (old = fence()) => until('a new fence', () => fence() !== old);
  return { peer, rings, fence, now, start, askedAgain, replaced };
}

t.test("a new fence has its ring's label before it opens", async (t) => {
  const { start, now } = await scene(t, { stage: 'enforce', label: hex('mine') }, { stage: 'accept' });
  await start();
  t.strictSame(now(), ['mine', 'accept', true]);
});

t.test("another ring's fence at a listed address tells no label", async (t) => {
  const { start, now } = await scene(t, { cluster: 'red', stage: 'enforce', label: hex('mine') });
  await start();
  t.strictSame(now(), ['blue', 'observe', false]);
});

t.test("the apps' label is taken once they agree, and the stage stays", async (t) => {
  const other = { stage: 'observe', label: hex('blue'), wantedLabel: hex('blue') };
  const { peer, rings, fence, start, now, askedAgain, replaced } = await scene(t, other, { stage: 'observe' }, 'mine');
  await start();
  const brief = adoptionOf({ version: '', gateway: undefined, rings }, rings.fences, true);
  matches(t, readAdminAnswer(JSON.stringify(brief)), { fences: [{ label: hex('blue'), wantedLabel: hex('mine') }] });
  await askedAgain();
  t.strictSame(now(), ['blue', 'observe', false]);
  peer.told = { ...other, stage: 'accept', label: hex('mine'), wantedLabel: hex('mine') };
  await replaced();
  t.strictSame(now(), ['mine', 'observe', true]);
  t.strictSame([rings.fences.length, fence().labelModes.sends, fence().labelModes.appLabel], [1, 'own', undefined]);
});

t.test("the first fence takes its app's label, unless it admits by network", async (t) => {
  const foreign = { cluster: 'red', stage: 'observe', label: hex('red') };
  const listed = await scene(t, foreign, {}, 'mine');
  const wide = await scene(t, foreign, { admit: { dns: ['ring.test'], cidrs: ['127.0.0.0/8'] } }, 'mine');
  await Promise.all([listed.start(), wide.start()]);
  await Promise.all([until('the label', () => listed.now()[0] === 'mine'), wide.askedAgain()]);
  t.strictSame(
    [listed.now(), wide.now()],
    [
      ['mine', 'observe', true],
      ['blue', 'observe', false],
    ],
  );
});

t.test('a fence that found nobody at its start takes the label late, at its own stage', async (t) => {
  const { peer, start, now, replaced } = await scene(t, { stage: 'label', label: hex('mine') }, { stage: 'accept' });
  peer.isListed = false;
  await start();
  t.strictSame(now(), ['blue', 'accept', false]);
  peer.isListed = true;
  await replaced();
  t.strictSame(now(), ['mine', 'accept', true]);
});

t.test('a taken label outlives a restart and a reload, and a written cluster wins', async (t) => {
  const where = await place(t);
  const stateFile = join(where.dir, 'state.json');
  const entry = { stage: 'accept', label: hex('mine'), at: new Date().toISOString() };
  writeFileSync(stateFile, JSON.stringify({ version: 1, fences: { traces: entry } }));
  where.write({}, { stateFile });
  const sidecar = await run(t, where, { [TAKE_APP_LABEL_VARIABLE]: 'true' });
  matches(t, await adoption(where), { cluster: 'blue', label: hex('mine'), stage: 'accept' });
  where.write({ shield: false }, { stateFile });
  await said(sidecar, /^the configuration was reloaded and applied/);
  matches(t, await adoption(where), { label: hex('mine'), ringKey: hex('blue') });
  sidecar.child.kill('SIGKILL');
  await sidecar.finished;
  await run(t, where);
  matches(t, await adoption(where), { label: hex('blue'), stage: 'observe' });
});
