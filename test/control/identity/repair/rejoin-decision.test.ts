/** Every pair of halves that can be made of a few kinds of members and instances. */
import t from 'tap';
import { ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import type { HalfInstance, RingHalf } from '../../../../src/control/identity/repair/join-veto.ts';
import { type RejoinFacts, refusalOfRejoin } from '../../../../src/control/identity/repair/rejoin-decision.ts';
import type { Tuple } from '../../../../src/core/gossip/gossip.ts';
import { matches } from '../../../matches.ts';

const BOTH = [false, true];

/** What a fence may know of a member. */
const MEMBERS = BOTH.flatMap((isForeign) =>
  (['listed', 'cidr', 'outside'] as const).flatMap((place) => BOTH.map((isProven) => ({ isForeign, place, isProven }))),
);
type MemberKind = (typeof MEMBERS)[number];

/** The same of an instance: whether it has the name of a member of either half, and where it is. */
const INSTANCES = BOTH.flatMap((isForeign) =>
  (['nobody', 'here', 'there'] as const).flatMap((namesake) =>
    (['member', 'listed', 'cidr', 'outside', 'host name'] as const).map((place) => ({ isForeign, namesake, place })),
  ),
);
type InstanceKind = (typeof INSTANCES)[number] | 'none' | 'unreadable';

const NETS = { member: '10.0.0', listed: '10.0.1', cidr: '10.0.2', outside: '10.0.3' } as const;
const member = (name: string, address: string): Tuple => ({ name, address, port: 7946 });

/** A half of one sure member, one of the kind `other`, and an instance. */
function halfOf(side: 'here' | 'there', other: MemberKind, instance: InstanceKind) {
  const host = side === 'here' ? 1 : 2;
  const [sure, second] = [
    member(`${side}-0123abcd`, `${NETS.member}.${host}`),
    member(`${side}-2`, `${NETS[other.place]}.${10 + host}`),
  ];
  const foreign = other.isForeign ? [`${second.name} ${second.address}`] : [];
  const instances: HalfInstance[] = [];
  if (typeof instance === 'object') {
    const [id, ip] = [
      instance.namesake,
      instance.place === 'host name' ? undefined : `${NETS[instance.place]}.${host}`,
    ];
    instances.push({ key: 'ring', id, ip });
    if (instance.isForeign) foreign.push(`${id} ${ip}`);
  }
  const half: RingHalf = { members: [sure, second], instances: instance === 'unreadable' ? undefined : instances };
  return { half, foreign, proven: other.isProven ? [sure, second] : [sure] };
}

function factsOf(...halves: readonly Pick<ReturnType<typeof halfOf>, 'foreign' | 'proven'>[]): RejoinFacts {
  return {
    ownershipOf: (name, address) =>
      ownershipOf(
        { foreignLabel: undefined, isOtherPod: halves.some(({ foreign }) => foreign.includes(`${name} ${address}`)) },
        undefined,
      ),
    isListed: (address) => address.startsWith(NETS.listed),
    isAdmitted: (address) => !address.startsWith(NETS.outside),
    isVerifiedForRejoin: (one) => halves.some(({ proven }) => proven.includes(one)),
  };
}

const isSureMember = ({ isForeign, place, isProven }: MemberKind) => !isForeign && place !== 'outside' && isProven;

function isSureInstance(kind: InstanceKind): boolean {
  if (typeof kind === 'string') return kind === 'none';
  return !kind.isForeign && (kind.namesake !== 'nobody' || kind.place === 'member' || kind.place === 'listed');
}

t.test('halves are joined exactly if every member and instance of both is surely ours', async (t) => {
  const kinds = MEMBERS.flatMap((other) =>
    [...INSTANCES, 'none' as const, 'unreadable' as const].map((instance) => ({ other, instance })),
  );
  const sides = (side: 'here' | 'there') =>
    kinds.map((kind) => ({
      kind,
      isSure: isSureMember(kind.other) && isSureInstance(kind.instance),
      ...halfOf(side, kind.other, kind.instance),
    }));
  const wrong: unknown[] = [];
  const counts = { joined: 0, refused: 0 };
  const theres = sides('there');
  for (const here of sides('here')) {
    for (const there of theres) {
      const isJoined = refusalOfRejoin(here.half, there.half, [], factsOf(here, there)) === undefined;
      counts[isJoined ? 'joined' : 'refused']++;
      if (isJoined !== (here.isSure && there.isSure)) wrong.push({ here: here.kind, there: there.kind, isJoined });
    }
  }
  t.strictSame(wrong.slice(0, 3), []);
  t.strictSame(counts, { joined: 26 ** 2, refused: 384 ** 2 - 26 ** 2 });
});

const [A, B, C] = [member('a', '10.0.0.1'), member('b', '10.0.0.2'), member('c', '10.0.0.3')];
const alone = (one: Tuple, ...instances: HalfInstance[]): RingHalf => ({ members: [one], instances });

t.test('a member of a third half explains its old instance only if it is proven', async (t) => {
  const here = alone(A, { key: 'ring', id: 'c', ip: '10.0.3.9' });
  const refusal = (...proven: Tuple[]) => refusalOfRejoin(here, alone(B), [alone(C)], factsOf({ foreign: [], proven }));
  t.equal(refusal(A, B, C), undefined);
  matches(t, refusal(A, B), /^this half has the instance c in the hash ring ring\./);
});

t.test('two members of one name are a sign of two rings', async (t) => {
  const [first, twin] = [member('a\u001b', '10.0.0.1'), member('a\u001b', '10.0.0.2')];
  const facts = factsOf({ foreign: [], proven: [first, twin] });
  t.equal(
    refusalOfRejoin(alone(first), alone(twin), [], facts),
    'both halves have a member named a\\x1b, at different addresses',
  );
  t.equal(refusalOfRejoin(alone(first), alone(first), [], facts), undefined, 'halves may overlap');
});
