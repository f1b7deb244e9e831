/** What a ring reports if its fences disagree about a member. */
import t from 'tap';
import { ownershipOf } from '../../../src/control/adoption/readiness/ownership.ts';
import { type ClassifiedMember, countAlive, informedFences, mergeMembers } from '../../../src/control/ring/members.ts';
import { fedFence } from '../../report/admin/overview/fed-fence.ts';

const classified = (ownership: object, member: object = {}) =>
  ({
    member: { name: 'm', address: '10.0.0.1', port: 7946, state: 'alive', ...member },
    ownership: { ...ownershipOf({ foreignLabel: undefined }, undefined), ...ownership },
    belongs: 'own',
  }) as ClassifiedMember;

t.test('the most alarming view of a member wins, whichever fence has it', async (t) => {
  const byAlarm = [
    [classified({ is: 'unknown', why: 'unproven' })],
    [classified({ is: 'own', by: 'app' })],
    [classified({ is: 'own', by: 'label' })],
    [classified({ is: 'former' })],
    [
      classified({ is: 'outside' }),
      classified({ is: 'own' }, { outside: 'address' }),
      classified({ why: 'other_fence' }),
    ],
    [classified({ is: 'foreign', by: 'pod' })],
    [classified({ is: 'foreign', by: 'label' }, { state: 'dead' })],
    [classified({ is: 'foreign', by: 'label' })],
  ];
  for (const [i, views] of byAlarm.entries()) {
    const weaker = byAlarm[i - 1] ?? [];
    for (const view of views)
      t.strictSame([mergeMembers([weaker, [view]]), mergeMembers([[view], weaker])], [[view], [view]], `rank ${i}`);
  }
});

t.test('only alive and suspect members are counted', async (t) => {
  const members = ['alive', 'suspect', 'dead', 'left'].map((state) => classified({}, { state }));
  t.equal(countAlive(members).own, 2);
});

t.test('a report reads the fences that know the most foreign members, and then the most members', async (t) => {
  const [small, merged, large, medium] = [1, 2, 5, 4].map((members) => fedFence({ members }));
  merged?.merge('dev-0', '10.9.0.1');
  const fences = [small, merged, medium, large].filter((fence) => fence !== undefined);
  t.strictSame(
    informedFences(fences).map((fence) => fences.indexOf(fence as never)),
    [1, 3, 2],
  );
});
