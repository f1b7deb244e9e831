import { readFileSync } from 'node:fs';
import t from 'tap';
import type { MemberFacts } from '../../../src/control/api/handover-facts.ts';
import type { LabelHandover } from '../../../src/control/api/summaries.ts';
import { decideHandover, type HandoverFacts } from '../../../src/report/handover/decide.ts';
import { lacks, matches } from '../../matches.ts';
import { member, RING } from './kit.ts';

const UNIQUE = `${RING}-0123abcd`;
const UNLABELLED = member('a', '');
const DONE = member('a', UNIQUE, UNIQUE);
const NAME = 'app.kubernetes.io/name';

function decide(members: readonly MemberFacts[], change: Partial<HandoverFacts> = {}): LabelHandover {
  const ring = { ring: RING, verdict: 'own', adoptsLabel: 'at_any_stage', seed: 'one' } as const;
  return decideHandover({ ...ring, members, unreported: [], podLabels: [], othersWith: () => [], ...change });
}

t.test('the recommended label is stable, differs between clusters, and fits memberlist', async (t) => {
  const labelOf = (change: Partial<HandoverFacts>) => decide([UNLABELLED], change).change?.label ?? '';
  matches(t, labelOf({}), /^tempo\.prod-[0-9a-f]{8}$/);
  t.equal(labelOf({}), labelOf({ adoptsLabel: 'at_observe' }));
  t.not(labelOf({}), labelOf({ seed: 'two' }));
  matches(t, labelOf({ ring: "a,b'$ ".repeat(60) }), /^[\w-]{1,255}$/);
  t.equal(labelOf({ adoptsLabel: 'never' }), RING);
  t.equal(labelOf({ adoptsLabel: 'never', othersWith: () => ['other'] }), labelOf({}));
});

t.test('the change is a value of the chart, which the manual lists too', async (t) => {
  const page = readFileSync(new URL('../../../docs/operate/labels.md', import.meta.url), 'utf8');
  const grafana = (name: string) => ({ [NAME]: name, 'app.kubernetes.io/part-of': 'memberlist' });
  const operated = {
    [NAME]: 'alertmanager',
    alertmanager: 'main',
    'app.kubernetes.io/managed-by': 'prometheus-operator',
  };
  const flagOf = (...podLabels: Record<string, string>[]) =>
    decide([UNLABELLED], { podLabels, adoptsLabel: 'never' }).change?.helmFlag;
  for (const [labels, word] of [
    [grafana('tempo'), 'tempo.structuredConfig.memberlist.cluster_label'],
    [grafana('loki'), 'loki.structuredConfig.memberlist.cluster_label'],
    [grafana('mimir'), 'mimir.structuredConfig.memberlist.cluster_label'],
    [{ [NAME]: 'grafana' }, "'grafana\\.ini.unified_alerting.ha_label'"],
    [{ [NAME]: 'pyroscope' }, "'pyroscope.extraArgs.memberlist\\.cluster-label'"],
    [{ [NAME]: 'alertmanager' }, "'extraArgs.cluster\\.label'"],
    [operated, 'alertmanager.alertmanagerSpec.clusterLabel'],
  ] as const) {
    t.equal(flagOf(labels, labels), `--set-string ${word}=${RING}`);
    t.ok(page.includes(`\`${word.replaceAll("'", '')}\``), word);
  }
  t.equal(flagOf({ [NAME]: 'tempo' }), undefined, "Tempo's operator");
  t.equal(flagOf(grafana('loki'), grafana('mimir')), undefined, 'two charts in one ring');
});

t.test('no setting is offered that an app does not have', async (t) => {
  for (const [labels, summary] of [
    [{ [NAME]: 'cortex' }, /Cortex up to 1\.21 cannot/],
    [{ app: 'weaviate' }, /Weaviate cannot/],
  ] as const) {
    const handover = decide([UNLABELLED], { podLabels: [{ [NAME]: 'mimir' }, labels] });
    matches(t, handover, { state: 'unsupported', summary });
    t.equal(handover.change, undefined);
  }
});

t.test('no change is offered unless its prerequisites hold', async (t) => {
  const cases: readonly [LabelHandover, RegExp][] = [
    [decide([UNLABELLED, { ...member('b', ''), stage: 'label' }]), /^Advance the ring to enforce/],
    [decide([{ ...UNLABELLED, whyUndetectable: 'of this' }]), /label of a cannot be checked, because of this/],
    [decide([UNLABELLED], { unreported: ['b'] }), /^No report for b\./],
    [decide([UNLABELLED], { verdict: 'merged' }), /not known to be healthy/],
    [decide([{ ...UNLABELLED, isIdle: true }]), /^No member gossips/],
    [decide([]), /^No member gossips/],
  ];
  for (const [handover, reason] of cases) {
    matches(t, handover, { state: 'needed', isHandedOver: false, reasons: [reason] });
    t.equal(handover.change, undefined);
  }
  const serf = decide([{ ...UNLABELLED, isSerf: true }]);
  matches(t, serf, { state: 'unsupported', summary: /Serf and Consul/ });
  t.equal(serf.change, undefined);
  t.equal(decide([{ ...DONE, isSerf: true }]).state, 'removable', 'an app that embeds Serf, and sets a label');
});

t.test('a rollout counts the members with the new label, however few they are', async (t) => {
  for (const old of ['', RING]) {
    const idle = { ...member('idle', ''), isIdle: true };
    const handover = decide([member('a', old), member('b', old), member('c', 'mine'), idle], { unreported: [] });
    matches(t, handover, { state: 'in_progress', done: 1, total: 3, reasons: [/not set yet in a and b\./] });
    t.equal(handover.change?.label, 'mine');
  }
  const hostile = decide([UNLABELLED, member('b', '$(x)\u001b')]);
  t.equal(hostile.change, undefined);
  matches(t, hostile.summary, /"\$\(x\)\\x1b"/);
});

t.test('the fences are removable only if nothing needs them', async (t) => {
  matches(t, decide([DONE]), { state: 'removable', done: 1, total: 1, reasons: [] });
  const other = { ...DONE, name: 'b' };
  const cases: readonly [LabelHandover, RegExp][] = [
    [decide([DONE, { ...other, verifiesLabel: false }]), /sent but not verified by b\./],
    [decide([DONE, { ...other, verifiesLabel: undefined }]), /verification is not confirmed for b\./],
    [decide([DONE, { ...other, unstoppedPeers: undefined }]), /fences of b are still checking/],
    [decide([DONE, { ...other, unstoppedPeers: ['10.0.0.9'] }]), /accept the same label: 10\.0\.0\.9\./],
    [decide([DONE, { ...other, appLabel: undefined }]), /No gossip has shown the label of b/],
    [decide([DONE, { ...other, whyUndetectable: 'of this' }]), /label of b cannot be checked/],
    [decide([DONE], { unreported: ['b'] }), /^No report for b\./],
    [decide([DONE], { othersWith: () => ['loki.logs'] }), /same label: loki\.logs\./],
    [decide([DONE], { verdict: 'no_merge_seen' }), /not known to be healthy/],
    [decide([DONE, member('b', UNIQUE)]), /translate the label to "tempo\.prod"\. Wait/],
    [decide([member('a', UNIQUE)], { adoptsLabel: 'at_observe' }), /observe --fleet --force --ring tempo\.prod$/],
  ];
  for (const [handover, reason] of cases) {
    matches(t, handover, { state: 'needed', isHandedOver: false, reasons: [reason] });
    t.equal(handover.change, undefined);
  }
  t.equal(decide([{ ...member('a', UNIQUE), stage: 'observe' }]).state, 'removable', 'observe translates nothing');
  const idle = { ...other, appLabel: undefined, isIdle: true };
  matches(t, decide([DONE, idle]), {
    state: 'idle_pods',
    isHandedOver: true,
    total: 1,
    reasons: [/cannot be checked: b\./],
  });
});

t.test("a chart's default label may exist in another cluster, so a unique one is offered", async (t) => {
  const change = { label: /^tempo\.prod-/, text: /^If a ring in another cluster/ };
  matches(t, decide([member('a', RING)]), { state: 'removable', summary: /cannot see other clusters/, change });
  lacks(t, decide([DONE]).summary, /other clusters/);
  t.equal(decide([DONE]).change, undefined);
});
