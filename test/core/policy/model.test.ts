import t from 'tap';
import { DNS_AGE_MS, mayHaveNewOwner } from '../../../src/core/policy/admission.ts';
import { createSnapshot, decide } from '../../../src/core/policy/decide.ts';
import { LABEL_MODES, STAGES, TAKES, wireLabelMode } from '../../../src/core/policy/stage.ts';
import {
  ANSWER_IN_KIND,
  deliver,
  explore,
  type Member,
  REAL,
  REJECT_FALL_BACK,
  type Ring,
  type Rule,
  type State,
} from './model.ts';

/** Every app that a fence can stand in front of. */
const FENCED: Member[] = LABEL_MODES.flatMap((sends) => TAKES.map((takes) => ({ fenced: true, sends, takes })));
const PRE_LABEL: Member = { fenced: false, sends: 'none', takes: 'none' };
const STRICT: Member = { fenced: false, sends: 'own', takes: 'own' };

const PAIRS: Ring[] = LABEL_MODES.flatMap((wire) =>
  FENCED.flatMap((a) => FENCED.map((b): Ring => ({ members: [a, b], wire, admitted: true }))),
);

function describe(ring: Ring, state: State, from: 0 | 1): string {
  const one = (side: 0 | 1) => {
    const { fenced, sends, takes } = ring.members[side];
    const { proven, last } = state.memory[side];
    return `${fenced ? state.stages[side] : 'bare'}(${sends}/${takes}, ${proven ? 'proven' : 'unproven'}, last ${last})`;
  };
  return `wire ${ring.wire}: ${one(from)} -> ${one(from === 0 ? 1 : 0)}`;
}

/** Every frame that is lost in a reachable state. */
function losses(rings: readonly Ring[], rule: Rule): { lost: string[]; delivered: number; stages: Set<string> } {
  const lost: string[] = [];
  const stages = new Set<string>();
  let delivered = 0;
  for (const ring of rings) {
    for (const state of explore(ring, rule)) {
      stages.add(state.stages.join('-'));
      for (const from of [0, 1] as const) {
        if (deliver(ring, state, from, rule).taken) delivered++;
        else lost.push(describe(ring, state, from));
      }
    }
  }
  return { lost, delivered, stages };
}

const ONE_APART = STAGES.flatMap((a, i) => STAGES.filter((_, j) => Math.abs(i - j) <= 1).map((b) => `${a}-${b}`));

t.test('no fenced pair of one ring ever loses a frame, whatever its apps speak', async (t) => {
  const { lost, delivered, stages } = losses(PAIRS, REAL);
  t.strictSame(lost.slice(0, 5), []);
  t.strictSame([...stages].sort(), [...ONE_APART].sort(), 'every pair of stages at most one apart was reached');
  t.ok(delivered > 10_000, `${delivered} deliveries in ${PAIRS.length} rings`);
});

t.test('nor with any memory that a fence could have in those stages', async (t) => {
  let checked = 0;
  const lost: string[] = [];
  for (const ring of PAIRS) {
    const pairs = new Map(explore(ring, REAL).map(({ stages }) => [stages.join(), stages]));
    for (const stages of pairs.values()) {
      for (const bits of [0, 1, 2, 3]) {
        const remembered = (proven: boolean) => ({ proven, last: 'unknown' as const });
        const state: State = { stages, memory: [remembered((bits & 1) !== 0), remembered((bits & 2) !== 0)] };
        for (const from of [0, 1] as const) {
          checked++;
          if (!deliver(ring, state, from, REAL).taken) lost.push(describe(ring, state, from));
        }
      }
    }
  }
  t.strictSame(lost.slice(0, 5), []);
  t.ok(checked > 4_000, `${checked} deliveries`);
});

t.test('bare members keep their ring where the design lets them coexist', async (t) => {
  const beside = (bare: Member, wire: 'none' | 'own') =>
    FENCED.flatMap((member): Ring[] => [
      { members: [member, bare], wire, admitted: true },
      { members: [bare, member], wire, admitted: true },
    ]);
  const cases = [
    ['pre-label at observe and accept', beside(PRE_LABEL, 'none'), ['accept', 'observe']],
    ['strict labelled at label and enforce of a bare wire', beside(STRICT, 'none'), ['enforce', 'label']],
    ['strict labelled at every stage of a labelled wire', beside(STRICT, 'own'), [...STAGES].sort()],
  ] as const;
  for (const [name, rings, expected] of cases) {
    const { lost, delivered } = losses(rings, REAL);
    t.strictSame(lost.slice(0, 5), [], name);
    t.ok(delivered > 20, `${name}: ${delivered} deliveries`);
    const fencedSide = rings.flatMap((ring) =>
      explore(ring, REAL).map(({ stages }) => stages[ring.members[0].fenced ? 0 : 1]),
    );
    t.strictSame([...new Set(fencedSide)].sort(), expected, name);
  }
});

t.test('the model can fail: answering in the label mode that the peer last spoke loses frames', async (t) => {
  const { lost } = losses(PAIRS, ANSWER_IN_KIND);
  t.ok(lost.length > 0, `${lost.length} lost, such as ${lost[0]}`);
  const enforced = /-> enforce\(none\/none, \w+, last none\)/;
  t.ok(
    lost.some((line) => enforced.test(line)),
    'both sides latch to none, and the one that enforces cuts the other',
  );
});

t.test('the model can fail: rejecting a fall-back before enforce loses frames', async (t) => {
  const { lost } = losses(PAIRS, REJECT_FALL_BACK);
  t.ok(lost.length > 0, `${lost.length} lost, such as ${lost[0]}`);
  t.ok(
    lost.every((line) => /-> (accept|label)\(/.test(line) && /-> \w+\(\w+\/\w+, proven/.test(line)),
    'each one is of a rolled-back neighbour that was proven before',
  );
});

/** Whether a frame arrives in one state that the conditions of the design forbid. */
function arrives(ring: Ring, stages: State['stages'], from: 0 | 1): boolean {
  const memory = { proven: false, last: 'unknown' } as const;
  return deliver(ring, { stages, memory: [memory, memory] }, from, REAL).taken;
}

t.test('the model can fail: each condition of the design is needed', async (t) => {
  const app: Member = { fenced: true, sends: 'none', takes: 'none' };
  const pair: Ring = { members: [app, app], wire: 'none', admitted: true };
  t.notOk(arrives(pair, ['accept', 'enforce'], 0), 'two stages apart: enforce rejects what accept sends');
  t.notOk(arrives(pair, ['observe', 'label'], 1), 'two stages apart: a pre-label app at observe gets a label');
  t.notOk(arrives({ ...pair, admitted: false }, ['accept', 'accept'], 0), 'rules that do not name a member');
  const bare = (member: Member): Ring => ({ members: [app, member], wire: 'none', admitted: true });
  t.notOk(arrives(bare(PRE_LABEL), ['label', 'observe'], 0), 'a bare pre-label member drops what label sends');
  t.notOk(arrives(bare(PRE_LABEL), ['enforce', 'observe'], 1), 'and enforce rejects it');
  t.notOk(arrives(bare(STRICT), ['accept', 'observe'], 0), 'a bare strict member drops what accept sends');
  const native: Member = { fenced: true, sends: 'own', takes: 'own' };
  t.notOk(
    arrives({ ...pair, members: [native, app] }, ['observe', 'accept'], 1),
    'a native label at observe on a bare wire',
  );
});

// Who may live at an address that our app sends to, exhaustively: the member that gossip has there, a new one of ours, a ring that speaks in any way, with
// every state of DNS and of what is known. By the real rules: do broadcasts reach somebody else, and is a member of ours refused?

const FENCED_STAGES = ['accept', 'label', 'enforce'] as const;
/** Who lives there now: whose it is, whether a fence of ours guards it, and which frames of ours it takes. Bare members of ours speak as the stage wants it. */
const OWNERS = {
  same: { ours: true, isFenced: true, takes: ['none', 'own'] },
  'same, bare': { ours: true, isFenced: false, takes: ['none', 'own'] },
  'new of ours': { ours: true, isFenced: true, takes: ['none', 'own'] },
  'new of ours, bare': { ours: true, isFenced: false, takes: ['none', 'own'] },
  plain: { ours: false, isFenced: false, takes: ['none'] },
  'no label, unverified': { ours: false, isFenced: false, takes: ['none', 'own'] },
  'foreign label, unverified': { ours: false, isFenced: false, takes: ['none', 'own'] },
  'foreign label, strict': { ours: false, isFenced: false, takes: [] },
} as const;
type Owner = keyof typeof OWNERS;
/** What names the address: DNS, which is up to a minute old, or CIDRs, which never change. */
const NAMED_BY = ['dns', 'cidr', 'nothing'] as const;

interface Case {
  readonly stage: (typeof FENCED_STAGES)[number];
  readonly owner: Owner;
  readonly namedBy: (typeof NAMED_BY)[number];
  readonly isKnown: boolean;
  /** How long the member that gossip has there has been silent, if it is. */
  readonly silentMs: 0 | typeof DNS_AGE_MS;
}

const CASES = FENCED_STAGES.flatMap((stage) =>
  (Object.keys(OWNERS) as Owner[]).flatMap((owner) =>
    NAMED_BY.flatMap((namedBy) =>
      [true, false].flatMap((isKnown) =>
        ([0, DNS_AGE_MS] as const).map((silentMs): Case => ({ stage, owner, namedBy, isKnown, silentMs })),
      ),
    ),
  ),
);

/** Whether the app's broadcasts leave for the address, and whether the one who lives there takes them. */
function send({ stage, owner, namedBy, isKnown, silentMs }: Case): {
  readonly leaves: boolean;
  readonly taken: boolean;
} {
  const { ours, isFenced, takes } = OWNERS[owner];
  // After a minute DNS has dropped an address that is not ours any more.
  const isNamed = namedBy === 'cidr' || (namedBy === 'dns' && (ours || silentMs === 0));
  const showedLabel = ours && stage !== 'accept';
  const answered = isFenced || owner.startsWith('same');
  const newOwner = mayHaveNewOwner({ isKnown, answered, showedLabel, silentMs, isNamed });
  const settings = {
    stage,
    sends: 'none',
    takes: 'none',
    wire: 'none',
    unterminatedTls: 'reject',
    shield: true,
  } as const;
  const view = { admitted: isNamed, proven: showedLabel, foreign: false, newOwner };
  const { verdict } = decide({ direction: 'outbound', state: 'none' }, view, createSnapshot(settings));
  const leaves = verdict === 'pass';
  return { leaves, taken: leaves && (takes as readonly string[]).includes(wireLabelMode(stage, 'none')) };
}

const said = (found: readonly Case[]) =>
  [
    ...new Set(
      found.map(
        ({ stage, owner, namedBy, isKnown, silentMs }) =>
          `${stage}: ${owner}, ${namedBy}, ${isKnown ? 'known' : 'unknown'}, ${silentMs}`,
      ),
    ),
  ].sort();

t.test(
  'broadcasts reach another ring only where nobody can tell: no member is known there, or CIDRs alone name it',
  async (t) => {
    const leaks = CASES.filter((each) => !OWNERS[each.owner].ours && send(each).taken);
    t.ok(
      leaks.length > 0 &&
        leaks.every(({ isKnown, namedBy, silentMs }) => !isKnown || (namedBy === 'cidr' && silentMs > 0)),
      said(leaks).join('; '),
    );
  },
);

t.test(
  'a member of ours is refused for a minute at most, and only if it is new, without a fence and without a label',
  async (t) => {
    const refused = CASES.filter((each) => OWNERS[each.owner].ours && each.namedBy !== 'nothing' && !send(each).leaves);
    t.strictSame(said(refused), [
      'accept: new of ours, bare, cidr, known, 0',
      'accept: new of ours, bare, dns, known, 0',
    ]);
  },
);
