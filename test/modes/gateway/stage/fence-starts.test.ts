import t from 'tap';
import type { Fence } from '../../../../src/control/fence/fence.ts';
import { InheritedJoins } from '../../../../src/modes/gateway/guard/inherited-joins.ts';
import { fenceStarts, type PodStartFacts } from '../../../../src/modes/gateway/stage/fence-starts.ts';
import { configOf } from '../../../control/fence/config-kit.ts';
import { createFence } from '../../../control/fence/fence-kit.ts';

function podOf(former: Fence): PodStartFacts {
  return {
    uid: 'uid-1',
    foundRunning: true,
    wasGuarded: true,
    ranWithoutRules: false,
    wasPortTaken: false,
    wasNotAdvanced: false,
    previousFences: [former],
    isStageAnnotated: false,
    ringAge: () => 'old',
  };
}

t.test('a fence retries the joins that failed at the fence that it replaces', async (t) => {
  const former = await createFence(t, configOf({ stage: 'accept' }));
  const join = { address: '10.0.0.7', transport: 'native', atMs: former.context.now() } as const;
  former.inspection.gossip?.openJoins.renew(join.address, join.atMs, join.transport);
  const files = new Set(['netns-1', 'netns-2']);
  const inherited = new InheritedJoins({ has: (file) => files.has(file) });
  inherited.store('netns-1', [former]);
  inherited.store('netns-2', []);
  const { starts } = fenceStarts([former.config], { ...podOf(former), openJoins: inherited.of('netns-1') });
  const next = await createFence(t, former.config, { starts });
  t.strictSame(next.inspection.gossip?.openJoins.all(next.context.now()), [join]);
  files.delete('netns-1');
  inherited.store('netns-2', []);
  t.equal(inherited.of('netns-1'), undefined, 'the joins are dropped once their namespace is gone');
});

t.test("a fence at accept sends its app's label once the ring has taken that label", async (t) => {
  const label = Buffer.from('made');
  const former = await createFence(t, { ...configOf({ stage: 'accept' }), learned: { label, wire: 'none' } });
  const wireWith = (ringLabel: Uint8Array) =>
    fenceStarts([{ ...former.config, label: ringLabel }], podOf(former)).configs[0]?.learned?.wire;
  t.strictSame([wireWith(former.config.label), wireWith(label)], ['none', 'own']);
});
