/**
 * Random rings of members whose label modes, fences and stages are known, and the evidence that a fence may have of them: partial, stale,
 * lying by omission. What is true goes through the real `decide`, so that whom a step cuts does not depend on what readiness thinks.
 */

import type { Evidence, FenceReport, ProbeLeg } from '../../../../src/control/adoption/readiness/evidence.ts';
import { labellingSince } from '../../../../src/control/adoption/readiness/fully-fenced.ts';
import type { Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { createSnapshot, type Direction, decide, type Snapshot } from '../../../../src/core/policy/decide.ts';
import {
  type LabelMode,
  type LabelModes,
  needsTranslation,
  STAGES,
  type Stage,
  type Takes,
} from '../../../../src/core/policy/stage.ts';
import {
  dnsRow,
  fenceAt,
  LEG,
  NO_FENCE,
  NOW_MS,
  probe,
  row,
  SECOND_MS,
  situation,
  WINDOW_MS,
} from './evidence-rows.ts';

/** A member of ours as it is. */
export interface Truth {
  readonly address: string;
  readonly fenced: boolean;
  readonly sends: LabelMode;
  readonly takes: Takes;
  /** Of its fence. */
  readonly stage: Stage;
  readonly admitted: boolean;
  /** It sent the own label a while ago, and its last frames before now carried none. */
  readonly rolledBack: boolean;
}

export interface Model {
  readonly labelModes: LabelModes;
  readonly stage: Stage;
  readonly truths: readonly Truth[];
  readonly situation: Situation;
  /** Nothing is left out or stale. */
  readonly complete: boolean;
}

/** Numbers of one seed (mulberry32). */
export class Dice {
  #state: number;
  constructor(seed: number) {
    this.#state = seed >>> 0;
  }
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let z = this.#state;
    z = Math.imul(z ^ (z >>> 15), z | 1);
    z ^= z + Math.imul(z ^ (z >>> 7), z | 61);
    return ((z ^ (z >>> 14)) >>> 0) / 2 ** 32;
  }
  chance(share: number): boolean {
    return this.next() < share;
  }
  pick<T>(list: readonly T[]): T {
    return list[Math.floor(this.next() * list.length)] as T;
  }
}

const snapshots = new Map<string, Snapshot>();

function snapshotOf(stage: Stage, { sends, takes, wire }: LabelModes): Snapshot {
  const key = `${stage} ${sends} ${takes} ${wire}`;
  const known =
    snapshots.get(key) ?? createSnapshot({ stage, sends, takes, wire, unterminatedTls: 'reject', shield: true });
  snapshots.set(key, known);
  return known;
}

interface Side extends LabelModes {
  /** Undefined: no fence. */
  readonly stage: Stage | undefined;
  readonly admitsOther: boolean;
  readonly proven: boolean;
}

/** What a frame carries behind the fence of `side`; undefined when it is rejected. */
function through(side: Side, direction: Direction, state: LabelMode): LabelMode | undefined {
  if (side.stage === undefined) return state;
  const view = { admitted: side.admitsOther, proven: side.proven, foreign: false };
  const { verdict, rewrite } = decide({ direction, state }, view, snapshotOf(side.stage, side));
  if (verdict === 'reject') return undefined;
  return rewrite === 'keep' ? state : rewrite === 'add' ? 'own' : 'none';
}

function arrives(from: Side, to: Side): boolean {
  const wire = through(from, 'outbound', from.sends);
  const seen = wire === undefined ? undefined : through(to, 'inbound', wire);
  return seen !== undefined && (to.takes === 'any' || to.takes === seen);
}

function sideOf(truth: Truth, wire: LabelMode): Side {
  const { sends, takes, fenced, stage } = truth;
  return { sends, takes, wire, stage: fenced ? stage : undefined, admitsOther: true, proven: true };
}

function oursAt(
  stage: Stage,
  { labelModes, situation: { evidence } }: Pick<Model, 'labelModes' | 'situation'>,
  truth: Truth,
): Side {
  const known = evidence.find(({ address }) => address === truth.address);
  const proven = known !== undefined && known.ownMs > 0 && NOW_MS - known.ownMs <= WINDOW_MS;
  return { ...labelModes, stage, admitsOther: truth.admitted, proven };
}

/** Which ways a member loses frames with our fence at `stage`: "out" what we send it, "in" what it sends us. */
function losses(stage: Stage, model: Model, truth: Truth): { readonly out: boolean; readonly in: boolean } {
  const [us, them] = [oursAt(stage, model, truth), sideOf(truth, model.labelModes.wire)];
  return { out: !arrives(us, them), in: !arrives(them, us) };
}

/** Addresses that lose frames at `to` which they did not lose before. */
export function newlyCut(to: Stage, model: Model): Set<string> {
  const cut = model.truths.filter((truth) => {
    const [before, after] = [losses(model.stage, model, truth), losses(to, model, truth)];
    return (after.out && !before.out) || (after.in && !before.in);
  });
  return new Set(cut.map(({ address }) => address));
}

/** Addresses that lose frames at `to` at all. */
export function cutAt(to: Stage, model: Model): Set<string> {
  const cut = model.truths.filter((truth) => {
    const after = losses(to, model, truth);
    return after.out || after.in;
  });
  return new Set(cut.map(({ address }) => address));
}

/** What it puts on the wire now. */
function spoken(truth: Truth, wire: LabelMode): LabelMode {
  return through(sideOf(truth, wire), 'outbound', truth.sends) ?? truth.sends;
}

/** A ring, and what a fence knows of it. */
export function drawModel(dice: Dice): Model {
  const wire: LabelMode = dice.chance(0.75) ? 'none' : 'own';
  const labelModes = drawLabelModes(dice, wire);
  const stage = dice.pick(needsTranslation(labelModes) ? STAGES.slice(1) : STAGES);
  const bad = dice.pick([0, 0.1, 0.5]);
  const missing = dice.pick([0, 0, 0.1, 0.4]);
  const good = dice.pick(STAGES);
  const truths = Array.from({ length: 1 + Math.floor(dice.next() * 4) }, (_, i) =>
    drawTruth(dice, `10.0.0.${i + 1}`, wire, dice.chance(bad) ? dice.pick(STAGES) : good, bad),
  );
  const flags = drawFlags(dice, missing);
  const rows = truths.flatMap((truth) => drawRow(dice, truth, { wire, missing, flags }) ?? []);
  return {
    labelModes,
    stage,
    truths,
    situation: situation(rows, { stage, labelModes, ...flags }),
    complete: missing === 0 && !truths.some(({ rolledBack }) => rolledBack),
  };
}

/**
 * The same ring as pods that nothing else is admitted beside. The fence has watched for a minute or so, and those that send the label now sent none before
 * their fences' steps.
 */
export function asYoungPods(dice: Dice, model: Model): Model {
  const { evidence } = model.situation;
  const earlier = { count: 14, sinceMs: NOW_MS - 90 * SECOND_MS, lastMs: NOW_MS - 40 * SECOND_MS };
  // A pod that gossip does not name is listed all the same.
  const rows = model.truths.map(({ address, admitted }) => {
    const known = evidence.find((one) => one.address === address) ?? dnsRow({ address });
    // One that sends no label may have been silent for a while, or for all the time that the fence has watched.
    const unlabelled = dice.pick([known.unlabelled ?? earlier, earlier, undefined]);
    return { ...known, admitted, listed: admitted, unlabelled };
  });
  const watchedSinceMs = NOW_MS - dice.pick([10, 90, 90]) * SECOND_MS;
  const young = {
    evidence: rows,
    watchedSinceMs,
    admitsOnlyPods: true,
    labellingSinceMs: labellingSince(undefined, rows),
  };
  return { ...model, complete: false, situation: { ...model.situation, ...young } };
}

function drawLabelModes(dice: Dice, wire: LabelMode): LabelModes {
  if (dice.chance(0.6)) return { sends: wire, takes: wire, wire };
  return { sends: dice.pick(['none', 'own']), takes: dice.pick(['none', 'own', 'any']), wire };
}

function drawTruth(dice: Dice, address: string, wire: LabelMode, wanted: Stage, bad: number): Truth {
  const fenced = !dice.chance(bad);
  const { sends, takes } = fenced
    ? drawLabelModes(dice, wire)
    : dice.pick(BARE.filter((bare) => wire === 'none' || bare.sends === 'own'));
  const stage = wanted === 'observe' && needsTranslation({ sends, takes, wire }) ? 'accept' : wanted;
  const draft = { address, fenced, sends, takes, stage, admitted: !dice.chance(bad / 2), rolledBack: false };
  return { ...draft, rolledBack: spoken(draft, wire) === 'none' && dice.chance(bad / 2) };
}

/** Before labels, native and strict, native without verification, before labels without verification. */
const BARE = [
  { sends: 'none', takes: 'none' },
  { sends: 'own', takes: 'own' },
  { sends: 'own', takes: 'any' },
  { sends: 'none', takes: 'any' },
] as const satisfies readonly Pick<Truth, 'sends' | 'takes'>[];

type Flags = Pick<
  Situation,
  'tableMs' | 'watchedSinceMs' | 'peersEvictedMs' | 'membersEvictedMs' | 'sealedWithoutKeys' | 'dnsUnknown' | 'inspects'
>;

/** What the fence knows that it does not know. */
function drawFlags(dice: Dice, missing: number): Flags {
  const lost = () => dice.chance(missing / 2);
  return {
    inspects: !dice.chance(missing / 8),
    tableMs: lost() ? dice.pick([0, NOW_MS - 2 * WINDOW_MS]) : NOW_MS - SECOND_MS,
    watchedSinceMs: lost() ? NOW_MS - WINDOW_MS / 2 : NOW_MS - 2 * WINDOW_MS,
    peersEvictedMs: lost() ? NOW_MS - SECOND_MS : 0,
    membersEvictedMs: lost() ? NOW_MS - SECOND_MS : 0,
    sealedWithoutKeys: lost(),
    dnsUnknown: lost() ? [{ kind: 'dns', name: 'ring.example' }] : [],
  };
}

interface Knowing {
  readonly wire: LabelMode;
  readonly missing: number;
  readonly flags: Flags;
}

/** The row of one member; undefined where nothing names it, which the flags then say. */
function drawRow(dice: Dice, truth: Truth, { wire, missing, flags }: Knowing): Evidence | undefined {
  const { inspects, tableMs, membersEvictedMs, dnsUnknown } = flags;
  const tableKnown = inspects && tableMs > NOW_MS - WINDOW_MS && membersEvictedMs === 0;
  const inGossip = inspects && (tableKnown ? !dice.chance(missing / 2) : dice.chance(0.5));
  // Whom a full table does not name DNS does, unless it has not answered.
  const listed = inGossip ? dice.chance(0.3) : tableKnown && dnsUnknown.length === 0 ? true : dice.chance(0.3);
  if (!inGossip && !listed) return undefined;
  const shown = {
    address: truth.address,
    admitted: truth.admitted,
    listed,
    ...drawFrames(dice, truth, { wire, missing, flags }),
  };
  const leg = flags.sealedWithoutKeys ? undefined : drawLeg(dice, truth, missing);
  const asked = leg === undefined ? undefined : dice.chance(0.2) ? { packet: undefined, stream: leg } : probe(leg);
  const known = {
    ...shown,
    probe: asked,
    fence: drawFence(dice, truth, missing),
    fenced: truth.fenced && dice.chance(0.1),
  };
  const name = `m-${truth.address}`;
  if (!inGossip) return dnsRow(known);
  return row({ ...known, name, state: dice.chance(missing / 4) ? dice.pick(['suspect', 'dead']) : 'alive' });
}

/** What was heard of it. */
function drawFrames(
  dice: Dice,
  truth: Truth,
  { wire, missing, flags }: Knowing,
): Pick<Evidence, 'ownMs' | 'unlabelled' | 'ambiguous'> {
  const speaks = spoken(truth, wire);
  const heard = !dice.chance(missing);
  // What it last sent without the label is remembered, but where memory is short or was full; a fence that went back says so itself.
  const remembers = flags.watchedSinceMs <= NOW_MS - WINDOW_MS && flags.peersEvictedMs === 0 && !truth.fenced;
  const ownMs = speaks === 'own' ? NOW_MS - SECOND_MS : truth.rolledBack ? NOW_MS - 60 * SECOND_MS : 0;
  const silentNow = truth.rolledBack ? !remembers : !heard;
  const ambiguous = dice.chance(missing / 8);
  return {
    ambiguous,
    ownMs: ambiguous || (speaks === 'own' && !heard) ? 0 : ownMs,
    unlabelled:
      speaks === 'own' || silentNow
        ? undefined
        : { count: 14, sinceMs: NOW_MS - WINDOW_MS / 2, lastMs: NOW_MS - SECOND_MS },
  };
}

/** Whether it takes a labelled ping, as far as that is known. */
function drawLeg(dice: Dice, truth: Truth, missing: number): ProbeLeg | undefined {
  const takesOwn = (truth.fenced && truth.stage !== 'observe') || truth.takes !== 'none';
  const silent = dice.chance(0.5) ? LEG.silent : { ...LEG.silent, answeredMs: NOW_MS - 20 * SECOND_MS };
  if (!dice.chance(missing)) return takesOwn ? LEG.answered : silent;
  const stale = { ...LEG.answered, answeredMs: NOW_MS - 45 * SECOND_MS };
  return dice.pick([undefined, LEG.never, stale, silent]);
}

/** What its fence says; whoever went back says so, or does not answer properly. */
function drawFence(dice: Dice, truth: Truth, missing: number): FenceReport | undefined {
  const unknown: FenceReport = { outcome: 'unknown', problem: 'timeout', atMs: NOW_MS - SECOND_MS };
  if (!truth.fenced) return dice.chance(missing) ? dice.pick([undefined, unknown]) : NO_FENCE;
  if (!dice.chance(missing)) return fenceAt(truth.stage);
  const starting = fenceAt(truth.stage, { starting: true });
  return dice.pick(truth.rolledBack ? [undefined, unknown, starting] : [undefined, unknown, starting, NO_FENCE]);
}
