/** Which members block the retry of a join. join-veto.test.ts runs whole joins. */
import t from 'tap';
import { ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import { type JoinFacts, type RingHalf, vetoOfLateJoin } from '../../../../src/control/identity/repair/join-veto.ts';

const LISTED = '10.0.0.9';
const DEV = Buffer.from('dev');

/** The names `dev-*` were seen with the cluster label `dev`, and the names `odd-*` do not match `admit.names`. */
const FACTS: JoinFacts = {
  ownershipOf: (name) =>
    ownershipOf(
      { foreignLabel: name.startsWith('dev') ? DEV : undefined, isMisnamed: name.startsWith('odd') },
      undefined,
    ),
  isListed: (address) => address === LISTED,
  isAdmitted: () => true,
};

const addressOf = (name: string) => (name === 'dev-listed' ? LISTED : `address of ${name}`);

/** `instances` have the address of the member with the same name, or with the name after an `@`. */
function half(members: string, ...instances: readonly string[]): RingHalf {
  return {
    members: members.split(' ').map((name) => ({ name, address: addressOf(name), port: 7946 })),
    instances: instances.map((text) => {
      const [id = '', at = id] = text.split('@');
      return { key: 'ring', id, ip: addressOf(at) };
    }),
  };
}

t.test('a retry is blocked only by what it would spread to a half that is free of it', async (t) => {
  const cases: readonly [string, RingHalf, RingHalf, string | undefined][] = [
    ["a foreign member in the peer's half", half('app a b'), half('peer dev-0'), 'dev-0'],
    ['both halves have it', half('app dev-0'), half('peer dev-0'), undefined],
    ["it is in the app's half, which is not the larger one", half('app dev-0'), half('peer'), 'dev-0'],
    ["it is in the app's half, which is the larger one", half('app a dev-0'), half('peer'), undefined],
    ['it is at a listed address, so it may be our pod', half('app'), half('peer dev-listed'), undefined],
    ['a member with a wrong name', half('app'), half('peer odd-0'), 'odd-0'],
    ['a foreign instance at a lone peer', half('app'), half('peer', 'dev-0'), 'dev-0'],
    ['a foreign instance in the ring that a lone app joins', half('app'), half('peer a', 'dev-0'), undefined],
    ['the same, but the app is not alone', half('app b'), half('peer a', 'dev-0'), 'dev-0'],
    ['a foreign member in the ring that a lone app joins', half('app'), half('peer a dev-0'), 'dev-0'],
    ['an instance with a wrong name', half('app'), half('peer', 'odd-0'), 'odd-0'],
    ['the same, but our own instances have such names', half('app', 'odd-1@app'), half('peer', 'odd-0'), undefined],
  ];
  for (const [what, here, there, name] of cases) t.equal(vetoOfLateJoin(here, there, FACTS)?.name, name, what);
});

t.test("the label of the rejected join is not foreign, because the ring's label may be changing", async (t) => {
  const vetoWith = (label: string) =>
    vetoOfLateJoin(half('app'), half('peer dev-0'), FACTS, Buffer.from(label).toString('hex'))?.code;
  t.strictSame([vetoWith('dev'), vetoWith('other')], [undefined, 'foreign']);
});
