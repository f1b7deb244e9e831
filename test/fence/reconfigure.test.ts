/** A fence takes another configuration: who is admitted first, then all the rest with its stage, or nothing of it. */

import t, { type Test } from 'tap';
import type { Readiness } from '../../src/adoption/readiness/readiness.ts';
import type { FenceConfig } from '../../src/config/resolve.ts';
import { createLookup } from '../../src/discovery/lookup.ts';
import { askIntervalMs } from '../../src/fence/adoption.ts';
import { createEngines } from '../../src/fence/engines.ts';
import { composeFence, type Fence } from '../../src/fence/fence.ts';
import { createConfigKeeper, createReconfigure } from '../../src/fence/reconfigure.ts';
import type { RulesChange } from '../../src/fence/rules.ts';
import { NO_ADMISSION_RULES } from '../../src/policy/admission.ts';
import type { Stage } from '../../src/policy/stage.ts';
import { SYSTEM_CLOCK } from '../../src/process/clock.ts';
import { parseAddress } from '../../src/protocol/address.ts';
import { InspectionScheduler } from '../../src/proxy/inspection/scheduler.ts';
import { judge } from '../../src/proxy/judge.ts';
import { OWN_NETWORK } from '../../src/proxy/network.ts';
import { machineAt, NONE, stepTo } from '../adoption/stages.ts';
import { alive, foreignFrame, frame } from '../gossip/frames.ts';
import { matches } from '../matches.ts';
import { configOf } from './config-kit.ts';

/** A fence at `stage`, for which every step is `readiness`. */
function fenceAt(stage: Stage, first: FenceConfig, readiness: Readiness = 'safe', starting = false) {
  const keeper = createConfigKeeper(first);
  const changes: RulesChange[] = [];
  const admitted: unknown[] = [];
  const { machine } = machineAt(stage, {
    starting,
    step: (to) => stepTo(to, readiness),
    bounds: keeper.incoming,
    apply: async (to) => void changes.push({ stage: to, policy: keeper.incoming().dialects }),
  });
  const reconfigure = createReconfigure({
    keeper,
    machine,
    admission: {
      rules: () => NO_ADMISSION_RULES,
      change: (config) => admitted.push(config.cidrs.length),
    },
    setRules: async (change) => void changes.push(change),
  });
  return { keeper, machine, reconfigure, changes, admitted };
}

/** A fence with all of its parts, whose data path is not started. */
async function wholeFence(t: Test, config: FenceConfig): Promise<Fence> {
  const fence = await composeFence(config, {
    sink: { rejection() {}, fault() {}, say() {}, findings() {}, absence() {} },
    scheduler: new InspectionScheduler(),
    clock: SYSTEM_CLOCK,
    engines: createEngines(),
    stateFile: undefined,
    adminPort: 0,
    network: OWN_NETWORK,
    lookup: createLookup(),
  });
  t.teardown(() => fence.stop());
  return fence;
}

t.test('a stage that changes takes its dialects along, in one change', async (t) => {
  const before = configOf({ stage: 'observe' });
  const next = configOf({ stage: 'accept', app: { sends: 'own', takes: 'own' } });
  const { reconfigure, changes, machine, keeper } = fenceAt('observe', before);
  t.equal(await reconfigure.refusal(next, before), undefined);
  t.equal(await reconfigure.take(next, before), undefined);
  matches(t, changes[0], { stage: 'accept', policy: { sends: 'own', takes: 'own', wire: 'none' } });
  t.equal(machine.stage(), 'accept');
  t.equal(keeper.config(), next);
});

t.test('refused, nothing of it is in force but who is admitted', async (t) => {
  const before = configOf({ stage: 'accept' });
  const next = configOf({ stage: 'label', shield: false, admit: { cidrs: ['10.0.0.0/8'] } });
  const { reconfigure, changes, admitted, keeper, machine } = fenceAt('accept', before, 'unknown');
  await reconfigure.admit(next);
  await reconfigure.admit(next);
  t.strictSame(admitted, [1], 'once');
  matches(t, await reconfigure.refusal(next, before), /^label is not known to be safe/);
  matches(t, await reconfigure.take(next, before), /^label is not known to be safe/);
  matches(t, [keeper.config().shield, keeper.config().cidrs.length, machine.stage()], [true, 1, 'accept']);
  t.strictSame(changes, [{ admission: NO_ADMISSION_RULES }]);
});

t.test('a stage that the file does not change stays where others put it', async (t) => {
  const before = configOf({ stage: 'accept' });
  const { reconfigure, machine, changes } = fenceAt('label', before, 'unsafe');
  t.equal(await reconfigure.take(configOf({ stage: 'accept', shield: false }), before), undefined);
  t.equal(machine.stage(), 'label');
  matches(t, changes, [{ policy: { shield: false } }]);
  t.equal(await reconfigure.take(configOf({ stage: 'auto' }), before), undefined);
  matches(t, [machine.stage(), machine.auto()], ['label', true]);
});

t.test('dialects in which the stage cannot be mean the nearest one, through the guard', async (t) => {
  const before = configOf();
  const next = configOf({ app: { sends: 'own', takes: 'own' } });
  const safe = fenceAt('observe', before);
  t.equal(await safe.reconfigure.take(next, before), undefined);
  t.equal(safe.machine.stage(), 'accept', 'observe translates nothing');
  const unsafe = fenceAt('observe', before, 'unsafe');
  matches(t, await unsafe.reconfigure.refusal(next, before), /^accept is not safe/);
  t.equal(unsafe.machine.stage(), 'observe');
});

t.test('while the stage is not known yet, a named one ends that, and nothing else does', async (t) => {
  const before = configOf();
  const { reconfigure, machine } = fenceAt('observe', before, 'unknown', true);
  t.equal(await reconfigure.take(configOf({ shield: false }), before), undefined);
  t.ok(machine.starting());
  t.equal(await reconfigure.take(configOf({ stage: 'enforce' }), before), undefined);
  matches(t, [machine.starting(), machine.stage(), machine.origin()], [false, 'enforce', 'config']);
});

t.test('members are asked less often while no step is ahead', async (t) => {
  const open = { dialects: NONE, ceiling: undefined };
  const low = { dialects: NONE, ceiling: { stage: 'accept', why: 'egress' } } as const;
  t.strictSame(
    [askIntervalMs(10, 'label', open), askIntervalMs(10, 'enforce', open), askIntervalMs(10, 'accept', low)],
    [10, 60, 60],
  );
  t.strictSame(
    [1_000, 5_000].flatMap((members) => [
      askIntervalMs(10, 'label', open, members),
      askIntervalMs(10, 'enforce', open, members),
    ]),
    [10, 60, 50, 60],
    'a large ring takes longer',
  );
});

t.test('a stage is judged by the dialects that come with it', async (t) => {
  const listen = { transparent: undefined, listen: '127.0.0.1:7946', wire: 'own' };
  const app = (takes: string) => ({ ...listen, app: { address: '127.0.0.1:7947', sends: 'own', takes } });
  const before = configOf({ ...app('any'), stage: 'accept' });
  const fence = await wholeFence(t, before);
  const source = { ...frame(), atMs: fence.context.now() };
  fence.inspection.gossip?.message(source, alive('m-1', '10.0.0.3'));
  fence.context.peers.unlabelled(parseAddress('10.0.0.3') as Uint8Array, fence.context.now());
  const down = (takes: string) => fence.reconfigure.refusal(configOf({ ...app(takes), stage: 'observe' }), before);
  t.equal(await down('any'), undefined, 'the app takes what is not labelled');
  matches(t, await down('own'), /^observe is not safe: m-1 10\.0\.0\.3: sent unlabelled packets/);
});

t.test('a peer that is rejected for a foreigner at its address is found to share it at once', async (t) => {
  const fence = await wholeFence(t, configOf({ stage: 'accept', admit: { cidrs: ['10.0.0.0/8'] } }));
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
