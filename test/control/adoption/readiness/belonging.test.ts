/** Who is ours, who is another cluster's, and of whom nobody knows. */
import t from 'tap';
import { belongingOf } from '../../../../src/control/adoption/readiness/belonging.ts';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { matches } from '../../../matches.ts';
import { fenceAt, NO_FENCE, NOW_MS, row, situation, WINDOW_MS } from './evidence-rows.ts';

const MEMBER: Parameters<typeof belongingOf>[0] = { app: false, foreignLabel: undefined, outside: undefined };
const OTHER_CLUSTER = { outcome: 'unknown', problem: 'other_cluster', atMs: NOW_MS } as const;

function judge(member: Partial<typeof MEMBER>, shown?: Partial<Evidence>): string {
  const silent = shown && row({ ownMs: 0, fence: undefined, ...shown });
  const { belongs, evidence } = belongingOf({ ...MEMBER, ...member }, silent, situation([]));
  return `${belongs}: ${evidence}`;
}

t.test('own by what it showed itself', async (t) => {
  matches(t, judge({ app: true }), /^own: .*behind this fence/);
  matches(t, judge({}, { fence: fenceAt('observe') }), /^own: Its fence/);
  matches(t, judge({}, { ownMs: NOW_MS - WINDOW_MS, fence: NO_FENCE }), /^own: .*label/);
});

t.test('foreign by the signs of the alarm, whatever it showed before', async (t) => {
  const foreignLabel = Buffer.from('dev\n');
  t.equal(judge({ foreignLabel }, { ownMs: NOW_MS }), 'foreign: It was seen under the label of dev\\x0a.');
  t.equal(judge({ foreignLabel }, { fence: OTHER_CLUSTER }), 'foreign: Its fence guards it for dev\\x0a.');
});

t.test('without evidence, or with evidence against it, nobody is own', async (t) => {
  matches(t, judge({}), /^unknown: Nothing was seen/);
  matches(t, judge({}, { admitted: true, inDns: true }), /^unknown: .*neither/);
  matches(t, judge({}, { ownMs: NOW_MS - WINDOW_MS - 1 }), /^unknown/);
  matches(t, judge({}, { ambiguous: true }), /^unknown: It shares/);
  matches(t, judge({}, { ownMs: NOW_MS, fence: OTHER_CLUSTER }), /^unknown: .*another cluster/);
  matches(t, judge({ outside: 'address' }, { ownMs: NOW_MS }), /^unknown: Its address/);
  matches(t, judge({ outside: 'name' }, { fence: fenceAt('enforce') }), /^unknown: Its name/);
});
