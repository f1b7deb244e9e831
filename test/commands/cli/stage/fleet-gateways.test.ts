/** `stage --fleet` at a gateway: gateways respond for their pods, and the other members are contacted directly. */
import t from 'tap';
import type { FleetMember, FleetRing } from '../../../../src/commands/cli/stage/fleet-members.ts';
import { askFleet } from '../../../../src/commands/cli/stage/fleet-requests.ts';
import { resultLines, type StageReply, sayRound } from '../../../../src/commands/cli/stage/fleet-results.ts';
import { fenceResult } from '../../../control/api/samples.ts';

const adminOf = (host: string) => `http://${host}:9746`;
const POD = '192.0.2.2';
const REMOTE = { node: 'n2', name: 'remote', admin: adminOf('remote') };
const SILENT = { why: 'timed out', isRefusal: false };
const OF_POD = [fenceResult({ member: 'b', addresses: [POD] })];

interface Scene {
  /** The responses by host. The others are silent. */
  readonly replies: Readonly<Record<string, StageReply>>;
  readonly needsGateways?: boolean;
  /** Whether the leader has reported that the remote gateway has pods of the ring. */
  readonly isReported?: boolean;
}

async function run({ replies, needsGateways = true, isReported = true }: Scene) {
  const members = [{ name: 'b', address: POD } as FleetMember];
  const gateways = { node: 'n1', reported: isReported ? [REMOTE] : [], listed: Promise.resolve([REMOTE]) };
  const fleet = { admin: adminOf('local'), members, more: 0, gateways } as unknown as FleetRing;
  const goal = { wanted: 'label', stages: ['label'], needsGateways, mayBeSilent: () => false, isForeign: () => false };
  const all: Scene['replies'] = { local: [fenceResult()], ...replies };
  const { round, done } = askFleet(fleet, goal, async (admin) => all[new URL(admin).hostname] ?? SILENT, 60_000);
  await done;
  const failures = resultLines(sayRound(fleet, fleet, goal, round), false);
  return { isPodContacted: round.answers.has(adminOf(POD)), failures };
}

t.test('a pod is contacted directly only if no gateway has responded for it', async (t) => {
  t.strictSame(await run({ replies: { remote: OF_POD } }), { isPodContacted: false, failures: [] });
  const beforeGossip = [fenceResult({ member: null, addresses: [POD] })];
  t.strictSame(await run({ replies: { remote: beforeGossip } }), { isPodContacted: false, failures: [] });
  t.strictSame(await run({ replies: { remote: [], [POD]: OF_POD } }), { isPodContacted: true, failures: [] });
  t.strictSame(await run({ replies: { remote: [] } }), { isPodContacted: true, failures: [`b ${POD}: timed out`] });
});

t.test('a silent gateway fails the command if it has pods of the ring, except in an emergency', async (t) => {
  const failuresOf = async (scene: Partial<Scene>) => (await run({ replies: { [POD]: OF_POD }, ...scene })).failures;
  t.strictSame(await failuresOf({}), ['the gateway on n2: timed out']);
  t.strictSame(await failuresOf({ isReported: false }), []);
  t.strictSame(await failuresOf({ needsGateways: false }), []);
  const local = await failuresOf({ replies: { local: SILENT, remote: OF_POD }, needsGateways: false });
  t.strictSame(local, ['this fence: timed out'], 'the first gateway must always respond');
});
