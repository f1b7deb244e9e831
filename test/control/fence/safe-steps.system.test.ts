/** What a running fence says of the step to accept, with scripted peers on loopback. */

import { createServer } from 'node:net';
import t from 'tap';
import { compressMessage } from '../../../src/core/protocol/codec/compression.ts';
import { encodePushPull, type PushPullNode } from '../../../src/core/protocol/messages.ts';
import { echoApp, eventually, freePort } from '../../commands/cli/fence-process.ts';
import { row } from '../../core/gossip/frames.ts';
import { containing, matches } from '../../matches.ts';
import { pause } from '../../proxy/sockets.ts';
import {
  adoption,
  ask,
  exchange,
  force,
  get,
  OWN,
  PING,
  type Place,
  place,
  run,
  said,
  type Test,
} from './adoption-kit.ts';

t.jobs = 3;

const MIB = 1024 * 1024;
const MEMBER = '127.0.7.2';
const SETTINGS = { stage: 'observe', admit: { cidrs: ['127.0.7.0/24'] } };
const TWO = row('two', 'alive', MEMBER);

function table(nodes: PushPullNode[], userBytes = 0): Buffer {
  return Buffer.from(encodePushPull({ join: false, nodes, userState: new Uint8Array(userBytes) }));
}

/** Starts a fence in front of an app that reads every stream to its end and answers "ok". */
async function fenced(t: Test, settings: object) {
  const where = await place(t);
  where.write({ ...SETTINGS, ...settings });
  const app = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on('error', () => {});
    socket.on('end', () => socket.end('ok')).resume();
  });
  await new Promise<void>((resolve) => app.listen(where.appPort, '127.0.0.1', resolve));
  t.teardown(() => app.close());
  return { where, fence: await run(t, where) };
}

interface StepJson {
  readonly to: string;
  readonly readiness: string;
  readonly against: readonly object[];
}

/** Waits until accept has that readiness, and returns the objections. */
async function acceptIs(where: Place, readiness: string): Promise<readonly object[]> {
  let step: StepJson | undefined;
  const look = async () => {
    const { fences } = (await get(where, '/api/v1/adoption')) as { fences: [{ steps: readonly StepJson[] }] };
    step = fences[0].steps.find(({ to }) => to === 'accept');
    return step?.readiness === readiness && step.against;
  };
  return eventually(`accept is ${readiness}`, look, () => `, but ${JSON.stringify(step)}`);
}

t.test("a member's second address holds the ring back until a reload admits it; an outsider does not", async (t) => {
  const { where, fence } = await fenced(t, {});
  await exchange(where, PING, '127.0.8.9');
  await exchange(where, table([TWO]), MEMBER);
  await acceptIs(where, 'safe');
  await exchange(where, table([TWO]), '127.0.8.2');
  const text = /^1 packet or connection from its other address 127\.0\.8\.2 .*admit\.cidrs$/;
  matches(t, await acceptIs(where, 'unsafe'), [{ code: 'would_reject', name: 'two', address: MEMBER, text }]);
  where.write({ ...SETTINGS, admit: { cidrs: ['127.0.7.0/24', '127.0.8.2'] } });
  fence.child.kill('SIGHUP');
  await acceptIs(where, 'safe');
});

t.test('the foreigners of an unlabelled merge hold the ring back only until quarantine is on', async (t) => {
  const { where, fence } = await fenced(t, {});
  const merged = table([TWO, row('foreigner', 'alive', '127.0.9.1')]);
  await exchange(where, merged, MEMBER);
  await exchange(where, merged, '127.0.9.1');
  matches(t, await acceptIs(where, 'unsafe'), [{ code: 'not_admitted', name: 'foreigner' }]);
  where.write({ ...SETTINGS, quarantine: true });
  fence.child.kill('SIGHUP');
  await acceptIs(where, 'safe');
  await exchange(where, table([TWO]), '127.0.8.2');
  matches(t, await acceptIs(where, 'unsafe'), [{ code: 'would_reject', name: 'two' }], 'a second address still counts');
});

t.test('one reload may turn quarantine on and go to accept', async (t) => {
  const { where, fence } = await fenced(t, {});
  await exchange(where, table([TWO, row('foreigner', 'alive', '127.0.9.1')]), MEMBER);
  await acceptIs(where, 'unsafe');
  where.write({ ...SETTINGS, quarantine: true, stage: 'accept' });
  fence.child.kill('SIGHUP');
  await t.resolves(said(fence, /^stage advanced from observe to accept by the configuration/));
});

const LONE = { stage: 'auto', admit: SETTINGS.admit, memory: { window: '2s' }, limits: { settle: '0s' } };

t.test('a ring of one climbs once its app listens, and then follows the fence of its first peer', async (t) => {
  const adminPort = await freePort();
  const native = (at: Place) => ({
    wire: 'own',
    app: { sends: 'own', takes: 'own', address: `127.0.0.1:${at.appPort}` },
  });
  const peer = await place(t, MEMBER, adminPort);
  peer.write({ ...LONE, ...native(peer), stage: 'accept' });
  await run(t, peer);
  const where = await place(t, '127.0.7.1', adminPort);
  where.write({ ...LONE, ...native(where) });
  const fence = await run(t, where);
  await pause(7_000);
  matches(t, await adoption(where), { stage: 'observe', starting: true }, 'without an app nothing is known');
  const app = await echoApp(where.appPort);
  t.teardown(() => app.close());
  await said(fence, /^stage advanced from label to enforce by auto/);
  await ask(where, Buffer.concat([OWN, PING]), MEMBER);
  await said(fence, /^stage accept: based on the peers' fences: 1 at accept/);
});

const departed = Array.from({ length: 50 }, (_, i) => row(`gone-${i}`, 'left', '127.0.7.3'));
const packed = (bytes: number) => Buffer.from(compressMessage(table([TWO], bytes), 0));

for (const [setting, tight, wide, message] of [
  ['userStateBytes', {}, { userStateBytes: 32 * MIB }, () => table([TWO], 22 * MIB)],
  ['decompressedBytes', { decompressedBytes: MIB }, {}, () => packed(2 * MIB)],
  ['pushPullNodes', { pushPullNodes: 50 }, {}, () => table([TWO, ...departed])],
  ['announcedBytes', { announcedBytes: MIB }, {}, () => table([TWO], 2 * MIB)],
  ['holdBytes', { holdBytes: 1_000 }, {}, () => table([TWO, ...Array.from({ length: 40 }, () => departed).flat()])],
] as const) {
  t.test(
    `a member's push/pull above limits.${setting} stands against accept, and passes once that is raised`,
    async (t) => {
      const bytes = message();
      const before = await fenced(t, { limits: tight });
      await exchange(before.where, table([TWO]), MEMBER);
      await acceptIs(before.where, 'safe');
      await exchange(before.where, bytes, MEMBER);
      const objection = { code: 'would_reject', name: 'two', text: containing(`raise limits.${setting}`) };
      matches(t, await acceptIs(before.where, 'unsafe'), [objection]);

      let { where } = before;
      if (setting === 'announcedBytes' || setting === 'holdBytes') {
        before.fence.child.kill('SIGKILL');
        ({ where } = await fenced(t, { limits: wide }));
      } else {
        where.write({ ...SETTINGS, limits: wide });
        before.fence.child.kill('SIGHUP');
        await acceptIs(where, 'safe');
      }
      await exchange(where, bytes, MEMBER);
      await acceptIs(where, 'safe');
      t.equal(await force(where, 'accept'), 200);
      t.equal(String(await exchange(where, bytes, MEMBER)), 'ok');
    },
  );
}
