import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import { found } from '../../../src/report/findings/finding.ts';
import { processFindings } from '../../../src/report/findings/of-process.ts';
import { VERDICT_KINDS } from '../../../src/report/findings/row.ts';
import { FINDINGS } from '../../../src/report/findings/table.ts';
import { FINDING_LOG_MS, logFindings } from '../../../src/report/verdict/log.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { matches } from '../../matches.ts';
import { reportedFence, reportedRing } from '../../modes/leader/reports.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { objectOf, overNodes, overviewAt, RING, SILENT, troubledFence } from './scenes.ts';

const well = () => troubledFence('enforce', []);
const ANSWERS = { ...SILENT, isFresh: true, whyUnresponsive: undefined };

t.test('a worse verdict has a higher rank, and whatever needs a person has a remedy', async (t) => {
  const ranks = Object.values(FINDINGS).flatMap(({ verdict }) => (verdict ? VERDICT_KINDS.indexOf(verdict) : []));
  t.strictSame(ranks, ranks.toSorted());
  t.strictSame(
    Object.entries(FINDINGS).filter(([, { level, remedy }]) => level !== 'note' && !remedy),
    [],
  );
});

t.test('a step that only another node objects to is not safe on the page', async (t) => {
  const { gateways } = await overNodes([troubledFence('observe', []), troubledFence('observe', ['objects'], 1)], {
    hasSilentNode: true,
  });
  const [here, there] = await Promise.all(gateways.map(overviewAt));
  matches(t, here?.rings[0]?.ladder, {
    advice: { kind: 'unsafe', text: /on another node/ },
    next: {
      against: {
        rows: [
          { cuts: true, text: /^vm-1 10\.7\.0\.1/ },
          { cuts: false, text: /^No response from n9/ },
        ],
      },
    },
  });
  t.equal(there?.rings[0]?.ladder.advice.text, 'Advancing would cut off vm-1.');
});

t.test("the page names the label that gets in, also if that is not the ring's name", async (t) => {
  const { rings } = await overviewAt(processOf(changed(well(), { config: { label: Buffer.from('tempo') } })));
  t.strictSame(
    [rings[0]?.id, rings[0]?.ladder.advice.text],
    [RING, 'Only gossip with the cluster label tempo is allowed.'],
  );
});

t.test('a ring that has opted out is not in doubt, and one that merely lacks its fences is', async (t) => {
  const beside = async (hasOptedOut: boolean) => {
    const other = objectOf([ANSWERS], { ring: 'loki', hasOptedOut });
    const [overview] = await Promise.all((await overNodes([well()], { others: [other] })).gateways.map(overviewAt));
    return [other.verdict, overview?.verdict.head];
  };
  t.strictSame(await beside(true), ['OptedOut', 'Gossip in tempo.prod is healthy and protected']);
  t.strictSame(await beside(false), ['Unsure', '1 of 2 rings needs attention']);
});

t.test('replicas that run without gossip are no finding, once every node says so', async (t) => {
  const idle = { ...ANSWERS, isIdle: true };
  matches(t, objectOf([idle, idle]), { verdict: 'NoGossip', allFindings: [{ level: 'note' }] });
  t.equal(objectOf([idle, ANSWERS]).verdict, 'Unsure');
});

t.test('a leader is missed only where the chart has installed the gateways', async (t) => {
  const at = (change: object) => processFindings({ ...processOf(well()), gateway: gatewayState(change) });
  t.strictSame(at({}), []);
  matches(t, at({ cluster: () => ({ why: 'the CRD is missing' }) }), [{ code: 'no_leader', text: /CRD is missing/ }]);
});

t.test('answers of other releases', async (t) => {
  const { nodes } = await overNodes([well()]);
  const beside = (change: object) =>
    objectOf([...nodes, { ...ANSWERS, report: reportedRing([reportedFence('a', { stage: 'enforce' })], change) }]);
  const earlier = beside({ verdict: { kind: 'merged', head: 'It has merged', text: '', short: '' } });
  t.strictSame(
    [earlier.verdict, earlier.allFindings?.[0]?.code],
    ['Merged', 'merged'],
    'a verdict without a code counts',
  );
  const later = { code: 'constructor', level: 'problem', text: 'A later release has found something.' };
  matches(t, beside({ findings: [later] }).allFindings, [{ code: 'isolated' }, later]);
});

t.test('the log tells a problem when it appears, again after ten minutes, and when it has ended', async (t) => {
  const [clock, lines, failed] = [createFakeClock(), [] as object[], ['10.0.0.8']];
  const state = processOf(changed(well(), { adoption: { joinsWithoutKeys: () => failed } }));
  const stop = logFindings(
    state,
    { info: (fields) => lines.push(fields), warn: (fields) => lines.push(fields) },
    clock,
  );
  const linesWithin = async (ms: number) => {
    for (let left = ms; left > 0; left -= FINDING_LOG_MS.poll) await clock.pass(FINDING_LOG_MS.poll).then(nextTurn);
    return lines.splice(0);
  };
  const line = { fence: 'prod-0', finding: 'join_needs_keys', ring: RING };
  t.strictSame(await linesWithin(FINDING_LOG_MS.repeat), [line]);
  t.strictSame(await linesWithin(60_000), [line]);
  failed.pop();
  t.strictSame(await linesWithin(60_000), [{ ended: 'join_needs_keys', ring: RING }]);
  stop();
  t.equal(clock.planned(), 0);
});

t.test('an Event comes once for a finding', async (t) => {
  const reasons = (...change: Parameters<typeof eventsOf>) => eventsOf(...change).map(({ reason }) => reason);
  const expiredAt = async (pod: number) =>
    (await overNodes([troubledFence('enforce', ['certificate_problem'], pod)])).object;
  const [{ nodes, object }, first, second] = [await overNodes([well()]), await expiredAt(0), await expiredAt(1)];
  t.strictSame([reasons(object, first), reasons(first, second)], [['Certificate'], []]);
  const pending = (text: string) => objectOf(nodes, { gatewayProblems: [found('gateway_pending', text, 'n1')] });
  t.strictSame(reasons({ ...object, allFindings: undefined }, pending('It waits.')), ['Gateways']);
  t.strictSame(reasons(pending('An older one guards it.'), pending('None is ready.')), ['Gateways']);
});

t.test('problems beyond the bound are counted', async (t) => {
  const notReady = () => Array.from({ length: 15 }, (_, i) => `reason ${i}`);
  const { rings } = await overviewAt({ ...processOf(well()), notReady });
  matches(t, rings[0]?.problems, { length: 11, 10: 'And 5 more of this kind.' });
});
