/** The headline: is the ring isolated? For one ring, and for all rings of the process. */

import { hasForeignFence } from '../../../control/adoption/readiness/evidence.ts';
import { foreignAmong, type OddInstance } from '../../../control/ring/findings.ts';
import type { JudgedMember } from '../../../control/ring/members.ts';
import { isLiving } from '../../../core/gossip/members.ts';
import { whyText } from '../../../core/gossip/seals.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { escapeText, shellWord } from '../../../core/protocol/codec/text.ts';
import { clustersOf, clustersOfInstances, foreignersIn } from './merge.ts';
import type { GatewayOverview, Knocks, RingOverview, Verdict } from './model.ts';
import type { RingReading } from './reading.ts';
import { asSentence, figure, nameList, sentences, some } from './words.ts';

/** What a stage leaves open. */
const OPEN = {
  observe: 'Nothing keeps foreigners out yet.',
  accept: 'Foreigners without a label could still come in.',
  label: 'Foreigners without a label could still come in.',
  enforce: '',
} as const;

/** Gossip that goes past a fence comes first, because the fence then neither guards nor sees the ring. A merge or a split that it did see keeps its kind. */
export function ringVerdict(ring: RingReading, knocks: Knocks): Verdict {
  const seen = verdictOnGossip(ring, knocks);
  const [bypass] = ring.fences.flatMap(({ bypass }) => bypass ?? []);
  if (bypass === undefined) return seen;
  const isProven = seen.kind === 'merged' || seen.kind === 'split';
  return {
    kind: isProven ? seen.kind : 'unsure',
    head: `Gossip of ${ring.cluster} goes past its fence`,
    text: sentences(
      `The app advertises ${formatEndpoint(bypass.advertised)}.`,
      `Let it advertise ${bypass.fence}, or use a transparent fence (docs/hosts.md).`,
      isProven && `${seen.head}. ${seen.text}`,
    ),
    short: isProven ? seen.short : 'Gossip goes past the fence',
  };
}

function verdictOnGossip(ring: RingReading, knocks: Knocks): Verdict {
  const living = ring.members.filter(({ member }) => isLiving(member));
  const foreigners = foreignersIn(ring);
  if (foreigners.length > 0) return merged(ring, foreigners, living.length);
  const instances = foreignAmong(ring.oddInstances);
  if (instances.length > 0) return mergedInstances(ring, instances);
  const found =
    split(ring) ??
    doubted(ring, living) ??
    otherKey(ring) ??
    blind(ring, living) ??
    outsideRules(ring, living) ??
    unproven(ring, living) ??
    incomplete(ring, living) ??
    own(ring, living);
  const alarms = some(ring.alarms.length, 'merge alarm still stands', 'merge alarms still stand');
  const text = sentences(
    found.text,
    ring.alarms.length > 0 && `${alarms}, but no known foreigner is alive in the ring now.`,
    (knocks.kind !== 'none' || found.kind === 'own') && knocks.text,
    found.kind !== 'unsure' && found.kind !== 'split' && knocks.kind !== 'let_in' && OPEN[ring.lowest.stage],
  );
  return { ...found, text };
}

function merged({ cluster }: RingReading, foreigners: readonly JudgedMember[], total: number): Verdict {
  const [count, others] = [figure(foreigners.length), clustersOf(foreigners)];
  const isOne = foreigners.length === 1;
  return {
    kind: 'merged',
    head: `${cluster} has merged with ${others}`,
    text: `${count} of its ${some(total, 'member')} ${isOne ? 'belongs' : 'belong'} to ${others}.`,
    short: `Merged: ${count} of ${figure(total)} ${isOne ? 'is foreign' : 'are foreign'}`,
  };
}

/** A merge outlasts its members in dskit's rings, by which the apps route their data. */
function mergedInstances(ring: RingReading, instances: readonly OddInstance[]): Verdict {
  const keys = nameList(instances.map(({ key }) => escapeText(key)).sort());
  return {
    kind: 'merged',
    head: `${ring.cluster} has instances of ${clustersOfInstances(ring, instances)}`,
    text: `dskit lists ${idsOf(instances)} in ${keys}, so data may go to the wrong cluster.`,
    short: `Merged: ${some(instances.length, 'foreign instance')}`,
  };
}

/** Pods that may be several rings are no split ring, and must not be joined. */
function split(ring: RingReading): Verdict | undefined {
  if (ring.split === undefined || ring.doubt !== undefined) return undefined;
  const { here, apart } = ring.split;
  const names = nameList(here.map((name) => escapeText(name)));
  return {
    kind: 'split',
    head: `${ring.cluster} is split`,
    text: `In one half: ${names}. Running, but not in that half: ${whoAt(ring, apart)}. The command "ringfence rejoin --ring ${shellWord(ring.id)}" joins them.`,
    short: `Split: ${figure(here.length)} + ${figure(apart.length)}`,
  };
}

function unsure(head: string, text: string, short: string): Verdict {
  return { kind: 'unsure', head, text, short };
}

/** The verdict when there is a sign of a merge, but no proof. */
function doubted(
  { cluster, warnings, disputed, doubt }: RingReading,
  living: readonly JudgedMember[],
): Verdict | undefined {
  const warned = warnings.map(({ name }) => escapeText(name));
  const guarded = living.filter(({ shown }) => hasForeignFence(shown));
  const text = sentences(
    warned.length > 0 && `${nameList(warned)} ${new Set(warned).size === 1 ? 'does' : 'do'} not look like yours.`,
    guarded.length > 0 && `Another cluster's fence answers where gossip has ${namesOf(guarded)}.`,
    disputed.size > 0 &&
      `Gossip of ${nameList([...disputed.values()].sort())} also lists ${namesOf([...disputed.keys()])}, and nothing proves which ring is right.`,
  );
  if (text !== '') return unsure(`Foreign members may be in ${cluster}`, text, 'Foreign members may be in it');
  if (doubt === undefined) return undefined;
  return unsure(`${cluster} may be several rings`, asSentence(doubt), 'May be several rings');
}

/** The verdict when members cannot decrypt each other's gossip. */
function otherKey(ring: RingReading): Verdict | undefined {
  const { cluster, fences, otherKeys, lowest } = ring;
  const odd = fences.filter(({ hasOddApp }) => hasOddApp).map(({ config }) => config.name);
  if (odd.length > 0) {
    const text = `The keys of the fence ${nameList(odd)} decrypt the gossip of other members, but not that of its own app.`;
    return unsure(`An app of ${cluster} has the wrong gossip key`, text, 'An app has the wrong key');
  }
  if (otherKeys.length === 0) return undefined;
  const { keyFiles, reseal } = lowest.config.encryption;
  const who = whoAt(
    ring,
    otherKeys.map((address) => ({ address })),
  );
  return unsure(
    `The gossip key of ${who} does not fit ${cluster}`,
    `Such a member cannot join: ${whyText({ keys: keyFiles.length, reseal })}.`,
    `${some(otherKeys.length, 'member')} with another key`,
  );
}

const LOOKING = 'Still looking';

/** A fence that has just started knows little, which is no reason for doubt. */
function looking(cluster: string, text: string): Verdict {
  return { kind: 'no_merge_seen', head: `${LOOKING} at ${cluster}`, text, short: LOOKING };
}

/** The verdict when the members are not known. */
function blind({ cluster, fences }: RingReading, living: readonly JudgedMember[]): Verdict | undefined {
  if (living.length > 0 && fences.some(({ knowsMembers }) => knowsMembers)) return undefined;
  const unknown = (why: string) => unsure(`The members of ${cluster} are not known`, why, 'Members not known');
  const [unreadable] = fences.flatMap(({ whyUnreadable }) => whyUnreadable ?? []);
  if (unreadable !== undefined) return unknown(asSentence(unreadable));
  if (fences.some(({ inspects, warmingUp, hasWrongKeys }) => inspects && warmingUp && !hasWrongKeys)) {
    return looking(
      cluster,
      "The fence has just started. It learns the members from the app's next push/pull, usually within a minute.",
    );
  }
  const why = fences.some(({ inspects }) => inspects)
    ? 'No full member table was seen lately. It comes with the next push/pull between the app and another member.'
    : 'Inspection is off (limits.inspectBytesPerSecond: 0).';
  return unknown(why);
}

/** The verdict when members or dskit's instances break the admission rules, and no warning stands yet. */
function outsideRules({ cluster, oddInstances }: RingReading, living: readonly JudgedMember[]): Verdict | undefined {
  const members = living.filter(({ belongs, member }) => belongs === 'unknown' && member.outside !== undefined);
  const instances = oddInstances.filter(({ kind }) => kind === 'outside');
  const [what, who, count] =
    members.length > 0
      ? ['members', namesOf(members), members.length]
      : ['instances', idsOf(instances), instances.length];
  if (count === 0) return undefined;
  const text = `The admission rules do not name ${who}. For a new member of yours, this clears within admit.grace.`;
  return unsure(`${cluster} has ${what} outside of its rules`, text, `${figure(count)} outside of the rules`);
}

/** How long a newcomer usually takes to show its label or its fence, ms. */
const NEWCOMER_MS = 10_000;

/** The verdict when some members are not proven to belong. */
function unproven(
  { cluster, fences, lowest, nowMs }: RingReading,
  living: readonly JudgedMember[],
): Verdict | undefined {
  const unknown = living.filter(({ belongs }) => belongs === 'unknown');
  if (unknown.length === 0) return undefined;
  const who = `Of its ${some(living.length, 'member')}, ${namesOf(unknown)} showed neither the label nor a fence.`;
  // At enforce they were named under the ring's label, and not every join should put the ring in doubt.
  const areJoining =
    lowest.stage === 'enforce' && unknown.every(({ member }) => nowMs - member.firstSeenMs < NEWCOMER_MS);
  if (!areJoining && fences.every(({ warmingUp }) => warmingUp)) {
    return looking(cluster, `${who} The fence has just started: look again in a minute.`);
  }
  if (!areJoining && !fences.some(({ hasIdentityRules }) => hasIdentityRules)) {
    const text = `${who} Say who belongs: admit.dns, admit.pods, admit.cidrs or admit.names.`;
    return unsure(`Nobody can tell whether ${cluster} is isolated`, text, 'Nobody can tell');
  }
  return noMergeSeen(
    cluster,
    living,
    sentences(who, !areJoining && 'A foreigner that matches the admission rules would look the same.'),
  );
}

/** The verdict when every member belongs, but some are missing, or instances are left over. Both are usual during a rollout. */
function incomplete(ring: RingReading, living: readonly JudgedMember[]): Verdict | undefined {
  const { cluster, missing, oddInstances } = ring;
  const text = sentences(
    missing.length > 0 && `Listed, but not in the ring: ${whoAt(ring, missing)}.`,
    oddInstances.length > 0 && `In dskit's rings without a living member: ${idsOf(oddInstances)}.`,
  );
  return text === '' ? undefined : noMergeSeen(cluster, living, text);
}

function noMergeSeen(cluster: string, { length }: readonly JudgedMember[], text: string): Verdict {
  const short = `No merge seen, ${some(length, 'member')}`;
  return { kind: 'no_merge_seen', head: `No merge seen in ${cluster}`, text, short };
}

function own({ cluster }: RingReading, { length }: readonly JudgedMember[]): Verdict {
  return { kind: 'own', head: `${cluster} is isolated`, text: '', short: `Isolated, ${some(length, 'member')}` };
}

function namesOf(members: readonly JudgedMember[]): string {
  return nameList(members.map(({ member }) => escapeText(member.name)).sort());
}

function idsOf(instances: readonly OddInstance[]): string {
  return nameList(instances.map(({ id }) => escapeText(id)).sort());
}

/** "node-3 (10.0.0.3) and 10.0.0.4". */
function whoAt(
  { podNameAt }: RingReading,
  members: readonly { readonly name?: string | undefined; readonly address: string }[],
): string {
  const texts = members.map(({ name, address }) => {
    const shown = name === undefined ? podNameAt(address) : escapeText(name);
    return shown === undefined ? address : `${shown} (${address})`;
  });
  return nameList(texts.sort());
}

/** What the verdict on several rings needs of each. */
export type JudgedRing = Pick<RingOverview, 'cluster' | 'verdict' | 'knocks' | 'problems'>;

/** Of all rings together. It names pods without a fence, because no ring speaks for them. */
export function overallVerdict(rings: readonly JudgedRing[], gateway: GatewayOverview | null): Verdict {
  const [only, second] = rings;
  const none = unsure(`No ${gateway === null ? 'member' : 'pod of this node'} has a fence`, '', 'No fence');
  const found = second === undefined ? (only?.verdict ?? none) : severalRings(rings);
  const { waiting = 0, alone = 0 } = gateway?.counts ?? {};
  const text = sentences(
    found.text,
    waiting > 0 && `${some(waiting, 'pod waits', 'pods wait')} for a fence.`,
    alone > 0 && `${some(alone, 'pod is', 'pods are')} left without a fence.`,
  );
  return { ...found, text };
}

function severalRings(rings: readonly JudgedRing[]): Verdict {
  const kind = worstRing(rings)?.verdict.kind ?? 'unsure';
  const worst = rings.filter(({ verdict }) => verdict.kind === kind);
  const names = nameList(worst.map(({ cluster }) => cluster));
  const [part, isOne] = [`${worst.length} of ${rings.length} rings`, worst.length === 1];
  const { head, text } = {
    merged: (isOne ? worst[0]?.verdict : undefined) ?? {
      head: `${part} have merged with another`,
      text: `Look at ${names} first.`,
    },
    split: (isOne ? worst[0]?.verdict : undefined) ?? { head: `${part} are split`, text: `Look at ${names} first.` },
    unsure: { head: `${part} ${isOne ? 'is' : 'are'} in doubt`, text: `Look at ${names} first.` },
    no_merge_seen: worst.every(({ verdict }) => verdict.short === LOOKING)
      ? { head: `${LOOKING} at ${part}`, text: `The fences of ${names} have just started.` }
      : {
          head: `No merge seen in ${rings.length} rings`,
          text: `Not every member of ${names} is known to belong, or to be there.`,
        },
    own: { head: `${rings.length === 2 ? 'Both' : `All ${rings.length}`} rings are isolated`, text: '' },
  }[kind];
  return {
    kind,
    head,
    text: sentences(text, kind !== 'merged' && kind !== 'split' && knocksAt(rings)) || 'Nobody knocks.',
    short: head,
  };
}

/** Rings whose knocks are told in full; more are only named. */
const TOLD_MAX = 2;

function knocksAt(rings: readonly JudgedRing[]): string {
  const knocked = rings.filter(({ knocks }) => knocks.kind !== 'none');
  if (knocked.length <= TOLD_MAX)
    return sentences(...knocked.map(({ cluster, knocks }) => `At ${cluster}, ${knocks.text}`));
  const at = (kind: Knocks['kind'], outcome: string) => {
    const names = knocked.filter(({ knocks }) => knocks.kind === kind).map(({ cluster }) => cluster);
    return names.length > 0 && `Those who knocked at ${nameList(names)} were ${outcome}.`;
  };
  return sentences(at('let_in', 'let in'), at('rejected', 'turned away'));
}

const VERDICT_RANK = { merged: 0, split: 1, unsure: 2, no_merge_seen: 3, own: 4 } as const;

/** The lower, the worse. A kind of a later release counts as a doubt. */
export function verdictRank(kind: string): number {
  return VERDICT_RANK[isVerdictKind(kind) ? kind : 'unsure'];
}

export function isVerdictKind(kind: string): kind is Verdict['kind'] {
  return Object.hasOwn(VERDICT_RANK, kind);
}

const KNOCKS_RANK = { let_in: 0, rejected: 1, none: 2 } as const;

/** The ring that most needs attention. */
export function worstRing<Ring extends JudgedRing>(rings: readonly Ring[]): Ring | undefined {
  return rings.toSorted(
    (a, b) =>
      VERDICT_RANK[a.verdict.kind] - VERDICT_RANK[b.verdict.kind] ||
      b.problems.length - a.problems.length ||
      KNOCKS_RANK[a.knocks.kind] - KNOCKS_RANK[b.knocks.kind],
  )[0];
}
