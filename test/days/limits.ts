/** The documented limits that excuse a harm. Each row gives the periods in which it applies to the harm's members. Pure. */

import type { Fault, FaultKind, Harm, HarmKind, Member, Period } from './harms.ts';

/** How long a ring may take to be whole again, once a fault has ended. */
const RECOVERY_MS = 60_000;
/** A gateway needs up to this long to fence a new pod, and to tell the kernel about a new member. */
const FENCING_MS = 5_000;
/** How long memberlist suspects a member of a small ring, if no other member confirms it. */
const SUSPICION_MAX_MS = 24_000;
/** How far apart the same harm may be in a ring and its twin. */
const SAME_TIME_MS = 30_000;

interface Facts {
  readonly faults: readonly Fault[];
  readonly ofTwins: readonly Harm[];
}

export interface Limit {
  readonly name: string;
  /** Where the manual states it. Undefined if the harm also happens without Ringfence. */
  readonly page: string | undefined;
  readonly kinds: readonly HarmKind[];
  /** Whether the harm may last as long as its cause. If not, the fix that the status suggests must end it. */
  readonly mayLast: boolean;
  periods(harm: Harm, facts: Facts): readonly Period[];
}

const LOSSES: readonly HarmKind[] = ['declared_dead', 'outside'];
const MERGES: readonly HarmKind[] = ['foreign', 'leaked'];

/** A harm is counted for the first row that excuses its start. */
export const LIMITS: readonly Limit[] = [
  {
    name: "the network drops a member's gossip",
    page: undefined,
    kinds: LOSSES,
    mayLast: true,
    periods(harm, { faults }) {
      // If such a member declares a healthy one dead, the next two rows apply.
      const isDeath = harm.kind === 'declared_dead';
      return (isDeath ? touching(harm.member, faults, 'network') : ofEither(harm, faults, 'network')).map(withRecovery);
    },
  },
  {
    name: 'a member on a partitioned node declares one on the other side dead',
    page: undefined,
    kinds: ['declared_dead'],
    mayLast: false,
    // Its suspicions can time out just after the partition has ended, so the twin may escape by chance.
    periods: ({ member, observer }, { faults }) =>
      touching(observer, faults, 'network')
        .filter(({ node }) => node !== undefined && node !== member.node)
        .map(({ fromMs, untilMs }) => ({ fromMs, untilMs: untilMs + SUSPICION_MAX_MS })),
  },
  {
    name: 'a member whose gossip is dropped declares a peer dead, as its twin does during the same fault',
    page: undefined,
    kinds: ['declared_dead'],
    mayLast: false,
    periods(harm, { faults, ofTwins }) {
      // Each push/pull that gets through revives the peer, so the deaths recur at random times.
      const same = ofTwins.filter((one) => isTwinOf(one, harm) && one.observer.pod === `twin-${harm.observer.pod}`);
      const outages = touching(harm.observer, faults, 'network').map(withRecovery);
      return outages.filter((outage) => overlaps([outage], same).length > 0);
    },
  },
  {
    name: 'a ring at observe filters nothing',
    page: 'docs/design/how-it-works.md#stages',
    kinds: [...MERGES, 'leftover'],
    mayLast: true,
    periods: (harm, { faults }) => touching(oursIn(harm), faults, 'at_observe'),
  },
  {
    name: 'an app that starts before its fence is cut off',
    page: 'docs/design/joins.md#apps-that-start-before-their-fences',
    kinds: LOSSES,
    mayLast: false,
    periods: ({ member, observer }, { faults }) => [member, observer].flatMap((one) => unfenced(one, faults)),
  },
  {
    name: 'an app that starts before its fence can meet another ring',
    page: 'docs/design/joins.md#the-app-meets-another-ring',
    kinds: MERGES,
    mayLast: true,
    periods(harm, { faults }) {
      // The other ring learns of every member that the unfenced app knows.
      const exposed = harm.kind === 'leaked' ? harm.ringMembers : [harm.observer];
      const periods = exposed.flatMap((one) => unfenced(one, faults));
      return overlaps(periods, touching(oursIn(harm), faults, 'address_reused'));
    },
  },
  {
    name: 'after a power cut, stripping misses the hash ring instances of unknown pods',
    page: 'docs/design/joins.md#the-app-meets-another-ring',
    kinds: ['leftover'],
    mayLast: true,
    periods: (_harm, { faults }) => faults.filter(({ kind }) => kind === 'power_cut'),
  },
  {
    name: 'the kernel fallback does not know a new member whose fence sends no proof',
    page: 'docs/design/hold.md#new-members',
    kinds: LOSSES,
    mayLast: true,
    periods({ member, observer }, { faults }) {
      const missing = (one: Member, newcomer: Member) => {
        const includesStart = ({ fromMs, untilMs }: Period) =>
          fromMs - FENCING_MS <= newcomer.sandboxMs && newcomer.sandboxMs <= untilMs;
        const withoutProof = touching(newcomer, faults, 'gateway_down', 'pods_unseen', 'at_observe');
        return overlaps(
          touching(one, faults, 'gateway_down').filter(includesStart),
          withoutProof.filter(includesStart),
        );
      };
      return [...missing(member, observer), ...missing(observer, member)].map(withRecovery);
    },
  },
  {
    name: 'the kernel fallback cannot translate cluster labels',
    page: 'docs/design/hold.md#what-passes',
    kinds: LOSSES,
    mayLast: true,
    periods: (harm, { faults }) =>
      haveSameLabel(harm) ? [] : ofEither(harm, faults, 'gateway_down').map(withRecovery),
  },
  {
    name: 'the kernel fallback sends UDP packets to a reused address',
    page: 'docs/design/hold.md#what-passes',
    kinds: ['leaked'],
    mayLast: true,
    periods({ member, ringMembers }, { faults }) {
      const outages = ringMembers.flatMap((one) => touching(one, faults, 'gateway_down'));
      return overlaps(outages, touching(member, faults, 'address_reused'));
    },
  },
  {
    name: "below enforce, a pod's address is allowed until the gateway knows that the pod is gone",
    page: 'docs/design/how-it-works.md#the-allowlist',
    kinds: MERGES,
    mayLast: true,
    periods(harm, { faults }) {
      const ours = oursIn(harm);
      const unaware = harm.ringMembers.flatMap((one) => touching(one, faults, 'pods_unseen'));
      const lingering = faults.filter(({ kind }) => kind === 'pods_linger');
      const isExposed = overlaps(touching(ours, faults, 'below_enforce'), touching(ours, faults, 'address_reused'));
      return overlaps([...unaware, ...lingering].map(withRecovery), isExposed);
    },
  },
  {
    name: 'fences that are forced two stages apart reject each other',
    page: 'docs/oncall/findings.md#stages_apart',
    kinds: LOSSES,
    mayLast: false,
    periods: (harm, { faults }) => ofEither(harm, faults, 'stages_apart'),
  },
  {
    name: 'a gateway that is down or cannot reach the API server cannot follow a forced stage',
    page: 'docs/design/how-it-works.md#gateways',
    kinds: LOSSES,
    mayLast: false,
    periods(harm, { faults }) {
      const forced = faults.filter(({ kind, ring }) => kind === 'stages_apart' && ring === harm.member.ring);
      const outages = [harm.member, harm.observer].flatMap((one) =>
        touching(one, faults, 'gateway_down', 'pods_unseen'),
      );
      return overlaps(forced, outages).map(withRecovery);
    },
  },
  {
    name: "a fence at observe passes on a foreign ring's accusations",
    page: 'docs/design/how-it-works.md#merges-and-quarantine',
    kinds: LOSSES,
    mayLast: false,
    periods: ({ member }, { faults }) =>
      overlaps(touching(member, faults, 'at_observe'), touching(member, faults, 'address_reused')),
  },
  {
    name: 'members that start at once may never meet',
    page: undefined,
    kinds: ['outside'],
    mayLast: true,
    periods: ({ member, haveMet }, { faults }) => (haveMet ? [] : touching(member, faults, 'joint_start')),
  },
  {
    name: 'the twin loses the same member at the same time',
    page: undefined,
    kinds: LOSSES,
    mayLast: true,
    periods(harm, { faults, ofTwins }) {
      const same = ofTwins.filter((one) => isTwinOf(one, harm));
      // A label rollout splits the twin, but fences at `enforce` translate between the labels.
      const untranslated = overlaps(same.map(widened), touching(harm.member, faults, 'below_enforce'));
      return [...same.filter(haveSameLabel).map(widened), ...untranslated];
    },
  },
];

/** When the member's app may have run without a fence, and the recovery from that. */
function unfenced(member: Member, faults: readonly Fault[]): readonly Period[] {
  const { sandboxMs, createdMs, canWait } = member;
  const outages = touching(member, faults, 'gateway_down', 'pods_unseen').toSorted((a, b) => a.fromMs - b.fromMs);
  let fencedMs = sandboxMs;
  for (const { fromMs, untilMs } of outages)
    if (fromMs <= fencedMs + FENCING_MS) fencedMs = Math.max(fencedMs, untilMs);
  const wasAtObserve = touching(member, faults, 'at_observe').some(
    (one) => one.fromMs <= createdMs && createdMs <= one.untilMs,
  );
  const hasWaited = canWait && !wasAtObserve;
  return !hasWaited && fencedMs > sandboxMs ? [withRecovery({ fromMs: sandboxMs, untilMs: fencedMs })] : [];
}

function touching(member: Member, faults: readonly Fault[], ...kinds: readonly FaultKind[]): readonly Fault[] {
  const matches = (fault: Fault) =>
    (['ring', 'node', 'pod'] as const).every((key) => fault[key] === undefined || fault[key] === member[key]);
  return faults.filter((fault) => kinds.includes(fault.kind) && matches(fault));
}

function ofEither({ member, observer }: Harm, faults: readonly Fault[], kind: FaultKind): readonly Fault[] {
  return [...touching(member, faults, kind), ...touching(observer, faults, kind)];
}

/** The one of the harm's two members that belongs to the judged ring. */
export function oursIn({ kind, member, observer }: Harm): Member {
  return kind === 'leaked' ? member : observer;
}

/** Chance decides which member declares a death first, so only a gap must have the same observer. */
function isTwinOf(other: Harm, { kind, member, observer }: Harm): boolean {
  const fitsObserver = kind === 'declared_dead' || other.observer.pod === `twin-${observer.pod}`;
  return other.kind === kind && other.member.pod === `twin-${member.pod}` && fitsObserver;
}

function haveSameLabel({ member, observer }: Harm): boolean {
  return member.label === observer.label;
}

function withRecovery({ fromMs, untilMs }: Period): Period {
  return { fromMs, untilMs: untilMs + RECOVERY_MS };
}

function widened({ fromMs, untilMs }: Period): Period {
  return { fromMs: fromMs - SAME_TIME_MS, untilMs: untilMs + SAME_TIME_MS };
}

function overlaps(some: readonly Period[], others: readonly Period[]): readonly Period[] {
  return some
    .flatMap((a) =>
      others.map((b) => ({ fromMs: Math.max(a.fromMs, b.fromMs), untilMs: Math.min(a.untilMs, b.untilMs) })),
    )
    .filter(({ fromMs, untilMs }) => fromMs <= untilMs);
}
