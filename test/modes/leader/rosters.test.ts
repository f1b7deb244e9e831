import t from 'tap';
import type { NodeResult } from '../../../src/modes/leader/collect-reports.ts';
import { rostersOf } from '../../../src/modes/leader/rosters.ts';
import { reportedFence, reportedRing } from './reports.ts';

t.test('a roster has what peers need to know of each fence, in the same order in every round', async (t) => {
  const details = {
    podUid: 'uid',
    podNamespace: 'default',
    podName: 'b',
    advertises: '192.0.2.1:7946',
    refusedLabels: ['61'],
    isAppAlone: true,
    isUnused: true,
  };
  const resultOf = (node: string, change: object): [string, NodeResult] => {
    const report = { node, rings: [reportedRing([reportedFence(node, change)])], waiting: [] };
    return [node, { isFresh: true, last: { address: node, report } } as unknown as NodeResult];
  };
  const roster = rostersOf(new Map([resultOf('b', details), resultOf('a', {})])).get('tempo')?.roster;
  const fenceOf = (node: string) => {
    const { addresses, label, member, stage, starting } = reportedFence(node);
    return { addresses, label, member, stage, starting, cluster: undefined, appLabel: undefined };
  };
  t.strictSame(roster?.fences, [fenceOf('a'), { ...fenceOf('b'), ...details }]);
});
