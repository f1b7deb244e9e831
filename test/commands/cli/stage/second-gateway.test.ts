/** `stage --fleet` during a rolling update, when a node has two gateways. */

import t from 'tap';
import { otherGatewaysAmong } from '../../../../src/commands/cli/client/other-gateways.ts';
import type { FleetRing } from '../../../../src/commands/cli/stage/fleet-members.ts';
import { askFleet } from '../../../../src/commands/cli/stage/fleet-requests.ts';
import { resultLines, type StageReply, sayRound } from '../../../../src/commands/cli/stage/fleet-results.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';

const LOCAL = { admin: 'http://127.0.0.1:9746', node: 'a', pod: 'a-old' };
const GOAL = {
  wanted: 'observe',
  stages: ['observe'],
  needsGateways: false,
  mayBeSilent: () => false,
  isForeign: () => false,
};

function gatewayPods(second: object = {}): readonly Pod[] {
  return ['a-old', 'a-new', 'b-old', 'b-new'].map((name, index) => {
    const pod = { name, node: name[0], addresses: [`10.0.0.${index}`], ready: true };
    return { ...pod, ...(name.endsWith('new') && second) } as unknown as Pod;
  });
}

/** Returns the failures of a command to which the gateway at `silent` does not respond. */
async function failuresWithout(silent: string, pods: readonly Pod[]): Promise<readonly string[]> {
  const gateways = { node: 'a', reported: [], listed: Promise.resolve(otherGatewaysAmong(pods, LOCAL)) };
  const fleet = { admin: LOCAL.admin, members: [], more: 0, gateways } as unknown as FleetRing;
  const lowered = [{ fence: 'logs/loki-0', member: null, from: 'enforce', stage: 'observe' }] as unknown as StageReply;
  const askAt = async (admin: string) => (admin.includes(silent) ? { why: 'timed out', isRefusal: false } : lowered);
  const { round, done } = askFleet(fleet, GOAL, askAt, 1);
  await done;
  return resultLines(sayRound({ admin: LOCAL.admin }, fleet, GOAL, round), false);
}

t.test("the local node's second gateway is listed, and the local gateway is not", async (t) => {
  const namesFor = (local: object) => otherGatewaysAmong(gatewayPods(), { ...LOCAL, ...local }).map(({ name }) => name);
  t.strictSame(namesFor({}), ['a-new', 'b-old', 'b-new']);
  t.strictSame(namesFor({ pod: undefined }), ['b-old', 'b-new']);
  t.strictSame(namesFor({ admin: 'http://10.0.0.2:9746', node: 'b' }), ['a-old', 'a-new', 'b-new']);
});

t.test('a second gateway that is ready must confirm', async (t) => {
  t.strictSame(await failuresWithout('10.0.0.1', gatewayPods()), ['the second gateway on a, a-new: timed out']);
  t.strictSame(await failuresWithout('10.0.0.3', gatewayPods()), ['the second gateway on b, b-new: timed out']);
});

t.test('a second gateway that is starting or stopping need not', async (t) => {
  for (const silent of ['10.0.0.1', '10.0.0.3']) {
    t.strictSame(await failuresWithout(silent, gatewayPods({ ready: false })), []);
    t.strictSame(await failuresWithout(silent, gatewayPods({ leaving: true })), []);
  }
});
