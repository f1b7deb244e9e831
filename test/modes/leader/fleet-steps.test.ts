import t from 'tap';
import type { Ring } from '../../../src/control/ring/ring.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { askForFleetStep, fleetStepOf, followFleetStep } from '../../../src/modes/leader/fleet-steps.ts';
import { machineAt, NONE, wish } from '../../control/adoption/stages.ts';

/** A node with one fence. */
function nodeAt(stage: Stage) {
  const { machine, clock } = machineAt(stage);
  const adoption = { machine, admission: { expected: () => ['10.0.0.1', '10.0.0.2'] } };
  const fences = [{ config: { labelModes: NONE, floor: 'observe' }, adoption }];
  return { machine, clock, ring: { name: 'tempo', fences } as unknown as Ring };
}

t.test('whoever missed a step down of the whole ring follows, unless an operator has moved it since', async (t) => {
  const [asked, away] = [nodeAt('enforce'), nodeAt('enforce')];
  // The command's clock is ahead of the gateways'.
  const fleetMs = asked.clock.now() + 20_000;
  await asked.machine.request(wish('observe', { force: true, fleetMs }));
  followFleetStep(away.ring, fleetStepOf(asked.ring));
  await away.clock.pass(1);
  t.strictSame(fleetStepOf(away.ring), { stage: 'observe', atMs: fleetMs }, 'it is held, and passes the step on');
  await away.machine.request(wish('accept'));
  followFleetStep(away.ring, fleetStepOf(asked.ring));
  t.strictSame([away.machine.stage(), fleetStepOf(away.ring)], ['accept', undefined]);
});

t.test('neither a step at one gateway nor a step up is passed on', async (t) => {
  const { machine, ring, clock } = nodeAt('enforce');
  await machine.request(wish('label'));
  t.equal(fleetStepOf(ring), undefined);
  await machine.request(wish('enforce', { fleetMs: clock.now() }));
  t.equal(fleetStepOf(ring), undefined);
});

t.test("without a leader, a gateway learns of its ring's step at a member of another node", async (t) => {
  const { machine, ring, clock } = nodeAt('enforce');
  const asked: string[] = [];
  const askFor = async (name: string) => {
    askForFleetStep(ring, new Set(['10.0.0.1']), async (address) => {
      asked.push(address);
      return { node: 'n2', rings: [], waiting: [], fleetSteps: [{ ring: name, stage: 'observe', atMs: 1 }] };
    });
    await clock.pass(1);
    return machine.stage();
  };
  t.strictSame([await askFor('loki'), await askFor('tempo'), await askFor('tempo')], ['enforce', 'observe', 'observe']);
  t.strictSame(asked, ['10.0.0.2', '10.0.0.2'], 'an open ring asks nobody');
});

t.test("neither a pod's annotation nor auto in the values changes what was commanded", async (t) => {
  const { machine, ring } = nodeAt('enforce');
  await machine.request(wish('label', { fleetMs: 5 }));
  await machine.request(wish('observe', { origin: 'config', force: true }));
  machine.setAuto(true, true);
  t.strictSame(fleetStepOf(ring), { stage: 'label', atMs: 5 });
});
