/** Where the `cut_off` finding tells the user to run its command. */

import t from 'tap';
import type { RingPod } from '../../../src/control/ring/orphans.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt, UNFENCED } from './scenes.ts';

const PODS: readonly RingPod[] = [
  { namespace: 'prod', name: 'prod-0', node: 'here', addresses: ['10.0.0.100'] },
  { namespace: 'prod', name: 'prod-8', node: 'there', addresses: [UNFENCED.address] },
];

async function textOf(isApp: boolean, pods: readonly RingPod[]): Promise<string | undefined> {
  const cutOff = { ...UNFENCED, isApp, cause: { code: 'stages_apart', lower: 'observe', higher: 'enforce' } } as const;
  const fence = changed(fedFence(), { config: { name: 'prod/prod-0' }, adoption: { cutOffs: () => [cutOff] } });
  const { rings } = await overviewAt({
    ...processOf(fence),
    gateway: gatewayState({ namespace: 'system', podsOf: () => pods }),
  });
  return rings[0]?.findings?.find(({ code }) => code === 'cut_off')?.text;
}

t.test('if stages are too far apart, the fix names the node of the fence with the lower stage', async (t) => {
  matches(t, await textOf(true, PODS), /"kubectl exec -n system POD -- ringfence stage enforce --force .* node here\./);
  matches(t, await textOf(false, PODS), / on node there\./);
  matches(t, await textOf(false, []), /the cut-off member's fence/, 'the node is unknown');
});

t.test('if a join is vetoed while a fence may be at observe, the fix is to raise that fence', async (t) => {
  const textAt = async (stage: Stage) => {
    const cutOff = { ...UNFENCED, cause: { code: 'join_lost', hasFence: true, isVetoed: true } } as const;
    const fence = changed(fedFence(), { adoption: { cutOffs: () => [cutOff], machine: { stage: () => stage } } });
    const { rings } = await overviewAt(processOf(fence));
    return rings[0]?.findings?.find(({ code }) => code === 'cut_off')?.text;
  };
  matches(t, await textAt('accept'), /fence is at observe, .*"ringfence stage accept --force [^"]+" on that fence/);
  matches(t, await textAt('enforce'), /names it\. To fix this, set quarantine/);
});
