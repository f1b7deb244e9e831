import t from 'tap';
import { applyLiveSettings, differsOnlyInStage } from '../../../../src/modes/gateway/guard/live-settings.ts';
import { MockPod } from '../../../control/fence/mock-pod.ts';

t.test('a lower configured stage applies at once, but a higher one must pass the safety checks', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence();
  const stageAfter = async (stage: string) => {
    await pod.finish(applyLiveSettings([fence], [pod.config({ stage })]));
    return fence.adoption.machine.stage();
  };
  t.strictSame([await stageAfter('observe'), await stageAfter('enforce')], ['observe', 'observe']);
  t.equal(differsOnlyInStage([fence], [pod.config({ stage: 'auto' })]), true);
  t.equal(differsOnlyInStage([fence], [pod.config({ admit: { dns: ['other.test'] } })]), false);
});
