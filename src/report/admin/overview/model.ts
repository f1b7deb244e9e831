/**
 * The overview: what the page and `ringfence watch` draw. The server judges and words everything, so that both say the same. This file imports
 * nothing, because browsers use it too.
 *
 * `GET /api/v1/overview` answers one Overview. `GET /api/v1/events` sends server-sent events, each with one line of JSON:
 *
 *     event: time        a ServerTime: first, and then every 5 s. A stream that is silent for 15 s is lost.
 *     event: overview    a whole Overview: at once, and then whenever it has changed; at most once a second, less often for large rings.
 *
 * With too many listeners it answers 503, after which an EventSource does not try again by itself.
 *
 * A quiet ring gives the same overview again and again: times are absolute, and passing frames are not counted. Names and labels are escaped to
 * printable ASCII, but others chose them, and they stand inside of sentences too: show every string as text, never as markup.
 */

export interface Overview {
  readonly version: string;
  /** Whose overview this is: "tempo.prod, fence of ingester-2", "3 fences", "gateway of node-7". */
  readonly title: string;
  /** Of all rings together, at a gateway also of those on other nodes. With one ring it is that ring's. */
  readonly verdict: Verdict;
  /** One for each ring, however many fences this process has in it; by name. A gateway may have none. */
  readonly rings: readonly RingOverview[];
  /** The id of the ring that needs a look most; null without rings. */
  readonly worst: string | null;
  /** Null unless this is `ringfence gateway`. */
  readonly gateway: GatewayOverview | null;
  /** Null unless fences of this process were away lately. */
  readonly away: AwayOverview | null;
  /** Whether admin.writeToken is set. Without it every token is refused. */
  readonly takesToken: boolean;
  /** Of the demo alone, which passes `story` to startAdmin. */
  readonly story?: Story;
}

/** The times within the last hour in which fences were down, frozen or short of CPU, and the kernel held their rings. */
export interface AwayOverview {
  /** It was long enough to need an operator. Otherwise it is told for a few minutes only. */
  readonly isLong: boolean;
  /** A heading, without a full stop: "The fence was away for 125 s". */
  readonly head: string;
  /** What the kernel did meanwhile, and where to look for the cause. */
  readonly text: string;
  /** When the last absence ended. */
  readonly until: Time;
}

/** The server's clock, to tell how long ago a Time was. */
export interface ServerTime {
  readonly now: Time;
}

/** ISO 8601, in UTC. */
export type Time = string;

/** When something last happened that happens all the time. `lately`: within two minutes. Null: never. */
export type LastTime = Time | 'lately' | null;

/** The first rows of a list, and how long the list is. */
export interface Bounded<Row> {
  readonly total: number;
  readonly rows: readonly Row[];
}

export type StageName = 'observe' | 'accept' | 'label' | 'enforce';

/** The answer to one of an operator's questions. */
export interface Answer<Kind extends string> {
  readonly kind: Kind;
  /** A heading, without a full stop: "Gossip in tempo.prod is healthy and protected". */
  readonly head: string;
  /** The sentences that follow it: "No unexpected senders in the last hour." May be empty. */
  readonly text: string;
  /** A few words, for a row in a list of rings. */
  readonly short: string;
}

/**
 * Is the ring isolated? `own`: every living member is known to belong, every listed one is there, and dskit's instances are theirs. `no_merge_seen`: not all
 * of that is known, as just after a start, and nothing speaks against a member. `unsure`: there is a doubt, a member has another key, or the fence cannot
 * tell. `split`: listed members run apart from the ring. `merged`: members or dskit instances of another cluster are in the ring. `cut_off`: Ringfence keeps a member
 * from the ring, which may have merged or split besides.
 */
export type Verdict = Answer<'own' | 'no_merge_seen' | 'unsure' | 'split' | 'merged' | 'cut_off'> & {
  /** The code of the ring's worst finding. Absent in earlier releases, and for several rings together. */
  readonly code?: string | undefined;
};

/** docs/oncall/findings.md lists the codes. */
export interface ShownFinding {
  readonly code: string;
  /** A `problem` needs a person now, a `warning` needs a look, and a `note` needs nobody. */
  readonly level: 'problem' | 'warning' | 'note';
  readonly text: string;
  /** What tells it from other findings of its code, if its text has figures that change. */
  readonly subject?: string | undefined;
  readonly remedy: string | null;
  /** Set where a gateway's finding is about one ring alone. */
  readonly ring?: string;
  /** The fences of this process that have the problem. Empty for all other findings. */
  readonly fences: readonly string[];
  /** False if the answer tells it in another place too, such as the headline. */
  readonly isListed: boolean;
}

/** Who knocked in the last hour? `let_in`: frames passed that `accept` would reject, because a fence was at `observe`. */
export type Knocks = Answer<'none' | 'rejected' | 'let_in'>;

/** Is it safe to go on? `unknown`: evidence is missing, which never counts as safe. `top`: there is no next stage. */
export type Advice = Answer<'safe' | 'unsafe' | 'unknown' | 'top'>;

export interface RingOverview {
  /** Unique and stable: what `--ring` takes. */
  readonly id: string;
  /** The names of this process's fences in the ring. */
  readonly fences: readonly string[];
  /** The ring's label; a long one is cut. */
  readonly cluster: string;
  readonly verdict: Verdict;
  readonly knocks: Knocks;
  readonly ladder: Ladder;
  /** Null unless members or dskit instances of another cluster are in the ring, or may be. */
  readonly merge: Merge | null;
  /** Living members (alive or suspect), also those beyond the rows of `members`. */
  readonly living: Readonly<Record<Belongs | 'total', number>>;
  /** Living members come first, and among them foreigners, doubtful members and those that block the next stage. Then they are sorted by name. */
  readonly members: Bounded<MemberRow>;
  /** Senders that knocked in the last hour and are not living members, by label and address. */
  readonly outsiders: Bounded<Outsider>;
  /** The same by label, the most frequent first. */
  readonly outsideClusters: Bounded<OutsideCluster>;
  /** The newest first. */
  readonly rejections: Bounded<RejectionRow>;
  /** Addresses that the fence remembers: those with a foreign label first, then by address. */
  readonly peers: Bounded<PeerRow>;
  /** The worst first; at a gateway also those of other nodes. Absent in earlier releases. */
  readonly findings?: readonly ShownFinding[];
  /** The sentences of the listed findings: the problems, and all others. */
  readonly problems: readonly string[];
  readonly notes: readonly string[];
  /** About the fence itself: its app, mode, admission rules, quarantine. */
  readonly facts: readonly { readonly name: string; readonly value: string }[];
  /** When counting began. */
  readonly since: Time;
}

export type Belongs = 'own' | 'foreign' | 'unknown';

/** The label on somebody's frames: this ring's, another one, or none. */
export type ShownLabel = 'own' | 'foreign' | 'none';

export interface MemberRow {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  readonly zone: string | null;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  /** It is behind a fence of this process. */
  readonly local: boolean;
  /** Null: no frame of its own was seen. */
  readonly labelState: ShownLabel | null;
  readonly belongs: Belongs;
  /** Why, as a sentence: "It recently sent this ring's cluster label." */
  readonly evidence: string;
  /** The label of a foreigner's cluster. */
  readonly cluster: string | null;
  /** A merge warning or another cluster's gossip names it, or another cluster's fence answers at its address. False for a foreigner. */
  readonly doubtful: boolean;
  /** Present if it is running, but TCP connections to its gossip port fail. */
  readonly unreachable?: true;
  /** It blocks the next stage: the step would cut it off, or that is not known. A fence names 200 at most. */
  readonly inTheWay: 'cut' | 'unknown' | null;
  /** The stage of its fence. `none`: no fence answers there. `foreign`: it guards another cluster. `unknown` also covers an outdated answer. */
  readonly fence: StageName | 'none' | 'foreign' | 'unknown';
  /** When `fence` was last checked. Earlier releases leave it out. */
  readonly fenceHeard?: LastTime;
  readonly heard: LastTime;
}

/** Counts are of the last hour. */
export interface Outsider {
  /** Null where its frames did not name it. */
  readonly name: string | null;
  readonly address: string;
  /** Null: it showed no label. */
  readonly cluster: string | null;
  readonly rejected: number;
  /** Frames that passed at `observe`. */
  readonly letIn: number;
  readonly last: Time;
}

export interface OutsideCluster extends Pick<Outsider, 'cluster' | 'rejected' | 'letIn' | 'last'> {
  /** How many outsiders showed this label. */
  readonly members: number;
}

/** The frames of one address that were rejected for one reason. */
export interface RejectionRow {
  /** Unique in its ring, and stable while the row counts on. */
  readonly id: string;
  readonly name: string | null;
  readonly address: string;
  /** The label on the frame; null: none. */
  readonly label: string | null;
  readonly direction: 'inbound' | 'outbound';
  readonly kind: 'packet' | 'stream';
  /** As in metrics and logs: "label_foreign". */
  readonly reason: string;
  /** What the reason means. */
  readonly sentence: string;
  /** What else is known of the peer: "DNS does not list it yet". */
  readonly why: string | null;
  /** What the last frame held, decoded; empty where it was not read. */
  readonly excerpt: string;
  /** Null: they were rejected. Otherwise they passed, and this stage would reject them. */
  readonly wouldRejectAt: StageName | null;
  /** Since `first`. */
  readonly count: number;
  readonly first: Time;
  readonly last: Time;
}

export interface PeerRow {
  readonly address: string;
  /** Null where nobody is known there, or several are. */
  readonly name: string | null;
  /** What the address shows. `mixed`: several members share it, so it proves nothing. Null: it sent nothing. */
  readonly labelState: ShownLabel | 'mixed' | null;
  /** Whether the admission rules let it in. Without rules they let everybody in. */
  readonly admitted: boolean;
  readonly heard: LastTime;
}

export interface Ladder {
  /** The lowest among this process's fences in the ring. */
  readonly stage: StageName;
  readonly since: Time;
  readonly advice: Advice;
  /** All four, the lowest first. */
  readonly rungs: readonly Rung[];
  /** Null where the fence cannot go higher. */
  readonly next: NextStep | null;
}

export interface Rung {
  readonly stage: StageName;
  /** What the stage does, as a sentence. */
  readonly does: string;
  /** Fences of the ring that are known to be there, this one included. */
  readonly fences: number;
}

export interface NextStep {
  readonly to: StageName;
  /** The members that the step would cut off come first. */
  readonly against: Bounded<Obstacle>;
  /** What does not stand against the step, but should be known. */
  readonly notes: readonly string[];
  /** The fence takes the step by itself once it is safe. */
  readonly auto: boolean;
  /** Set if the step only needs more time: "wait about 9 min". */
  readonly wait?: string;
  /** The words before the command: "Run this at every member:". */
  readonly lead: string;
  /** For a POSIX shell beside the fence. */
  readonly command: string;
  /**
   * The same as a body for `POST /api/v1/stage`, with `content-type: application/json` and `authorization: Bearer TOKEN`. A refusal has a status
   * of 400 or more and `{ error }`. With `label` the answer is 200 and `{ fences: [{ fence, stage, error? }] }`, as each fence judges for itself.
   */
  readonly request: { readonly stage: StageName; readonly fence?: string; readonly label?: string };
}

export interface Obstacle {
  /** Stable while the obstacle lasts. Absent in earlier releases. */
  readonly key?: string;
  /** Name and address are null where the ring as a whole is meant, and for what another node objects to. */
  readonly name: string | null;
  readonly address: string | null;
  /** The step would cut it off. Otherwise evidence is missing. */
  readonly cuts: boolean;
  /** Follows the name, as in `ringfence stage`: "drops labelled pings". It may hold a span of time, which changes while the step waits. */
  readonly text: string;
}

export interface Merge {
  /** False where there are only warnings. */
  readonly certain: boolean;
  /** "3 foreign members came in from tempo.staging". */
  readonly head: string;
  /** The foreigners, by who brought them, the earliest first. */
  readonly arrivals: Bounded<Arrival>;
  /** Merge warnings, a sentence each. */
  readonly warnings: Bounded<string>;
  /** What to do: "Part the rings again". */
  readonly remedy: { readonly head: string; readonly text: string; readonly steps: readonly RemedyStep[] };
}

export interface Arrival {
  readonly cluster: string;
  readonly members: Bounded<{ readonly name: string; readonly address: string }>;
  readonly at: Time;
  /** "Brought by a push/pull of 10.0.0.9:7946 (stream dialled from outside, native)." */
  readonly text: string;
}

export interface RemedyStep {
  readonly text: string;
  /** A command, or lines of configuration, to copy. */
  readonly code: string | null;
}

export interface GatewayOverview {
  readonly node: string;
  /** The selected pods of the node, by state. */
  readonly counts: Readonly<Record<PodRow['state'], number>>;
  /** Those without a fence or with a problem first, then by name. */
  readonly pods: Bounded<PodRow>;
  /** What is wrong with the gateway as a whole, and the sentences of the problems among that. Earlier releases have only the sentences. */
  readonly findings?: readonly ShownFinding[];
  readonly problems: readonly string[];
  /** Absent in earlier releases. */
  readonly cluster?: ClusterOverview;
}

/** The rings of all nodes, the worst first. */
export interface ClusterOverview {
  /** The pod of the elected gateway. Null while none leads, and then `note` says why, as a sentence. */
  readonly leader: string | null;
  readonly note: string | null;
  readonly rings: Bounded<ClusterRow>;
}

export interface ClusterRow extends Pick<RingOverview, 'id' | 'verdict'> {
  readonly app: string;
  /** Its pods, those of them with a fence, and the members of other rings that are alive in it. */
  readonly members: number;
  readonly fenced: number;
  readonly foreign: number;
  /** The lowest on any node. */
  readonly stage: StageName | null;
  /** The stage that it should have, with its source, such as `enforce (spec)`. */
  readonly goal: string | null;
  /** Why it is not at the stage that it should go to, or why its spec is refused, as a sentence. */
  readonly progress: string | null;
  /** This node's fences have taken a step that the leader has not reported yet. `stage` is then that of this node alone. */
  readonly isOutdated?: true;
}

export interface PodRow {
  /** `namespace/name`. */
  readonly name: string;
  /** `waiting`: for its fence. `alone`: it is skipped. */
  readonly state: 'fenced' | 'waiting' | 'alone';
  readonly rings: readonly string[];
  /** Why it has no fence, in words that follow its name. */
  readonly why: string | null;
  readonly problems: readonly string[];
  /** Set if it has a fence and does not gossip: which ports are unused. */
  readonly idle?: string;
}

/** What the demo has done so far. */
export interface Story {
  readonly title: string;
  /** The oldest first. */
  readonly steps: readonly { readonly at: Time; readonly text: string; readonly command?: string }[];
  /** Nothing more will be told. */
  readonly ended: boolean;
}
