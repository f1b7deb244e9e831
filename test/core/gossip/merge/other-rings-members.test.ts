/** The conditions under which a member list shows that our app has dialled another ring. */
import t from 'tap';
import { type Member, REAPED_MS } from '../../../../src/core/gossip/members.ts';
import { foreignMembersInTable } from '../../../../src/core/gossip/merge/other-rings-table.ts';

const NOW_MS = 1_000_000;
const addressOf = (host: number) => `10.0.0.${host}`;
const ours = (name: string, host: number, change: Partial<Member> = {}) =>
  ({
    name,
    address: addressOf(host),
    port: 7946,
    state: 'alive',
    admitted: true,
    addressSinceMs: 0,
    ...change,
  }) as Member;
const theirs = (name: string, host: number) => ours(name, host, { admitted: false, outside: 'address' });

/** Our app has dialled `dialled`, whose address now belongs to `heir`. */
const DIALLED = ours('dialled', 2);
const HEIR = ours('heir', 2, { addressSinceMs: NOW_MS - REAPED_MS });
const [OTHER, FOREIGN] = [ours('other', 3), theirs('foreign', 9)];

function accused(members: readonly Member[], names = ['heir', 'foreign'], host = 2) {
  const table = { peer: { address: addressOf(host), port: 7946 }, atMs: NOW_MS, names };
  return foreignMembersInTable(table, members).map(({ name }) => name);
}

t.test('only the members outside the allowlist are accused, in whichever order the members are known', async (t) => {
  t.strictSame(accused([DIALLED, HEIR, OTHER, FOREIGN]), ['foreign']);
  t.strictSame(accused([HEIR, DIALLED, OTHER, FOREIGN]), ['foreign']);
});

t.test('a single member, or a list from an unknown address, accuses nobody', async (t) => {
  t.strictSame(accused([DIALLED, OTHER, FOREIGN], ['foreign']), []);
  t.strictSame(accused([DIALLED, HEIR, OTHER, FOREIGN], undefined, 7), []);
});

t.test('the list must leave out an alive member of ours', async (t) => {
  for (const leftOut of [[], [ours('other', 3, { state: 'dead' })], [theirs('other', 3)]])
    t.strictSame(accused([DIALLED, HEIR, FOREIGN, ...leftOut]), []);
});
