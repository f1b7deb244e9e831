import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import { isRingHealthy, RESTING_SCAN_INTERVAL_MS } from '../../../src/control/fence/scan-throttle.ts';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { resolveFence } from '../../../src/inputs/config/resolve.ts';
import { configSchema } from '../../../src/inputs/config/schema.ts';
import { recordPair } from '../../core/gossip/frames.ts';
import { alive, BASE, ringPair } from '../../core/gossip/merged-ring.ts';
import { dnsRow, row, situation } from '../adoption/readiness/evidence-rows.ts';
import { createFence } from './fence-kit.ts';

const TICK_MS = 3_000;
const TICKS = RESTING_SCAN_INTERVAL_MS / TICK_MS;
const SETTINGS = {
  ...{ name: 'one', cluster: 'blue', stage: 'observe', listen: '127.0.0.1:7946' },
  ...{ app: { address: '127.0.0.1:7947' }, admit: { cidrs: ['10.0.0.0/29'], grace: '5m' } },
};

/** A fence that has just begun to rest. `walks` counts its walks in so many ticks. */
async function restingFence(t: Test) {
  let nowMs = SYSTEM_CLOCK.now();
  const [config] = configSchema.parse({ fences: [SETTINGS] }).fences.map((one) => resolveFence(one));
  const fence = await createFence(t, config as Fence['config'], { clock: { ...SYSTEM_CLOCK, now: () => nowMs } });
  const [gossip, from] = [fence.inspection.gossip as GossipView, (): FrameSource => ({ ...BASE, atMs: nowMs })];
  const walks = (length: number) =>
    Array.from({ length }).filter(() => {
      nowMs += TICK_MS;
      gossip.frame(from(), undefined);
      gossip.message(from(), alive('a-2', 2));
      recordPair(gossip, from(), ringPair('a-2', '10.0.0.2', 1_000 * Math.floor(nowMs / 1_000)));
      return fence.rest.beginScan();
    }).length;
  gossip.tableRead(from(), { header: { join: false }, names: ['a-2'] });
  t.equal(walks(TICKS + 1), TICKS + 1);
  t.ok(fence.rest.isResting());
  return { fence, gossip, from, walks };
}

t.test('heartbeats and repeated broadcasts are no news', async (t) => {
  t.equal((await restingFence(t)).walks(3 * TICKS), 3);
});

type Event = (stand: Awaited<ReturnType<typeof restingFence>>) => unknown;
const STRANGER = {
  peer: { address: '10.9.9.9', port: 7946 },
  labelState: 'foreign',
  label: Buffer.from('red'),
} as const;

const NEWS: Record<string, Event> = {
  'a new member': ({ gossip, from }) => gossip.message(from(), alive('a-3', 3)),
  'a new instance': ({ gossip, from }) => recordPair(gossip, from(), ringPair('second', '10.0.0.2')),
  'another label from a member': ({ gossip, from }) => gossip.frame({ ...from(), labelState: 'own' }, undefined),
  'a foreign label': ({ gossip, from }) => gossip.frame({ ...from(), ...STRANGER }, undefined),
  'a rejection': ({ fence, from }) =>
    fence.context.onRejection({ ...from(), ...STRANGER, reason: 'label_foreign', bytes: 9 }),
  'new rules': ({ fence }) => fence.rules.change({ stage: 'accept' }),
  'a request for a step': ({ fence }) => fence.adoption.probes.refresh(),
};
for (const [name, happen] of Object.entries(NEWS)) {
  t.test(`${name} ends the rest for a while`, async (t) => {
    const stand = await restingFence(t);
    await happen(stand);
    t.equal(stand.walks(TICKS), TICKS);
    t.ok(stand.walks(TICKS) <= 1);
  });
}

const TROUBLES: Record<string, Event> = {
  'a suspect': ({ gossip, from }) => gossip.message(from(), { type: 'suspect', Incarnation: 1, Node: 'a-2', From: '' }),
  'an outsider in its grace period': ({ gossip, from }) => recordPair(gossip, from(), ringPair('other', '10.9.9.9')),
  'a step that auto waits for': ({ fence }) => fence.adoption.machine.setAuto(true, false),
};
for (const [name, happen] of Object.entries(TROUBLES)) {
  t.test(`${name} ends the rest while it lasts`, async (t) => {
    const stand = await restingFence(t);
    happen(stand);
    t.equal(stand.walks(3 * TICKS), 3 * TICKS);
  });
}

t.test('a ring is whole if its members are known, and none is missing, leaving or foreign', async (t) => {
  const other = { name: 'other', address: '10.0.7.7' };
  t.ok(isRingHealthy(situation([row(), row({ ...other, state: 'dead', listed: false })])));
  t.notOk(isRingHealthy(situation([row()], { tableMs: 0 })));
  t.notOk(isRingHealthy(situation([])));
  for (const odd of [dnsRow(), row({ leaving: true }), row({ admitted: false }), row({ state: 'dead', listed: true })])
    t.notOk(isRingHealthy(situation([row(), { ...odd, ...other }])));
});
