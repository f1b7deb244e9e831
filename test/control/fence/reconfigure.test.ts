/** A fence takes another configuration: who is admitted first, then all the rest with its stage, or nothing of it. */

import t, { type Test } from 'tap';
import type { Readiness } from '../../../src/control/adoption/readiness/readiness.ts';
import { reconfigureAll } from '../../../src/control/fence/reconfigure.ts';
import type { RulesChange } from '../../../src/control/fence/rules.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { judge } from '../../../src/proxy/judge.ts';
import { alive, foreignFrame, frame } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { stepTo } from '../adoption/stages.ts';
import { configOf } from './config-kit.ts';
import { createFence } from './fence-kit.ts';

const CHECK = { onlyCheck: true };

/** A fence for which every step is `readiness`, and the changes of its rules from now on. */
async function fenceOf(t: Test, settings: object, readiness: Readiness = 'safe') {
  const fence = await createFence(t, configOf({ limits: { strangerWait: '0s' }, ...settings }));
  const changes: RulesChange[] = [];
  const apply = fence.rules.change.bind(fence.rules);
  fence.rules.change = (change) => {
    changes.push(change);
    apply(change);
  };
  fence.adoption.evidence.step = (to) => stepTo(to, readiness);
  return { fence, machine: fence.adoption.machine, changes };
}

t.test('a stage that changes takes its label modes along, in one change', async (t) => {
  const next = configOf({ stage: 'accept', app: { sends: 'own', takes: 'own' } });
  const { fence, changes, machine } = await fenceOf(t, { stage: 'observe' });
  t.equal(await fence.reconfigure(next, CHECK), undefined);
  t.strictSame([machine.stage(), changes], ['observe', []], 'a check changes neither');
  t.equal(await fence.reconfigure(next), undefined);
  matches(t, changes[0], { stage: 'accept', policy: { sends: 'own', takes: 'own', wire: 'none' } });
  t.equal(machine.stage(), 'accept');
  t.equal(fence.config, next);
});

t.test('refused, nothing of it is in force but who is admitted', async (t) => {
  const next = configOf({ stage: 'label', shield: false, admit: { cidrs: ['10.0.0.0/8'] } });
  const { fence, changes, machine } = await fenceOf(t, { stage: 'accept' }, 'unknown');
  matches(t, await fence.reconfigure(next, CHECK), /^label is not known to be safe/);
  matches(t, await fence.reconfigure(next), /^label is not known to be safe/);
  matches(t, [fence.config.shield, fence.config.cidrs.length, machine.stage()], [true, 1, 'accept']);
  t.equal(fence.settings.incoming, fence.config);
  t.strictSame(changes, [{ admission: fence.adoption.admission.rules() }], 'once');
  t.strictSame(['10.0.0.1', '11.0.0.1'].map(fence.context.admission().admits), [true, false]);
});

t.test('where one fence refuses its stage, the others change who is admitted and nothing else', async (t) => {
  const all = [];
  for (const readiness of ['safe', 'unsafe', 'safe'] as const)
    all.push(await fenceOf(t, { stage: 'accept' }, readiness));
  const to = configOf({ stage: 'label', admit: { cidrs: ['10.0.0.0/8'] } });
  matches(t, await reconfigureAll(all.map(({ fence }) => ({ fence, to }))), /^traces: label is not safe/);
  t.strictSame(
    all.map(({ fence, machine }) => `${machine.stage()} ${fence.config.cidrs.length}`),
    ['accept 1', 'accept 1', 'accept 1'],
  );
});

t.test('a stage that the file does not change stays where others put it', async (t) => {
  const { fence, machine, changes } = await fenceOf(t, { stage: 'accept' }, 'unsafe');
  await machine.request({ stage: 'label', force: true, origin: 'api', by: 'a test' });
  changes.length = 0;
  t.equal(await fence.reconfigure(configOf({ stage: 'accept', shield: false })), undefined);
  t.equal(machine.stage(), 'label');
  matches(t, changes, [{ policy: { shield: false } }]);
  t.equal(await fence.reconfigure(configOf({ stage: 'auto' })), undefined);
  matches(t, [machine.stage(), machine.auto()], ['label', true]);
});

t.test('label modes that rule the stage out mean the nearest one, through the guard', async (t) => {
  const next = configOf({ app: { sends: 'own', takes: 'own' } });
  const safe = await fenceOf(t, {});
  t.equal(await safe.fence.reconfigure(next), undefined);
  t.equal(safe.machine.stage(), 'accept', 'observe translates nothing');
  const unsafe = await fenceOf(t, {}, 'unsafe');
  matches(t, await unsafe.fence.reconfigure(next), /^accept is not safe/);
  t.equal(unsafe.machine.stage(), 'observe');
});

t.test('while the stage is not known yet, a named one ends that, and nothing else does', async (t) => {
  const { fence, machine } = await fenceOf(t, { limits: {} }, 'unknown');
  t.equal(await fence.reconfigure(configOf({ shield: false })), undefined);
  t.ok(machine.starting());
  t.equal(await fence.reconfigure(configOf({ stage: 'enforce' })), undefined);
  matches(t, [machine.starting(), machine.stage(), machine.origin()], [false, 'enforce', 'config']);
});

t.test('a stage is judged by the label modes that come with it', async (t) => {
  const listen = { transparent: undefined, listen: '127.0.0.1:7946', wire: 'own' };
  const app = (takes: string) => ({ ...listen, app: { address: '127.0.0.1:7947', sends: 'own', takes } });
  const before = configOf({ ...app('any'), stage: 'accept' });
  const fence = await createFence(t, before);
  const source = { ...frame(), atMs: fence.context.now() };
  fence.inspection.gossip?.message(source, alive('m-1', '10.0.0.3'));
  fence.context.peers.unlabelled(parseAddress('10.0.0.3') as Uint8Array, fence.context.now());
  const down = (takes: string) => fence.reconfigure(configOf({ ...app(takes), stage: 'observe' }), CHECK);
  t.equal(await down('any'), undefined, 'the app takes what is not labelled');
  matches(t, await down('own'), /^observe is not safe: m-1 10\.0\.0\.3: sent unlabelled packets/);
});

t.test('a peer that is rejected for a foreigner at its address is found to share it at once', async (t) => {
  const fence = await createFence(t, configOf({ stage: 'accept', admit: { cidrs: ['10.0.0.0/8'] } }));
  fence.adoption.start();
  const { context } = fence;
  const peer = { address: '10.0.0.3', port: 7946 };
  const [foreigner, atMs] = [{ ...peer, port: 7947 }, context.now()];
  fence.inspection.gossip?.message(frame({ atMs }), alive('ours', peer.address));
  fence.inspection.gossip?.message(
    foreignFrame('green', { atMs, peer: foreigner }),
    alive('theirs', peer.address, { Port: 7947 }),
  );
  context.peers.learn(parseAddress(peer.address) as Uint8Array, 'foreign', context.now());
  const reasonOf = () =>
    judge(context, {
      ...{ direction: 'inbound', transport: 'native', kind: 'packet', state: 'none', peer },
      ...{ label: new Uint8Array(0), bytes: 20, handshake: false },
    }).reason;
  t.strictSame([reasonOf(), reasonOf()], ['peer_foreign', undefined]);
});
