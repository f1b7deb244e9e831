/** Which members and instances are proven to be of another ring's pod, although they have other names. */
import t from 'tap';
import { Neighbours, type NeighboursOptions, STOPPED_MS } from '../../../src/control/identity/neighbours.ts';
import type { PushPullAnswer } from '../../../src/control/probe/push-pull.ts';
import { type DirectoryPod, PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import { createCorrectedClock, createFakeClock } from '../../base/process/fake-clock.ts';
import { row } from '../../core/gossip/frames.ts';

const [THEIRS, FORMER] = ['10.0.0.9', '10.0.0.1'];
const NOW_MS = 1_000_000_000;
const LISTED_MS = NOW_MS - 20_000;
const POD: DirectoryPod = {
  ...{ namespace: 'other', name: 'pod-0', rings: [], isSelected: false, services: ['other/gossip'], listing: 'placed' },
  addresses: [THEIRS, FORMER].map((address) => ({ address, isPrevious: address === FORMER, sinceMs: LISTED_MS })),
};
const member = (name: string, address = THEIRS) =>
  ({ name, address, port: 7946, state: 'alive', addressSinceMs: NOW_MS }) as const;
const instance = (id: string, ip: string, ageMs: number) => {
  const timestamp = (NOW_MS - ageMs) / 1_000;
  return {
    id,
    ip,
    address: `${ip}:9095`,
    state: 'ACTIVE',
    firstSeenMs: NOW_MS,
    timestamp,
    latestTimestamp: timestamp,
  } as const;
};

/** The member x runs at THEIRS. FORMER is ours by now. */
function scene(change: Partial<NeighboursOptions>) {
  const [pods, met, asked] = [new PodDirectory(), [] as string[], [] as string[]];
  pods.apply({ changed: [POD], forgotten: [] });
  const neighbours = new Neighbours({
    ...{
      ring: 'ours',
      port: 7946,
      pods,
      clock: createFakeClock(NOW_MS),
      members: () => [member('x')],
      instances: () => [],
    },
    mayBeOurs: (address) => address === FORMER,
    respondsToName: async ({ name }) => asked.push(name) > 0 && name === 'x',
    tableAt: async () =>
      ({
        outcome: 'table',
        rows: [row('x', 'alive', THEIRS)],
        instances: change.instances?.(),
      }) as unknown as PushPullAnswer,
    hasAddress: async () => true,
    onForeignMemberSeen: ({ name }) => met.push(name),
    hasSeenForeignMember: () => met.length > 0,
    ...change,
  });
  return { pods, met, asked, look: () => neighbours.poll().then(() => neighbours.places()) };
}

t.test('it takes both the answer and the word of the node', async (t) => {
  const { look, met, asked, pods } = scene({});
  t.strictSame([await look(), await look(), met, asked], [[`${THEIRS} x`], [`${THEIRS} x`], ['x'], ['x']]);
  pods.apply({ changed: [{ ...POD, listing: 'unlisted' }], forgotten: [] });
  t.strictSame(await look(), [], 'the proof ends with the pod');
  t.strictSame(await scene({ hasAddress: async () => false }).look(), [], 'only the API server lists the address');
  t.strictSame(await scene({ members: () => [member('our-dead')] }).look(), [], 'the address was recycled');
  const ourNamesake = { ...instance('x', THEIRS, 60_000), firstSeenMs: 0 };
  t.strictSame(await scene({ instances: () => [ourNamesake] }).look(), [], 'ours had that name and address first');
  t.strictSame(await scene({ mayBeOurs: () => true }).look(), [], 'a rule admits the address');
});

t.test("an instance of another name is the pod's if it beats there, unlike that of a former owner", async (t) => {
  const instances = () => [instance('beats', THEIRS, 1_000), instance('our-dead', THEIRS, 21_000)];
  t.strictSame(await scene({ members: () => [], instances }).look(), [`${THEIRS} beats`, `${THEIRS} x`]);
});

t.test("at the pod's previous address, only a stopped instance of a ring that was met counts", async (t) => {
  const counts = async (ageMs: number, members = [member('x')]) =>
    (await scene({ members: () => members, instances: () => [instance('x', FORMER, ageMs)] }).look()).includes(
      `${FORMER} x`,
    );
  t.equal(await counts(STOPPED_MS + 1_000), true);
  t.equal(await counts(1_000), false, 'it beats');
  t.equal(await counts(STOPPED_MS + 1_000, []), false, 'the rings have not met');
  t.equal(
    await counts(STOPPED_MS + 1_000, [member('x'), member('x-0123abcd', FORMER)]),
    false,
    'our member has its name',
  );
});

t.test('a round that fails does not end the search', async (t) => {
  let calls = 0;
  const { look } = scene({
    mayBeOurs() {
      if (calls++ === 0) throw new Error('the namespace is gone');
      return false;
    },
  });
  t.strictSame([await look(), await look()], [[], [`${THEIRS} x`]]);
});

t.test('heartbeats are compared with the wall clock, not with a process clock that started wrong', async (t) => {
  for (const errorMs of [600_000, -600_000]) {
    const placesWith = (change: Partial<NeighboursOptions>) => {
      const { pods, look } = scene({ ...change, clock: createCorrectedClock(NOW_MS, errorMs) });
      const addresses = POD.addresses.map((one) => ({ ...one, sinceMs: LISTED_MS + errorMs }));
      pods.apply({ changed: [{ ...POD, addresses }], forgotten: [] });
      return look();
    };
    const seen = (id: string, ip: string, ageMs: number) => ({
      ...instance(id, ip, ageMs),
      firstSeenMs: NOW_MS + errorMs,
    });
    const members = () => [{ ...member('x'), addressSinceMs: NOW_MS + errorMs }];
    t.strictSame(
      await placesWith({ members, instances: () => [seen('x', FORMER, 1_000)] }),
      [`${THEIRS} x`],
      `${errorMs} ms: our live instance is not taken for the other ring's`,
    );
    t.strictSame(
      await placesWith({
        members: () => [],
        instances: () => [seen('beats', THEIRS, 1_000), seen('our-dead', THEIRS, 21_000)],
      }),
      [`${THEIRS} beats`, `${THEIRS} x`],
      `${errorMs} ms: only the instance with a heartbeat is the pod's`,
    );
  }
});

t.test('a member that starts to answer after hours is found within five minutes', async (t) => {
  const clock = createFakeClock(NOW_MS);
  let isUp = false;
  let questions = 0;
  const answers = async (): Promise<boolean> => {
    questions++;
    return isUp;
  };
  const { look } = scene({ clock, respondsToName: answers });
  const lookFor = async (minutes: number): Promise<void> => {
    for (let ms = 0; ms < minutes * 60_000; ms += 10_000) {
      await clock.pass(10_000);
      await look();
    }
  };
  await lookFor(180);
  t.ok(questions < 50, `${questions} questions in three hours`);
  isUp = true;
  await lookFor(5);
  t.strictSame(await look(), [`${THEIRS} x`]);
});

t.test('the back-off starts again once a name was proven', async (t) => {
  const clock = createFakeClock(NOW_MS);
  let [named, running] = ['x', 'nobody'];
  const { look } = scene({
    clock,
    members: () => [member(named)],
    respondsToName: async ({ name }) => name === running,
  });
  const lookAfter = (ms: number) => clock.pass(ms).then(look);
  for (let i = 0; i < 10; i++) await lookAfter(3_600_000);
  running = 'x';
  t.strictSame(await lookAfter(3_600_000), [`${THEIRS} x`]);
  named = running = 'restarted';
  t.strictSame(await lookAfter(2_000), [`${THEIRS} restarted`, `${THEIRS} x`]);
});

t.test('a pod is probed only for a member that may be its own, and that is not named after a pod', async (t) => {
  for (const [name, change, pod] of [
    ['the member has left', { members: () => [{ ...member('x'), state: 'left' as const }] }, POD],
    ['it is named after the pod', { members: () => [member('pod-0')] }, POD],
    ["it is at the pod's previous address", { members: () => [member('x', FORMER)], mayBeOurs: () => false }, POD],
    [
      'the instance has left',
      { members: () => [], instances: () => [{ ...instance('x', THEIRS, 0), state: 'LEFT' as const }] },
      POD,
    ],
    ['the pod is ours', {}, { ...POD, isSelected: true, rings: ['ours'] }],
    [
      'the address has sent our label since',
      { mayBeOurs: (_: string, sinceMs?: number) => sinceMs !== undefined },
      POD,
    ],
  ] as const) {
    const { pods, asked, look } = scene(change);
    pods.apply({ changed: [pod], forgotten: [] });
    t.strictSame([await look(), asked], [[], []], name);
  }
});

t.test("a pod's table counts only if its sender responds to its name, and only for its own instances", async (t) => {
  const own = instance('own', THEIRS, 0);
  const instances = () => [own, instance('elsewhere', '10.0.0.8', 0), { ...own, id: 'left', state: 'LEFT' as const }];
  t.strictSame(await scene({ members: () => [], instances }).look(), [`${THEIRS} own`, `${THEIRS} x`]);
  t.strictSame(await scene({ members: () => [], instances, respondsToName: async () => false }).look(), []);
  t.strictSame(await scene({ instances }).look(), [`${THEIRS} x`], 'no table is read while a ping explains a member');
});

t.test('polls that overlap probe a pod once', async (t) => {
  const { asked, look } = scene({});
  await Promise.all([look(), look()]);
  t.strictSame(asked, ['x']);
});
