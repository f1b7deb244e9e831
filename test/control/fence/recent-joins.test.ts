/** `stage --fleet` must find a member whose join was forwarded, but has not been inspected yet. */
import t, { type Test } from 'tap';
import type { Adoption } from '../../../src/control/api/adoption.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { InspectionScheduler } from '../../../src/proxy/inspection/scheduler.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { alive, frame } from '../../core/gossip/frames.ts';
import { manualHost } from '../../proxy/inspection/kit.ts';
import { processWith, request } from '../../report/admin/helpers.ts';
import { GOSSIP_PORT, hex } from './mock-network.ts';
import { MockPod } from './mock-pod.ts';

const NEWCOMER = '10.0.0.3';

async function assertListsNewcomer(t: Test, stage: string) {
  const pod = new MockPod(t);
  // This scheduler never gets any time, like that of a process that is short of CPU.
  const scheduler = new InspectionScheduler(manualHost());
  const fence = await pod.startFence(pod.config({ stage }), { scheduler });
  const view = processWith(pod.rings);
  const members = async () => {
    const { fences }: Adoption = JSON.parse((await route(view, request('/api/v1/adoption'), '')).body);
    return fences.flatMap(({ members }) => members.map(({ name }) => name));
  };

  const packet = encodeMessage(alive('newcomer', NEWCOMER));
  const source = frame({ atMs: pod.clock.now(), peer: { address: NEWCOMER, port: GOSSIP_PORT } });
  fence.context.payload.packet(source, packet, 0, packet.length);
  t.strictSame(await members(), []);

  const headers = { 'content-type': 'application/json', host: '127.0.0.1:9746' };
  const body = JSON.stringify({ stage: 'enforce', force: true, label: hex('blue') });
  await pod.finish(route(view, request('/api/v1/stage', { method: 'POST', headers, body }), ''));
  t.equal(fence.adoption.machine.stage(), 'enforce');
  t.strictSame(await members(), ['newcomer']);
}

t.test('after a stage change, the fence lists a member whose gossip was queued', (t) =>
  assertListsNewcomer(t, 'observe'),
);

t.test('so does a fence that was already at the stage', (t) => assertListsNewcomer(t, 'enforce'));
