/** When a fence opens its kernel path, and when it asks its app for the members. test/control/adoption/readiness/kernel-path.test.ts has the reasons. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import type { Situation } from '../../../src/control/adoption/readiness/situation.ts';
import { KernelPath, TABLE_EVERY_MS } from '../../../src/control/fence/kernel-path.ts';
import { NO_LEADER } from '../../../src/control/fence/leader.ts';
import type { FenceParts } from '../../../src/control/fence/parts.ts';
import { FenceRuleSet } from '../../../src/control/fence/rules.ts';
import { frameCells } from '../../../src/core/policy/counters.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { matches } from '../../matches.ts';
import { dnsRow, NOW_MS, row, situation } from '../adoption/readiness/evidence-rows.ts';
import { fenceState } from './state-kit.ts';

function setUp(kernelPath = true) {
  const { fence: state, counters } = fenceState();
  const passed = {
    verdict: 'pass',
    reason: undefined,
    rewrite: 'keep',
    wouldReject: [],
    wouldStrand: [],
    fallback: false,
  } as const;
  counters.counted(frameCells({ direction: 'outbound', transport: 'dskit', kind: 'packet' }, 'none', passed), 1);
  const config = { ...state.config, mode: { ...state.config.mode, kernelPath } };
  const rules = new FenceRuleSet(config, config.labelModes, { stage: 'accept', starting: false });
  const world = {
    change: {} as Partial<Situation>,
    auto: false,
    goal: undefined as Stage | undefined,
    asked: 0,
    answers: true,
  };
  const fence = {
    ...{ ...state, settings: { current: config }, rules, tls: { streams: config.streams } },
    ring: { leader: { ...NO_LEADER, targetStage: () => world.goal } },
    app: { refreshView: async () => ++world.asked > 0 && world.answers },
    path: { ...state.path, async rulesChanged() {} },
  };
  const path = new KernelPath(fence as unknown as FenceParts, {
    evidence: { situation: () => situation([row({ listed: true })], world.change) },
    machine: { stage: () => 'accept', auto: () => world.auto, isManuallyLowered: () => false },
  });
  /** Gives whether the rules have the path open afterwards. */
  const look = async () => {
    path.reconcile();
    await nextTurn();
    return rules.current.isKernelPathOpen === true;
  };
  return { world, rules, path, look, counters };
}

t.test('without the setting it stays closed, and has no state', async (t) => {
  const { path, look } = setUp(false);
  t.strictSame([await look(), path.state()], [false, undefined]);
});

t.test('a new stage or policy closes it at once, and new addresses do not', async (t) => {
  const { rules, path, look } = setUp();
  t.strictSame([await look(), path.state()], [true, { whyClosed: undefined }]);
  rules.change({ addresses: { members: [], foreign: [] } });
  t.equal(rules.current.isKernelPathOpen, true);
  for (const change of [{ stage: 'label' }, { policy: { sends: 'own' } }] as const) {
    await look();
    rules.change(change);
    t.notOk(rules.current.isKernelPathOpen);
    matches(t, path.state(), { whyClosed: /just changed/ });
  }
});

t.test("auto, the leader's goal and a rejection close it", async (t) => {
  const { world, path, look } = setUp();
  world.auto = true;
  t.equal(await look(), false);
  world.goal = 'accept';
  t.equal(await look(), true, 'the ring is at its goal');
  Object.assign(world, { auto: false, goal: 'enforce' });
  t.equal(await look(), false);
  world.goal = undefined;
  path.noteRejection(NOW_MS);
  t.equal(await look(), false);
});

t.test(
  'the app is asked for its table when the last one is old, and at the closing until it has answered',
  async (t) => {
    const { world, look } = setUp();
    await look();
    t.equal(world.asked, 0);
    world.change = { tableMs: NOW_MS - TABLE_EVERY_MS - 1 };
    t.strictSame([await look(), world.asked], [true, 1]);
    Object.assign(world, { change: { evidence: [dnsRow()] }, answers: false });
    t.strictSame([await look(), world.asked], [false, 2]);
    world.answers = true;
    await look();
    await look();
    t.equal(world.asked, 3);
  },
);

t.test('a foreigner that quarantine has stripped closes it', async (t) => {
  const { look, counters } = setUp();
  t.equal(await look(), true);
  counters.quarantined(1, 0);
  t.equal(await look(), false);
});
