import t from 'tap';
import type { FleetStep, ManualStep } from '../../../../src/control/adoption/manual-step.ts';
import { NO_LEADER, type RingLeader } from '../../../../src/control/fence/leader.ts';
import type { FenceState } from '../../../../src/control/fence/state.ts';
import { UNREPORTED_STEP_KEPT_MS } from '../../../../src/control/ring/ring.ts';
import { Rings } from '../../../../src/control/ring/rings.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { NodeReport } from '../../../../src/modes/leader/messages.ts';
import {
  applyFleetStep,
  isWithdrawn,
  latestFleetStepOf,
  newCommandSince,
  queryPeersForFleetStep,
  reportedStep,
  reportSteps,
  ringFleetStep,
} from '../../../../src/modes/leader/stage/fleet-steps.ts';
import { type FleetStepFields, toFleetStepFields } from '../../../../src/modes/leader/status/status.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { machineAt, wish } from '../../../control/adoption/stages.ts';
import { configOf } from '../../../control/fence/config-kit.ts';

const DOWN: FleetStep = { kind: 'down', stage: 'observe', sequence: 1, atMs: 10 };
const UP: FleetStep = { kind: 'up', stage: 'accept', sequence: 2, atMs: 20 };

/** A gateway with one fence of the ring `tempo`. */
function gatewayAt(first: Stage, leader: RingLeader = NO_LEADER, stored: readonly ManualStep[] = []) {
  const clock = createFakeClock();
  const config = configOf({ cluster: 'tempo' });
  const storedStepsOf = () => stored.map((step) => ({ step, storedMs: clock.now() }));
  const ring = new Rings({ clock, leaderOf: () => leader, storedStepsOf }).of(config);
  const startPod = (stage: Stage) => {
    const { machine } = machineAt(stage, { lastOrder: () => ring.lastOrder() });
    const adoption = { machine, admission: { expected: () => ['10.0.0.1', '10.0.0.2'] } };
    ring.add({ config, adoption, counterBuffers: () => [] } as unknown as FenceState);
  };
  startPod(first);
  return {
    ring,
    clock,
    startPod,
    stages: () =>
      ring.fences.map(({ adoption: { machine } }) => `${machine.stage()}${machine.isManuallyLowered() ? ' held' : ''}`),
    take: ({ stage, sequence, atMs }: FleetStep) =>
      ring.requestStage(wish(stage, { force: stage === 'observe', fleet: { sequence, atMs } })),
    report: (): NodeReport => ({ node: 'n', rings: [], waiting: [], ...reportSteps([ring]) }),
    async hear(passed: FleetStepFields) {
      applyFleetStep(ring, ring.fences, passed);
      await clock.pass(1);
    },
  };
}

t.test('a gateway that missed a step down follows it, and passes it on', async (t) => {
  const asked = gatewayAt('enforce');
  const late = gatewayAt('enforce');
  await asked.take(DOWN);
  await late.hear(reportedStep(asked.report(), 'tempo'));
  t.strictSame(late.stages(), ['observe held']);
  t.strictSame(late.report(), asked.report());
  t.strictSame(late.report().fleetSteps, [{ ring: 'tempo', stage: 'observe', atMs: 10 }], 'to earlier releases too');
});

t.test('a step up never reaches earlier releases, which would read it as a step down', async (t) => {
  const gateway = gatewayAt('observe');
  await gateway.take(UP);
  t.strictSame(reportedStep(gateway.report(), 'tempo'), { manualStep: { ring: 'tempo', ...UP }, fleetStep: undefined });
});

t.test('a step at one gateway is not passed on', async (t) => {
  const { ring, report } = gatewayAt('enforce');
  await ring.requestStage(wish('label'));
  t.strictSame([report().manualSteps, report().fleetSteps], [[], []]);
});

t.test('a command that comes without a counter, or with an old one, is still the last', async (t) => {
  const gateway = gatewayAt('observe');
  gateway.startPod('observe');
  await gateway.take(UP);
  await gateway.take({ ...DOWN, sequence: 0 });
  t.strictSame(gateway.ring.recordedFleetStep(), { ...DOWN, sequence: 3, atMs: 21 });
});

t.test('a new pod does not follow a step down that was withdrawn at its gateway', async (t) => {
  for (const fleet of [UP, undefined]) {
    const gateway = gatewayAt('enforce');
    await gateway.take(DOWN);
    await gateway.ring.requestStage(wish('accept', { fleet }));
    for (const fence of gateway.ring.fences) gateway.ring.remove(fence);
    gateway.startPod('accept');
    await gateway.hear(toFleetStepFields(DOWN));
    t.strictSame(gateway.stages(), ['accept'], fleet ? 'by --fleet' : 'at this gateway alone');
    await gateway.hear({ fleetStep: toFleetStepFields(DOWN).fleetStep });
    t.strictSame(gateway.stages(), ['accept'], 'nor if a leader of an earlier release passes it on');
    await gateway.hear({ fleetStep: { stage: 'observe', atMs: 30 } });
    t.strictSame(gateway.stages(), ['observe held'], 'but a later one of that release');
  }
});

t.test('a step down that the leader has not seen outlives its fences for a while', async (t) => {
  const gateway = gatewayAt('enforce');
  await gateway.take(DOWN);
  for (const fence of gateway.ring.fences) gateway.ring.remove(fence);
  t.strictSame(gateway.ring.recordedFleetStep(), DOWN);
  await gateway.clock.pass(UNREPORTED_STEP_KEPT_MS);
  t.equal(gateway.ring.recordedFleetStep(), undefined);
});

t.test('a restarted gateway applies and reports a recent stored command that the GossipRing lacks', async (t) => {
  const stored: ManualStep = { ...DOWN, isFleet: true, from: 'enforce' };
  const gateway = gatewayAt('enforce', NO_LEADER, [stored]);
  t.strictSame(gateway.ring.recordedFleetStep(), DOWN);
  await gateway.hear({});
  t.strictSame(gateway.stages(), ['observe held']);
  for (const published of [DOWN, UP]) {
    const { ring } = gatewayAt('enforce', { ...NO_LEADER, fleetStep: () => published }, [stored]);
    t.equal(ring.recordedFleetStep(), undefined, `the GossipRing has a step ${published.kind}`);
  }
  const late = gatewayAt('enforce', NO_LEADER, [stored]);
  await late.clock.pass(UNREPORTED_STEP_KEPT_MS);
  t.equal(late.ring.recordedFleetStep(), undefined);
});

t.test('a gateway stops reporting the step down of a removed fence after a later command', async (t) => {
  let published: FleetStep | undefined;
  const gateway = gatewayAt('enforce', { ...NO_LEADER, fleetStep: () => published });
  await gateway.take(DOWN);
  for (const fence of gateway.ring.fences) gateway.ring.remove(fence);
  t.strictSame(gateway.ring.recordedFleetStep(), DOWN);
  published = UP;
  gateway.startPod('accept');
  await gateway.ring.requestStage(wish('observe', { force: true }));
  t.strictSame(gateway.stages(), ['observe held']);
  t.notOk(isWithdrawn(reportedStep(gateway.report(), 'tempo'), UP), 'so the leader respects the local step down');
});

t.test('of the steps of earlier releases the newest counts', async (t) => {
  const released = (stage: Stage, atMs: number) => ({ fleetStep: { stage, atMs } });
  t.equal(latestFleetStepOf([released('observe', 1), released('label', 2)])?.stage, 'label');
  t.equal(latestFleetStepOf([released('accept', 2), released('observe', 2)])?.stage, 'observe');
});

t.test("without a leader, a gateway learns of its ring's commands at a member of another node", async (t) => {
  const { ring, clock, stages } = gatewayAt('enforce');
  const asked: string[] = [];
  const askFor = async (name: string, step: FleetStep) => {
    queryPeersForFleetStep(ring, new Set(['10.0.0.1']), async (address) => {
      asked.push(address);
      return { node: 'n2', rings: [], waiting: [], manualSteps: [{ ring: name, ...step }] };
    });
    await clock.pass(1);
    return stages().join();
  };
  t.equal(await askFor('loki', DOWN), 'enforce');
  t.equal(await askFor('tempo', DOWN), 'observe held');
  t.equal(await askFor('tempo', UP), 'observe');
  await askFor('tempo', DOWN);
  t.strictSame(asked, ['10.0.0.2', '10.0.0.2', '10.0.0.2'], 'a fence that can have missed nothing asks nobody');
});

t.test('the leader ends a step down once every fence has been advanced on its own', async (t) => {
  const kindAt = (lowest: Stage | undefined, ...reported: FleetStepFields[]) =>
    ringFleetStep({ before: toFleetStepFields(DOWN), reported, lowest })?.kind;
  t.equal(kindAt('accept', {}, {}), 'ended');
  t.equal(kindAt('observe', {}, {}), 'down');
  t.equal(kindAt(undefined, {}, {}), 'down', 'a node has not reported');
  t.equal(kindAt('accept', {}, toFleetStepFields(DOWN)), 'down', 'a fence that translates labels is held at accept');
  const ended = ringFleetStep({ before: toFleetStepFields(DOWN), reported: [], lowest: 'accept' });
  t.equal(latestFleetStepOf([toFleetStepFields(ended), toFleetStepFields(DOWN)])?.kind, 'ended');
  t.equal(
    latestFleetStepOf([toFleetStepFields(ended), toFleetStepFields({ ...DOWN, sequence: 2, atMs: 50 })])?.kind,
    'down',
    'a new one meanwhile',
  );
});

t.test('a command that a lower one has overtaken is refused, and its repetition is taken', async (t) => {
  const gateway = gatewayAt('enforce');
  await gateway.take(DOWN);
  const outcomeOf = async (order: Partial<FleetStep>) => {
    await gateway.take({ ...UP, ...order });
    return gateway.stages().join();
  };
  t.equal(await outcomeOf({ sequence: DOWN.sequence }), 'observe held');
  t.equal(
    await outcomeOf({ atMs: DOWN.atMs - 1 }),
    'observe held',
    'it has the counter from a late answer to its check',
  );
  t.equal(await outcomeOf({}), 'accept');
  await gateway.take(DOWN);
  t.equal(await outcomeOf({ sequence: 0, atMs: 0 }), 'accept', 'an earlier release sends no counter');
});

t.test('a command is new if it is later than the last status, or is the first and only raises the stage', async (t) => {
  t.equal(newCommandSince({ manualStep: DOWN }, UP), UP);
  t.equal(newCommandSince({ manualStep: UP }, UP), undefined);
  t.equal(newCommandSince({}, UP), UP);
  t.equal(newCommandSince({ heldAt: 'observe' }, UP), undefined, 'an omitted command must not cancel a step down');
  t.equal(newCommandSince({}, DOWN), undefined);
  t.equal(newCommandSince(undefined, UP), undefined);
});
