/** What a process reports about past merges, and about what it may have missed. */

import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { REJECTIONS_PER_SECOND_MAX } from '../../../src/control/telemetry/recent-rejections.ts';
import { matches } from '../../matches.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt } from '../findings/scenes.ts';

const ringOf = async (fence: FenceState) => (await overviewAt(processOf(fence))).rings[0];

function settledFence() {
  const fence = fedFence();
  fence.pass(60_000);
  return fence;
}

t.test('a merge is remembered with the name of the other ring, and lasts while its member is listed', async (t) => {
  const fence = settledFence();
  const merges = async () => (await ringOf(fence))?.observation?.view.merges ?? [];
  t.strictSame(await merges(), []);
  fence.merge('dev-0', '10.9.0.1');
  fence.pass(20_000);
  const [merge, ...others] = await merges();
  t.strictSame([merge?.ring, others], ['tempo.dev', []]);
  t.equal(Date.parse(merge?.until ?? '') - Date.parse(merge?.from ?? ''), 20_000);
});

t.test('a sidecar reports when it started, because it may have been down before', async (t) => {
  matches(t, (await ringOf(settledFence()))?.observation?.view, { since: String, fences: 1, members: 3 });
});

t.test('a member whose fence has not responded leaves the protection unknown', async (t) => {
  const fence = settledFence();
  fence.reports.delete('prod-2');
  fence.pass(1_000);
  matches(t, await ringOf(fence), { observation: { view: { unknownStages: 1 } }, verdict: { protection: 'unknown' } });
});

t.test("a flood may hide a member's rejection, but a foreign member's does not count", async (t) => {
  const lastInterferenceOf = async (fence: FenceState) => (await ringOf(fence))?.observation?.view.lastInterference;
  const fence = settledFence();
  fence.merge('dev-0', '10.0.9.9');
  fence.knock({ address: '10.0.9.9' });
  t.equal(await lastInterferenceOf(fence), undefined);
  for (let i = 0; i < REJECTIONS_PER_SECOND_MAX; i++) fence.knock({ address: '10.9.0.1' });
  t.not(await lastInterferenceOf(fence), undefined);
});
