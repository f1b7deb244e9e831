/** Who is ours, who is another cluster's, and of whom nobody knows. */
import t from 'tap';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import {
  belongingOf,
  isAtForeignAddress,
  isForeignMember,
  ownershipLookup,
  ownershipOf,
} from '../../../../src/control/adoption/readiness/ownership.ts';
import { matches } from '../../../matches.ts';
import { fenceAt, NO_FENCE, NOW_MS, row, WINDOW_MS } from './evidence-rows.ts';

const MEMBER: Parameters<typeof ownershipOf>[0] = { app: false, foreignLabel: undefined, outside: undefined };
const OTHER_CLUSTER = { outcome: 'unknown', problem: 'other_cluster', atMs: NOW_MS } as const;

function judge(member: Partial<typeof MEMBER>, shown?: Partial<Evidence>): string {
  const silent = shown && row({ ownMs: 0, fence: undefined, ...shown });
  const { belongs, evidence } = belongingOf(ownershipOf({ ...MEMBER, ...member }, silent));
  return `${belongs}: ${evidence}`;
}

t.test('own by what it showed itself', async (t) => {
  matches(t, judge({ app: true }), /^own: .*own app/);
  matches(t, judge({}, { fence: fenceAt('observe') }), /^own: Its fence/);
  matches(t, judge({}, { ownMs: NOW_MS - WINDOW_MS, fence: NO_FENCE }), /^own: .*label/);
});

t.test('foreign by the signs of the alarm, whatever it showed before', async (t) => {
  const foreignLabel = Buffer.from('dev\n');
  t.equal(judge({ foreignLabel }, { ownMs: NOW_MS }), 'foreign: It appeared in gossip labelled dev\\x0a.');
  t.equal(judge({ foreignLabel }, { fence: OTHER_CLUSTER }), 'foreign: Its fence belongs to dev\\x0a.');
});

t.test('without evidence, or with evidence against it, nobody is own', async (t) => {
  matches(t, judge({}), /^unknown: No recent traffic/);
  matches(t, judge({}, { admitted: true, listed: true }), /^unknown: .*no fence was found/);
  matches(t, judge({}, { ownMs: NOW_MS - WINDOW_MS - 1 }), /^unknown/);
  matches(t, judge({}, { ambiguous: true }), /^unknown: It shares/);
  matches(t, judge({}, { ownMs: NOW_MS, fence: OTHER_CLUSTER }), /^unknown: .*another cluster/);
  matches(t, judge({ outside: 'address' }, { ownMs: NOW_MS }), /^unknown: Its address/);
  matches(t, judge({ outside: 'name' }, { fence: fenceAt('enforce') }), /^unknown: Its name/);
});

t.test("neither another ring's pod nor a former member has the alarm's proof", async (t) => {
  matches(t, judge({ isOtherPod: true }, { ownMs: NOW_MS }), /^unknown: .*another ring's pod/);
  matches(t, judge({ isOtherPod: true }, { fence: fenceAt('label') }), /^own/);
  matches(t, judge({ isFormer: true, outside: 'address' }, { fence: OTHER_CLUSTER }), /^unknown: It was a member/);
});

t.test('a step may cut off exactly those with a foreign label, and those that quarantine removes', async (t) => {
  const signs: Partial<Evidence>[] = [
    { foreignLabel: Buffer.from('dev') },
    { quarantined: true },
    { fence: OTHER_CLUSTER },
    { isOtherPod: true },
    { isFormer: true },
    { outside: 'address' },
    { isMisnamed: true },
    { ownMs: 0 },
  ];
  for (let bits = 0; bits < 2 ** signs.length; bits++) {
    const one = row(Object.assign({ fence: undefined }, ...signs.filter((_, i) => bits & (1 << i))));
    t.strictSame([isForeignMember(one), isAtForeignAddress(one)], [(bits & 0b11) > 0, (bits & 0b111) > 0]);
  }
});

t.test("a member's proof counts for its instance, and for no other member", async (t) => {
  const of = ownershipLookup(() => MEMBER, [row({ name: 'm-0123abcd' }), row({ name: 'gone', state: 'dead' })]);
  t.equal(of('m', '10.0.0.1').is, 'own');
  t.equal(of('m-0123abcd', '10.0.0.1', 7946).is, 'own');
  const others = [
    of('m', '10.0.0.2'),
    of('m', '10.0.0.1', 7946),
    of('m-0123abcd', '10.0.0.1', 7947),
    of('gone', '10.0.0.1'),
  ];
  for (const { is } of others) t.equal(is, 'unknown');
});
