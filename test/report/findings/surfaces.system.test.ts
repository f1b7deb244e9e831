/** Generated facts go to every surface. Each must show exactly the signals and findings that the facts call for. */
import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as fc from 'fast-check';
import t from 'tap';
import { type Block, linesOf } from '../../../src/base/terminal/layout.ts';
import { draw, type Text } from '../../../src/base/terminal/text.ts';
import { formatReport } from '../../../src/commands/cli/check.ts';
import { exitCodeOf } from '../../../src/commands/cli/status/exit-code.ts';
import { gatewayParts } from '../../../src/commands/cli/status/gateway.ts';
import { summaryOf } from '../../../src/commands/cli/status/status.ts';
import { createChanges } from '../../../src/commands/cli/watch/changes.ts';
import { ringView } from '../../../src/commands/cli/watch/ring.ts';
import type { GatewayStatus } from '../../../src/control/api/status.ts';
import type { ReportedSignal } from '../../../src/control/api/summaries.ts';
import { STAGES, type Stage } from '../../../src/core/policy/stage.ts';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import type { RingOverview } from '../../../src/report/admin/overview/model.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { statusOf } from '../../../src/report/admin/status.ts';
import { isNotable } from '../../../src/report/findings/finding.ts';
import { SIGNAL_NAMES } from '../../../src/report/findings/signals/signal.ts';
import { FINDING_CODES, FINDINGS, type FindingCode } from '../../../src/report/findings/table.ts';
import { createMetrics } from '../../../src/report/metrics/metrics.ts';
import { FINDING_LOG_MS, logFindings } from '../../../src/report/verdict/log.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import * as mock from '../../commands/check/played-cluster.ts';
import { check } from '../../commands/check/run-check.ts';
import { interpolate, panelOf } from '../../deploy/dashboard.ts';
import { alertingFor, asOneGroup, testRules } from '../../deploy/promtool.ts';
import { requireTools } from '../../lab/tools.ts';
import { gatewayPod } from '../../modes/gateway/pods.ts';
import { EXPLAINED_PROPERTY } from '../../property.ts';
import { processOf } from '../admin/helpers.ts';
import { overNodes, overviewAt, RING, TROUBLES, type Trouble, troubledFence } from './scenes.ts';
import { ALL_SYMPTOMS, fenceWithSymptoms } from './symptoms.ts';

const stages = fc.constantFrom(...STAGES);
const troubles = fc.subarray(TROUBLES, { maxLength: 3 });
const seldom = fc.nat(3).map((n) => n === 3);

const codesOf = (findings: readonly { readonly code: string }[] = []) => findings.map(({ code }) => code);
const textOf = (lines: readonly Text[]) => lines.map((line) => draw(line)).join('\n');
const hasHeadline = (codes: readonly FindingCode[]) => codes.some((code) => FINDINGS[code].verdict !== undefined);

/** In the table's order, and with `isolated` exactly if there is no other headline. */
function completed(given: readonly (string | false)[]): [FindingCode, ...FindingCode[]] {
  const codes = FINDING_CODES.filter((code) => code !== 'isolated' && given.includes(code));
  return hasHeadline(codes) ? (codes as [FindingCode]) : ['isolated', ...codes];
}

/** What one fence should find. A merge hides its suspicion, and any fault hides that members are unproven. */
function expectedAt(stage: Stage, given: readonly Trouble[], isDoubted = false) {
  const hidden = [
    isDoubted && 'split',
    given.includes('merged') && 'merge_suspected',
    (isDoubted || given.includes('split') || given.includes('cut_off')) && 'partition_without_owner',
    (isDoubted || given.some((one) => ['cut_off', 'merged', 'split', 'merge_suspected'].includes(one))) &&
      'members_unproven',
  ];
  const shown = given.filter((one) => !hidden.includes(one));
  return completed([...shown, isDoubted && 'several_rings', stage !== 'enforce' && 'not_protected']);
}

async function loggedBy(state: ProcessState): Promise<string[]> {
  const [clock, codes] = [createFakeClock(), [] as string[]];
  const stop = logFindings(
    state,
    { info() {}, warn: ({ finding }: { finding: string }) => codes.push(finding) },
    clock,
  );
  await clock.pass(FINDING_LOG_MS.poll);
  await nextTurn();
  stop();
  return codes;
}

/** Checks what one process shows. `own` is what it finds itself, and `all` what stands in its ring. */
async function checkProcess(state: ProcessState, own: readonly FindingCode[], all: ReturnType<typeof completed>) {
  const [overview, status] = [await overviewAt(state), await statusOf(state)];
  const ring = overview.rings[0] as RingOverview;
  const { findings = [], verdict } = ring;
  assert.deepEqual(codesOf(findings.filter(isNotable)), all, 'the page');
  assert.deepEqual([verdict.code, overview.verdict.kind], [all[0], FINDINGS[all[0]].verdict], 'the headline');
  const ofFence = own.filter((code) => !hasHeadline([code]) && code !== 'partition_ring_unread');
  assert.deepEqual(codesOf(status.fences[0]?.findings?.filter(isNotable)), ofFence, 'the status as JSON');
  const logged = own.filter((code) => FINDINGS[code].level !== 'note' && !FINDINGS[code].isLoggedAtOnce);
  assert.deepEqual(await loggedBy(state), logged, 'the log');

  const printed = textOf(linesOf(summaryOf(status, overview, { admin: '' }).flat(), 10_000));
  const watched = textOf(createChanges()({ kind: 'overview', overview }));
  assert.ok(watched.includes(verdict.head), 'the headline of watch');
  for (const { code, level, text } of findings.slice(1)) {
    const sentence = code === 'node_silent' ? 'No response from n9' : text;
    // The status lists three problems, and counts the others.
    const isCounted = ring.problems.indexOf(text) >= 3 && printed.includes(' more; see --verbose');
    assert.equal(printed.includes(sentence) || isCounted, level !== 'note', `${code} in the status:\n${printed}`);
    assert.equal(watched.includes(sentence), level !== 'note', `${code} in watch:\n${watched}`);
  }
  return { ring, status, page: await createMetrics(state).render() };
}

function seriesOf(pages: readonly string[]) {
  return completed(pages.flatMap((page) => page.match(/(?<=^ringfence_finding\{.*code=")\w+(?=".* 1$)/gm) ?? []));
}

/** The metrics pages of the generated rings, once for each list of findings. */
const scraped = new Map<string, { pages: readonly string[]; codes: ReturnType<typeof completed> }>();

t.test('a sidecar', async (t) => {
  const property = fc.property(stages, troubles, async (stage, given) => {
    const expected = expectedAt(stage, given);
    const { page } = await checkProcess(processOf(troubledFence(stage, given)), expected, expected);
    assert.deepEqual(seriesOf([page]), expected, 'the metrics');
    scraped.set(`a sidecar: ${expected}`, { pages: [page], codes: expected });
  });
  await t.resolves(fc.assert(property, EXPLAINED_PROPERTY));
});

const COLUMN = {
  cut_off: 'CutOff',
  merged: 'Merged',
  split: 'Split',
  unsure: 'Unsure',
  no_merge_seen: 'NoMergeSeen',
  own: 'Isolated',
};

t.test('gateways on up to three nodes, and the object', async (t) => {
  const nodes = fc.array(troubles, { minLength: 1, maxLength: 3 });
  const property = fc.property(stages, nodes, seldom, seldom, async (stage, given, hasSilentNode, isDoubted) => {
    const fences = given.map((one, i) => troubledFence(stage, one, i));
    const { object, gateways } = await overNodes(fences, { hasSilentNode, isDoubted });
    const ofNodes = given.map((one) => expectedAt(stage, one, isDoubted));
    const all = completed([...ofNodes.flat(), hasSilentNode && 'node_silent']);
    const isUnowned = all.includes('partition_without_owner');
    const verdict =
      all[0] === 'partition_without_owner' ? 'PartitionWithoutOwner' : COLUMN[FINDINGS[all[0]].verdict ?? 'own'];
    const isBroken = ['CutOff', 'Merged', 'Split'].includes(verdict);
    assert.deepEqual([codesOf(object.allFindings), object.findings?.code, object.verdict], [all, all[0], verdict]);
    assert.equal(object.conditions[0]?.status, isBroken || hasSilentNode || isUnowned ? 'False' : 'True', 'Ready');
    const events = [
      isBroken && verdict,
      verdict === 'CutOff' && all.includes('merged') && 'Merged',
      isUnowned && 'PartitionWithoutOwner',
      all.includes('certificate_problem') && 'Certificate',
      all.includes('keys_wrong') && 'WrongKeys',
      all.includes('state_near_limit') && 'StateNearLimit',
    ];
    assert.deepEqual(
      eventsOf(undefined, object).map(({ reason }) => reason),
      events.filter(Boolean),
    );
    assert.deepEqual(eventsOf(object, object), []);

    const pages: string[] = [];
    for (const [i, state] of gateways.entries()) {
      const { ring, status, page } = await checkProcess(state, ofNodes[i] ?? [], all);
      assert.equal(ring.ladder.advice.kind, object.next?.readiness ?? 'top', 'the step on the page');
      assert.equal(status.gateway?.rings[0]?.next?.readiness, object.next?.readiness, 'the step in the status');
      pages.push(page);
    }
    assert.deepEqual(seriesOf(pages), all, 'the metrics');
    scraped.set(`gateways: ${all}`, { pages, codes: all });
  });
  await t.resolves(fc.assert(property, EXPLAINED_PROPERTY));
});

const statesOf = (signals: readonly ReportedSignal[] = []) => signals.map(({ name, state }) => `${name} ${state}`);
const screenOf = (blocks: readonly Block[]) => textOf(linesOf(blocks, 10_000));

/** Reads the states back from a terminal's text, and checks that it says what was seen and since when. */
function checkText(surface: string, text: string, signals: readonly ReportedSignal[]): void {
  const message = `${surface}:\n${text}`;
  const good = signals.filter(({ state }) => state === 'good');
  const summary = RegExp(`\\b(${good.length} good|${good.map(({ name }) => name).join(', ')}: good)`);
  assert.match(text, summary, message);
  for (const { name, state, since, text: seen = '' } of signals) {
    const [, printed = 'good', time] = RegExp(`${name}: (BAD|unknown) since (\\S+ \\S+) UTC`).exec(text) ?? [];
    const isUnmeasured = RegExp(`not measured: .*${name}|${name}[a-z, ]*: not measured`).test(text);
    assert.equal(isUnmeasured ? 'not_measured' : printed.toLowerCase(), state, `${name} in ${message}`);
    if (since === undefined) continue;
    assert.equal(`${time?.replace(' ', 'T')}Z`, since, message);
    const ownLine = text.split('\n').find((line) => RegExp(`${name}: (BAD|unknown) since`).test(line)) ?? '';
    for (const sentence of seen.split(/(?<=\.) /)) {
      const count = text.split(sentence).length - 1;
      assert.ok(ownLine.includes(sentence) ? count === 1 : count > 0, `${count} times "${sentence}" in ${message}`);
    }
  }
}

/** Checks the surfaces of one process, and returns its signals. */
async function checkSignals(state: ProcessState): Promise<readonly ReportedSignal[]> {
  const [overview, status] = [await overviewAt(state), await statusOf(state)];
  const ring = overview.rings[0] as RingOverview;
  const { signals = [], verdict } = ring;
  assert.deepEqual(
    signals.map(({ name }) => name),
    SIGNAL_NAMES,
  );
  checkText('status', screenOf([verdict.text, ...summaryOf(status, overview, { admin: '' }).flat()]), signals);
  checkText('watch', screenOf([verdict.text, ...ringView(ring, overview)]), signals);
  checkText('watch in a pipe', textOf(createChanges()({ kind: 'overview', overview })), signals);
  if (status.gateway !== undefined) {
    const parts = gatewayParts(status.gateway as GatewayStatus, [{ ring, fences: [], subtitle: '', detailFlags: '' }], {
      ring: undefined,
      said: overview.verdict,
      nowMs: 0,
    });
    checkText('status --verbose', screenOf([verdict.text, ...parts.flat()]), signals);
    assert.deepEqual(overview.gateway?.cluster?.rings.rows[0]?.signals, signals, 'the table of all rings');
  }
  const states = statesOf(signals);
  if (states.some((one) => one.endsWith(' bad'))) assert.equal(exitCodeOf(overview, {}), 2, 'the exit code');
  else assert.equal(exitCodeOf(overview, {}), states.includes('harm unknown') ? 4 : 0, 'the exit code');
  return signals;
}

t.test('every surface shows the same signals', async (t) => {
  const symptoms = fc.subarray(ALL_SYMPTOMS, { maxLength: 2 });
  const causes = fc.subarray<Trouble>(['cut_off', 'split', 'merged'], { maxLength: 1 });
  const nodes = fc.array(fc.record({ symptoms, causes }), { minLength: 1, maxLength: 2 });
  const pods = [...mock.ring('a', 2), mock.played(gatewayPod('node-1', { status: mock.READY }))];
  const property = fc.property(nodes, async (given) => {
    const fences = given.map((one, i) => fenceWithSymptoms(one.symptoms, one.causes, i));
    for (const fence of fences) await checkSignals(processOf(fence));
    const { object, gateways } = await overNodes(fences);
    const { signals = [] } = object;
    for (const gateway of gateways) assert.deepEqual(statesOf(await checkSignals(gateway)), statesOf(signals));

    const { metadata, status } = mock.ringObject('a', 'enforce') as { metadata: object; status: object };
    const report = await check(t, { pods, gossiprings: [{ metadata, status: { ...object, ...status } }] });
    assert.deepEqual(report.rings[0]?.signals, signals, 'check --json');
    checkText('check', screenOf(formatReport(report, undefined)), signals);
    const isFailing = statesOf(signals).some((one) => one.endsWith(' bad') || one === 'harm unknown');
    assert.equal(report.rings[0]?.verdict !== 'well', isFailing, "the check's verdict");
  });
  await t.resolves(fc.assert(property, { ...EXPLAINED_PROPERTY, numRuns: 100 }));
});

const PANEL = {
  cut_off: 'A member is cut off',
  merged: 'No: merged',
  split: 'No: split',
  unsure: 'Needs attention',
  no_merge_seen: 'No merge seen',
  own: 'Yes',
};

t.test('the alerts and the dashboard, by promtool', { skip: requireTools(['promtool']) }, async (t) => {
  const { expr, texts } = panelOf('Is my ring healthy?');
  t.ok(scraped.size > 100, `${scraped.size} rings`);
  const tests = [...scraped].map(([name, { pages, codes }]) => {
    const alerted = codes.filter((code) => code !== 'merge_suspected' || !codes.includes('merged'));
    const verdict = { labels: '{}', value: texts.indexOf(PANEL[FINDINGS[codes[0]].verdict ?? 'own']) };
    const panel = {
      expr: `# ${name}\nsum(${interpolate(expr, { cluster: name, ring: RING })})`,
      exp_samples: [verdict],
    };
    return alertingFor(name, pages, alerted, panel);
  });
  testRules(t, [asOneGroup(tests)]);
});
