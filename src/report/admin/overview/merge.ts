/** A merge as the overview tells it: which foreigners came in, which member brought them, and the steps of docs/oncall/merged-rings.md that part the rings. */

import type { Clock } from '../../../base/process/clock.ts';
import { groups } from '../../../base/process/group-by.ts';
import { foreignAmong } from '../../../control/ring/deviations.ts';
import { type ClusterRing, clusterRings, type GatewayState } from '../../../control/telemetry/gateway-state.ts';
import { tupleKey } from '../../../core/gossip/gossip.ts';
import { hashRingRows, pagesOf } from '../../../core/gossip/hash-ring-table.ts';
import type { MergeAlarm } from '../../../core/gossip/merge/alarms.ts';
import { mentionText, warningText } from '../../../core/gossip/merge/texts.ts';
import { escapeBytes, escapeText, shellWord } from '../../../core/protocol/codec/text.ts';
import { ANNOTATION_PREFIX } from '../../../inputs/kubernetes/pod.ts';
import type { RingReading } from '../../findings/reading.ts';
import { clustersOf, clustersOfInstances, foreignersIn } from '../../findings/reading.ts';
import { bounded, nameList, sentences, some, withFullStop } from '../../findings/words.ts';
import { time } from '../http.ts';
import type { Arrival, Merge, NextStep, RemedyStep } from './model.ts';

/** Arrivals, members of each, and warnings that are listed. */
const ROWS_MAX = 10;

const DATA_TEXT =
  "Data that was written during the merge stays where it went: what the other ring's ingesters took is in that ring's storage, and your queries no longer find it.";

const BEHIND_TEXT = 'Otherwise a dskit app there keeps your instances as dead ingesters, and its writes fail.';

const DOUBT_REMEDY: Merge['remedy'] = {
  head: 'Find out which cluster they belong to',
  text: 'A warning is a suspicion, and no proof of a merge.',
  steps: [
    { text: 'If they are yours, name them in the admission rules (admit).', code: null },
    { text: 'If they are not, part the rings as docs/oncall/merged-rings.md says.', code: null },
  ],
};

export function mergeOf(ring: RingReading, next: NextStep | null, gateway: GatewayState | undefined): Merge | null {
  const isGateway = gateway !== undefined;
  const foreigners = foreignersIn(ring);
  const keys = new Set(foreigners.map(({ member }) => tupleKey(member)));
  const alarms = ring.alarms.filter((alarm) => keys.has(tupleKey(alarm)));
  const together = groups(
    alarms,
    ({ broughtBy, foreign }) => `${mentionText(broughtBy)} ${escapeBytes(foreign.label)}`,
  );
  const arrivals = bounded(together, ROWS_MAX, (alarms) => showArrival(alarms, ring.clock));
  const warnings = bounded(ring.warnings, ROWS_MAX, (warning) => withFullStop(warningText(warning)));
  const instances = foreignAmong(ring.oddInstances);
  if (foreigners.length === 0 && instances.length > 0) {
    const pages = pagesOf([...new Set(instances.map(({ key }) => key))].flatMap((key) => hashRingRows(key)));
    const where = pages.length === 0 ? '' : ` Depending on the app and the hash ring, that is ${pages.join(' or ')}.`;
    const forget = { text: `Forget those that remain on the app's ring page.${where}`, code: null };
    return {
      certain: true,
      head: `${some(instances.length, 'foreign instance')} came in from ${clustersOfInstances(ring, instances)}`,
      arrivals,
      warnings,
      remedy: {
        head: 'Remove the foreign instances',
        text: `Their members are gone from this ring, as after the other ring has parted from it. From accept on, quarantine removes the instances within minutes. ${DATA_TEXT}`,
        steps: [quarantineStep(ring, isGateway), ...advanceStep(next), forget],
      },
    };
  }
  if (foreigners.length === 0) {
    if (warnings.total === 0) return null;
    return { certain: false, head: some(warnings.total, 'merge warning'), arrivals, warnings, remedy: DOUBT_REMEDY };
  }
  const all = clusterRings(gateway);
  const needsQuarantine = foreigners.some(({ member }) => ring.otherRingAt(member.address) === undefined);
  return {
    certain: true,
    head: `${some(foreigners.length, 'foreign member')} came in from ${clustersOf(foreigners)}`,
    arrivals,
    warnings,
    remedy: {
      head: 'Part the rings again',
      text: `No app is restarted. Your members list the foreigners as failed within a minute or two. ${DATA_TEXT} If the two were joined on purpose, give both one ${isGateway ? `${ANNOTATION_PREFIX}cluster` : 'cluster label'} instead.`,
      steps: [
        ...(specSteps(ring.id, all, needsQuarantine) ?? [quarantineStep(ring, isGateway), ...advanceStep(next)]),
        ...otherRingSteps(ring, next, all),
        causeStep(ring, alarms),
      ],
    },
  };
}

function showArrival(alarms: readonly [MergeAlarm, ...MergeAlarm[]], clock: Clock): Arrival {
  const [{ broughtBy, foreign }] = alarms;
  return {
    cluster: escapeBytes(foreign.label),
    members: bounded(alarms, ROWS_MAX, ({ name, address }) => ({ name: escapeText(name), address })),
    at: time(clock, broughtBy.atMs),
    text: `Brought by ${mentionText(broughtBy)}.`,
  };
}

/** Undefined unless an elected gateway moves the ring's fences. Foreigners that are not known pods need quarantine. */
function specSteps(
  id: string | undefined,
  all: readonly ClusterRing[],
  needsQuarantine = false,
): RemedyStep[] | undefined {
  const ring = all.find((one) => one.id === id && one.fenced > 0);
  if (ring?.object === undefined) return undefined;
  const patch = `{"spec": {"stage": "enforce"${needsQuarantine ? ', "quarantine": true' : ''}}}`;
  const code = `kubectl patch gossipring -n ${ring.object.namespace} ${ring.object.name} --type=merge -p '${patch}'`;
  const held = ring.findings?.find((one) => one.code === 'held_down');
  return [{ text: sentences(`Write a stage into the spec of ${ring.id}.`, held?.text ?? false), code }];
}

function quarantineStep({ cluster, fences, lowest, members }: RingReading, isGateway: boolean): RemedyStep {
  if (fences.every(({ config }) => config.quarantine)) {
    return { text: `Quarantine is on here. See that it is on at every other fence of ${cluster}.`, code: null };
  }
  if (isGateway) {
    const text = `Turn quarantine on: put this annotation on the pods of ${cluster}, or on their namespace (kubectl annotate).`;
    return { text, code: `${ANNOTATION_PREFIX}quarantine=on` };
  }
  const add = `Add this to the configuration of every fence of ${cluster}, which reads it again by itself.`;
  const namesOf = (isForeign: boolean) =>
    members.filter(({ belongs }) => (belongs === 'foreign') === isForeign).map(({ member }) => member.name);
  const pattern = lowest.config.names.length > 0 ? undefined : namePattern(namesOf(false), namesOf(true));
  if (pattern === undefined) {
    return { text: `${add} See that admit.cidrs or admit.names fits your members alone.`, code: 'quarantine: true' };
  }
  return {
    text: `${add} If the file already has an admit section, add names to that section. Check first that the pattern fits every name that you use.`,
    code: `admit:\n  names: ["${pattern}"]\nquarantine: true`,
  };
}

/**
 * A pattern that fits all of `ours` and none of `theirs`. It is the widest that ends at a separator, so that it cuts off as few of our future
 * members as it can, and it holds nothing that means something in YAML or in a pattern.
 */
export function namePattern(ours: readonly string[], theirs: readonly string[]): string | undefined {
  const [plain = ''] = /^[\w.-]*/.exec(ours[0] ?? '') ?? [];
  const prefix = Array.from(plain.matchAll(/[-._]/g), ({ index }) => plain.slice(0, index + 1)).find(
    (start) => !theirs.some((name) => name.startsWith(start)),
  );
  return prefix !== undefined && ours.every((name) => name.startsWith(prefix)) ? `${prefix}*` : undefined;
}

function advanceStep(next: NextStep | null): RemedyStep[] {
  if (next === null || next.to === 'enforce') return [];
  const text = sentences(
    `Then advance every fence to ${next.to}.`,
    next.to === 'accept' && 'When all are there, do the same for label.',
  );
  return [{ text, code: next.command }];
}

/** A ring that stays behind keeps our instances, and goes on writing to them. Only a gateway knows the other ring's name, and so its command. */
function otherRingSteps(ring: RingReading, next: NextStep | null, all: readonly ClusterRing[]): RemedyStep[] {
  const others = groups(foreignersIn(ring), (one) => ring.otherRingAt(one.member.address) ?? clustersOf([one]));
  const ours = `--ring ${shellWord(ring.id)}`;
  return others.slice(0, ROWS_MAX).flatMap((members) => {
    const name = ring.otherRingAt(members[0].member.address);
    const bySpec = specSteps(name, all);
    if (bySpec !== undefined) return bySpec.map((step) => ({ ...step, text: `${step.text} ${BEHIND_TEXT}` }));
    const hasCommand = name !== undefined && next?.to === 'accept' && next.command.includes(ours);
    return {
      text: `Do the same for ${name ?? clustersOf(members)} at its own fences, or have its team forget your instances on its ring page. Otherwise a dskit app there keeps them as dead ingesters, and its writes fail.`,
      code: hasCommand ? next.command.replace(ours, () => `--ring ${shellWord(name)}`) : null,
    };
  });
}

/** If our own app or a member of ours named the foreigners first, they had come in elsewhere. */
function causeStep({ members }: RingReading, alarms: readonly MergeAlarm[]): RemedyStep {
  const ours = new Set(members.filter(({ belongs }) => belongs === 'own').map(({ member }) => member.address));
  const bringers = alarms
    .filter(({ broughtBy: { by, peer } }) => by === 'peer' && !ours.has(peer.address))
    .map(({ broughtBy }) => broughtBy.peer.address);
  const text =
    bringers.length > 0
      ? `Fence the members that brought them, or raise their stage: ${nameList(bringers)}.`
      : 'Find who let them in: the fence with the oldest alarm saw it.';
  return { text, code: null };
}
