/**
 * Builds the verdict, which is the headline of the overview. A verdict combines the worst finding with a summary of
 * foreign traffic. Each ring has a verdict, and an overall verdict covers all rings of the process.
 */

import { spanText } from '../../../control/adoption/readiness/texts.ts';
import { FOREIGN_TUPLE_MS } from '../../../core/gossip/merge/foreign-table.ts';
import { lowestOf, type Stage } from '../../../core/policy/stage.ts';
import { type Finding, found, rowOf, worstFirst } from '../../findings/finding.ts';
import type { RingReading } from '../../findings/reading.ts';
import { isBroken } from '../../findings/row.ts';
import { healthyAt, nameList, sentences, some } from '../../findings/words.ts';
import type { ForeignTraffic, GatewayOverview, RingOverview, Verdict } from './model.ts';

/** The risk that remains at each stage. */
const OPEN = {
  observe: 'Foreign members are not blocked yet.',
  accept: 'Unlabelled foreign members could still join.',
  label: 'Unlabelled foreign members could still join.',
  enforce: '',
} as const;

const ALARMS_EXPIRE = `An alarm clears by itself, ${spanText(FOREIGN_TUPLE_MS)} after the last gossip about its member.`;

/**
 * Returns the headline of the first finding that has one. `findings` must be sorted by rank. This function also appends
 * the headlines of later findings at level `note`, because those headlines are shown nowhere else.
 */
export function headlineOf(findings: readonly Finding[]): Verdict {
  const [first, ...others] = findings.flatMap(({ code, level, headline }) =>
    headline ? { code, level, headline } : [],
  );
  if (first === undefined) throw new TypeError('expected at least one finding with a headline, but the ring has none');
  const more = others.map(({ level, headline }) => level === 'note' && headline.text);
  return { ...first.headline, text: sentences(first.headline.text, ...more), code: first.code };
}

export function ringVerdict(findings: readonly Finding[], ring: RingReading, knocks: ForeignTraffic): Verdict {
  const verdict = headlineOf(findings);
  const { kind } = verdict;
  if (kind === 'cut_off' || kind === 'merged' || verdict.code === 'idle') return verdict;
  const alarms = some(ring.alarms.length, 'merge alarm is still active', 'merge alarms are still active');
  const text = sentences(
    verdict.text,
    ring.alarms.length > 0 && `${alarms}, but no known foreign member is alive in the ring now. ${ALARMS_EXPIRE}`,
    (knocks.kind !== 'none' || kind === 'own') && knocks.text,
    kind === 'no_merge_seen' && verdict.code !== 'address_only' && knocks.kind !== 'let_in' && OPEN[ring.lowest.stage],
  );
  return { ...verdict, text };
}

/** The fields that `overallVerdict` needs from each ring. */
export type JudgedRing = Pick<RingOverview, 'cluster' | 'verdict' | 'knocks' | 'problems'> & { readonly stage: Stage };

/**
 * Returns one headline that summarises all rings. It also counts the pods without a fence, because the headlines of the
 * individual rings do not cover them.
 */
export function overallVerdict(all: readonly JudgedRing[], gateway: GatewayOverview | null): Verdict {
  const watched = all.filter(({ verdict }) => verdict.code !== 'opted_out' && verdict.code !== 'no_gossip');
  const [only = all[0], second] = watched;
  const none = headlineOf([found('nothing_fenced', gateway !== null)]);
  const verdict = second === undefined ? (only?.verdict ?? none) : severalRings(watched);
  const { waiting = 0, alone = 0 } = gateway?.counts ?? {};
  const text = sentences(
    verdict.text,
    waiting > 0 && `${some(waiting, 'pod is', 'pods are')} waiting for a fence.`,
    alone > 0 && `${some(alone, 'pod is', 'pods are')} skipped and left without a fence.`,
  );
  return { ...verdict, text };
}

function severalRings(rings: readonly JudgedRing[]): Verdict {
  const kind = worstRing(rings)?.verdict.kind ?? 'unsure';
  const worst = rings.filter(({ verdict }) => verdict.kind === kind);
  const names = nameList(worst.map(({ cluster }) => cluster));
  const part = `${worst.length} of ${rings.length} rings`;
  const isOne = worst.length === 1;
  const { head, text } = {
    cut_off: (isOne ? worst[0]?.verdict : undefined) ?? {
      head: `Members of ${part} are cut off`,
      text: `Check ${names} first.`,
    },
    merged: (isOne ? worst[0]?.verdict : undefined) ?? {
      head: `${part} have merged with another ring`,
      text: `Check ${names} first.`,
    },
    split: (isOne ? worst[0]?.verdict : undefined) ?? { head: `${part} are split`, text: `Check ${names} first.` },
    unsure: (isOne && rowOf(worst[0]?.verdict ?? {}).level === 'problem' ? worst[0]?.verdict : undefined) ?? {
      head: `${part} ${isOne ? 'needs' : 'need'} attention`,
      text: `Check ${names} first.`,
    },
    no_merge_seen: noMergeSeenIn(worst, rings.length),
    own: { head: allHealthy(rings), text: '' },
  }[kind];
  return {
    kind,
    head,
    text: sentences(text, !isBroken(kind) && knocksAt(rings)) || 'No unexpected senders.',
    short: head,
  };
}

function noMergeSeenIn(rings: readonly JudgedRing[], total: number): Pick<Verdict, 'head' | 'text'> {
  const names = nameList(rings.map(({ cluster }) => cluster));
  const part = `${rings.length} of ${total} rings`;
  if (rings.every(({ verdict }) => verdict.code === 'still_looking'))
    return { head: `Discovering the members of ${part}`, text: `The fences of ${names} have just started.` };
  if (rings.every(({ verdict }) => verdict.code === 'address_only'))
    return {
      head: `${part} ${rings.length === 1 ? 'is' : 'are'} protected by address only`,
      text: `The fences cannot read the gossip of ${names}.`,
    };
  return {
    head: `No merge seen in ${total} rings`,
    text: `Some members of ${names} are missing, or are not confirmed as yours.`,
  };
}

function allHealthy(rings: readonly JudgedRing[]): string {
  const all = `Gossip in ${rings.length === 2 ? 'both' : `all ${rings.length}`} rings is`;
  const enforced = rings.filter(({ stage }) => stage === 'enforce').length;
  if (enforced > 0 && enforced < rings.length)
    return `${all} healthy, and ${enforced} of them ${enforced === 1 ? 'is' : 'are'} fully protected`;
  return `${all} ${healthyAt(lowestOf(rings.map(({ stage }) => stage)) ?? 'observe')}`;
}

/**
 * If at most this many rings have foreign traffic, the summary describes each ring's traffic in full. Otherwise it only
 * names the rings.
 */
const TOLD_MAX = 2;

function knocksAt(rings: readonly JudgedRing[]): string {
  const knocked = rings.filter(({ knocks }) => knocks.kind !== 'none');
  if (knocked.length <= TOLD_MAX)
    return sentences(...knocked.map(({ cluster, knocks }) => `${cluster}: ${knocks.text}`));
  const at = (kind: ForeignTraffic['kind'], outcome: string) => {
    const names = knocked.filter(({ knocks }) => knocks.kind === kind).map(({ cluster }) => cluster);
    return names.length > 0 && `Traffic from unexpected senders was ${outcome} in ${nameList(names)}.`;
  };
  return sentences(at('let_in', 'allowed'), at('rejected', 'rejected'));
}

const KNOCKS_RANK = { let_in: 0, rejected: 1, none: 2 } as const;

/** The ring that most needs attention. */
export function worstRing<Ring extends Omit<JudgedRing, 'stage'>>(rings: readonly Ring[]): Ring | undefined {
  return rings.toSorted(
    (a, b) =>
      worstFirst(a.verdict, b.verdict) ||
      b.problems.length - a.problems.length ||
      KNOCKS_RANK[a.knocks.kind] - KNOCKS_RANK[b.knocks.kind],
  )[0];
}
