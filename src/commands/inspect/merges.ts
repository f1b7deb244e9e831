/**
 * Detects merges that cluster labels do not reveal. In a push/pull, each side sends a table of every member that it
 * knows. If the two tables have no name in common, two separate groups of members have met. Groups also meet
 * harmlessly, when a partition heals or when members start at the same time. A meeting is therefore reported as a merge
 * only if an address moved from one group to the other.
 */

import { namesText } from '../../base/terminal/text.ts';
import type { Tuple } from '../../core/gossip/gossip.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type Findings, labelName } from './findings.ts';
import type { EvidenceFrame } from './report.ts';

export interface TableRow extends Tuple {
  /** Alive or suspect. */
  readonly isLiving: boolean;
}

/** All members that one side of a push/pull knows. */
export interface CapturedTable {
  readonly rows: readonly TableRow[];
  readonly evidence: EvidenceFrame;
}

interface Sighting {
  /** The member's name, escaped. */
  readonly name: string;
  /** `address:port`. */
  readonly place: string;
  readonly evidence: EvidenceFrame;
}

interface Member extends Sighting {
  /**
   * This member's group: the member itself, and all members linked to it by appearing together in push/pull tables. All
   * members of a group share the same array.
   */
  group: Member[];
}

/** Two members that had the same address. */
type Handover = readonly [Sighting, Sighting];

/** The maximum number of tracked names, and of tracked addresses. */
const REMEMBERED_MAX = 100_000;

/** The minimum size of a group that counts as a ring. A single member is merely joining. */
const RING_MIN_MEMBERS = 2;
const NAMES_SHOWN = 4;

export class Merges {
  readonly #findings: Findings;
  /** Keyed by label and member name. */
  readonly #members = new Map<string, Member>();
  /**
   * The first member seen at each address, keyed by cluster label and address. The value becomes null when a second
   * member appears at the address, so that the change is reported only once.
   */
  readonly #owners = new Map<string, Sighting | null>();

  constructor(findings: Findings) {
    this.#findings = findings;
  }

  /** Records that gossip lists a member at an address. */
  named(tuple: Tuple, evidence: EvidenceFrame): void {
    const now = sightingOf(tuple, evidence);
    const key = `${labelName(evidence.label)} ${now.place}`;
    const first = this.#owners.get(key);
    if (first === undefined && this.#owners.size < REMEMBERED_MAX) this.#owners.set(key, now);
    if (!first || first.name === now.name) return;
    this.#owners.set(key, null);
    const sentence = `${handoverText([first, now])}: either the member restarted under a new name, or another member reused the address`;
    this.#findings.observe(now.place, { kind: 'address_changed_name', sentence, evidence: [first.evidence, evidence] });
  }

  /** Records the complete tables of one push/pull: the request, and the response if there was one. */
  exchanged(tables: readonly CapturedTable[]): void {
    const sides = tables.map(({ rows, evidence }) => rows.flatMap((row) => this.#memberOf(row, evidence) ?? []));
    const [asked = [], answered = []] = sides;
    const groups = groupsOf(sides.flat());
    if (groups.length < 2) return;
    // The capture may have missed the push/pull in which two groups met. A later table still reveals the meeting,
    // because it contains members of both groups.
    const [one, other] = separateGroups(asked, answered) ?? groups.filter(isRing);
    if (one !== undefined && other !== undefined) this.#met(one, other, tables);
    unite(groups);
  }

  #memberOf(row: TableRow, evidence: EvidenceFrame): Member | undefined {
    const sighting = sightingOf(row, evidence);
    const key = `${labelName(evidence.label)} ${sighting.name}`;
    let member = this.#members.get(key);
    if (member === undefined && this.#members.size < REMEMBERED_MAX) {
      member = { ...sighting, group: [] };
      member.group.push(member);
      this.#members.set(key, member);
    }
    if (member === undefined) this.#findings.leftOut++;
    else if (member.place !== sighting.place) Object.assign(member, sighting);
    return member;
  }

  #met(one: readonly Member[], other: readonly Member[], tables: readonly CapturedTable[]): void {
    // A ring's members can restart at the same addresses under new names. The old and new names then look like two
    // rings, so require each group to have an address that the other lacks.
    if (!hasOwnPlace(one, other) || !hasOwnPlace(other, one)) return;
    const evidence = tables.map((table) => table.evidence);
    const both = `${bracketedNames(one)} and ${bracketedNames(other)}`;
    const handover = handoverBetween(one, other) ?? tables.map(handoverAtSender).find(Boolean);
    if (handover === undefined) {
      const sentence = `two groups that did not know each other became one ring: ${both}. If they are two clusters, this is a merge. However, the capture looks the same when a network partition heals, or when members start together`;
      this.#findings.observe(both, { kind: 'groups_met', sentence, evidence });
      return;
    }
    const [{ place, evidence: seen }] = handover;
    const why = seen.label === null ? 'Neither had a cluster label' : `Both used ${labelName(seen.label)}`;
    this.#findings.add(
      'rings_merged',
      `two rings merged into one through the address ${place}: ${both}. ${why}`,
      evidence,
    );
    const sentence = `${handoverText(handover)}: the address was reassigned to a member of another ring`;
    this.#findings.add(
      'address_recycled',
      sentence,
      handover.map((sighting) => sighting.evidence),
    );
    this.#findings.withdraw(place);
  }
}

function sightingOf(tuple: Tuple, evidence: EvidenceFrame): Sighting {
  return { name: escapeText(tuple.name), place: formatEndpoint(tuple), evidence };
}

function isRing(members: readonly Member[]): boolean {
  return members.length >= RING_MIN_MEMBERS;
}

/** Returns the members' distinct groups, largest first. */
function groupsOf(members: readonly Member[]): Member[][] {
  return [...new Set(members.map(({ group }) => group))].sort((a, b) => b.length - a.length);
}

function unite([largest = [], ...others]: readonly Member[][]): void {
  for (const member of others.flat()) {
    member.group = largest;
    largest.push(member);
  }
}

/**
 * Checks whether a push/pull connected two separate groups of members, and returns those groups if it did. Each group
 * must be large enough to be a ring, and the two member tables must barely overlap. Some overlap is allowed, because
 * UDP gossip may already have spread a few names from one group to the other.
 */
function separateGroups(asked: readonly Member[], answered: readonly Member[]): readonly Member[][] | undefined {
  const mine = without(asked, answered);
  const theirs = without(answered, asked);
  const common = asked.length - mine.length;
  const one = groupsOf(mine).flat();
  const other = groupsOf(theirs).flat();
  const wereApart = without(one, other).length === one.length;
  return wereApart && isRing(one) && isRing(other) && common < Math.min(mine.length, theirs.length)
    ? [one, other]
    : undefined;
}

function without(members: readonly Member[], others: readonly Member[]): Member[] {
  const unwanted = new Set(others);
  return members.filter((member) => !unwanted.has(member));
}

function hasOwnPlace(group: readonly Member[], other: readonly Member[]): boolean {
  const places = new Set(other.map(({ place }) => place));
  return group.some(({ place }) => !places.has(place));
}

function handoverBetween(one: readonly Member[], other: readonly Member[]): Handover | undefined {
  const places = new Map(one.map((member) => [member.place, member]));
  for (const member of other) {
    const rival = places.get(member.place);
    if (rival !== undefined) return rival.evidence.frame <= member.evidence.frame ? [rival, member] : [member, rival];
  }
  return undefined;
}

/**
 * Detects a reused address from a single push/pull table. Suppose a new pod gets the address that a member of another
 * ring had. That other ring may reach the pod before the pod has joined its own ring. The pod's table then lists two
 * alive members at the pod's address.
 */
function handoverAtSender({ rows, evidence }: CapturedTable): Handover | undefined {
  const [one, other] = rows.filter((row) => row.isLiving && formatEndpoint(row) === evidence.from);
  return one && other && [sightingOf(one, evidence), sightingOf(other, evidence)];
}

/**
 * Describes an address that passed from one member to another. Gossip about the old member may arrive after gossip
 * about the new member, so the text does not say which name came first.
 */
function handoverText([one, other]: Handover): string {
  return `the member name at ${one.place} changed (${one.name}, ${other.name})`;
}

function bracketedNames(members: readonly Member[]): string {
  const names = members.map(({ name }) => name).sort();
  return `[${namesText(names, { max: NAMES_SHOWN })}]`;
}
