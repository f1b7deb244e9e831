/**
 * The overview is the data that the web UI and `ringfence watch` display. The server evaluates everything and writes
 * all texts, so that both show the same. This file imports nothing, because the browser bundle uses it too.
 *
 * `GET /api/v1/overview` returns one Overview. `GET /api/v1/events` sends server-sent events, each with one line of
 * JSON:
 * - `time`: a ServerTime, sent first and then every 5 s. A stream that is silent for 15 s counts as lost.
 * - `overview`: a complete Overview, sent immediately and then after each change. It is sent at most once a second,
 *   and less often for large rings.
 *
 * If there are too many listeners, the server responds with 503, after which an EventSource does not retry.
 *
 * The overview of a quiet ring does not change, because times are absolute and allowed frames are not counted. Names
 * and labels are escaped to printable ASCII, but they are untrusted and also appear inside sentences. Display every
 * string as text, never as markup.
 */

export interface Overview {
  readonly version: string;
  /** Identifies the process, such as "tempo.prod, fence of ingester-2", "3 fences" or "gateway on node-7". */
  readonly title: string;
  /**
   * The combined verdict of all rings. At a gateway, it includes the rings on other nodes. With one ring, it is that
   * ring's verdict.
   */
  readonly verdict: Verdict;
  /** One entry per ring, sorted by name, however many fences this process has in each. A gateway may have none. */
  readonly rings: readonly RingOverview[];
  /** The ID of the ring that most needs attention, or null if there are no rings. */
  readonly worst: string | null;
  /** The state of the gateway and its pods. Null unless this is `ringfence gateway`. */
  readonly gateway: GatewayOverview | null;
  /** The recent downtime of this process's fences. Null if there was none. */
  readonly away: DowntimeOverview | null;
  /** Whether admin.writeToken is set. If it is not set, the server refuses every token. */
  readonly takesToken: boolean;
  /** The demo's progress. Set only by the demo, which passes `story` to startAdmin. */
  readonly story?: Story;
}

/**
 * The periods in the last hour during which fences were down, frozen or starved of CPU. During those periods the kernel
 * fallback (nftables rules that stand in for a fence) handled their gossip.
 */
export interface DowntimeOverview {
  /** Whether the downtime was long enough to need attention. Shorter downtime is shown for only a few minutes. */
  readonly isLong: boolean;
  /** A heading that gives the length of the downtime. It has no full stop. */
  readonly head: string;
  /** What the kernel fallback did in the meantime, and how to find the cause. */
  readonly text: string;
  /** When the last downtime ended. */
  readonly until: Time;
}

/** The server's clock, from which clients compute how long ago a Time was. */
export interface ServerTime {
  readonly now: Time;
}

/** ISO 8601, in UTC. */
export type Time = string;

/** When a frequent event last happened. `lately` means within the last two minutes, and null means never. */
export type LastTime = Time | 'lately' | null;

/** The first rows of a list, and how long the list is. */
export interface Bounded<Row> {
  readonly total: number;
  readonly rows: readonly Row[];
}

export type StageName = 'observe' | 'accept' | 'label' | 'enforce';

/** A summary that answers one of the user's main questions, in three lengths. */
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
 * Whether the ring is isolated:
 * - `own`: every alive member is confirmed as ours, every listed member is present, and all hash ring instances belong
 *   to them.
 * - `no_merge_seen`: not all of that is confirmed, as just after a start, but no member looks foreign.
 * - `unsure`: a merge is suspected, a member has a different key, or the fence cannot detect merges.
 * - `split`: listed members are running outside the ring.
 * - `merged`: members or hash ring instances of another cluster are in the ring.
 * - `cut_off`: Ringfence is blocking a member from the ring. The ring may also be merged or split.
 */
export type Verdict = Answer<'own' | 'no_merge_seen' | 'unsure' | 'split' | 'merged' | 'cut_off'> & {
  /**
   * The code of the ring's worst finding. Absent from the combined verdict of several rings, and from responses of
   * earlier Ringfence releases.
   */
  readonly code?: string | undefined;
};

/** docs/oncall/findings.md lists the codes. */
export interface ShownFinding {
  readonly code: string;
  /** A `problem` needs action now, a `warning` should be checked, and a `note` needs no action. */
  readonly level: 'problem' | 'warning' | 'note';
  readonly text: string;
  /**
   * Distinguishes the finding from others with the same code. Normally `text` does that, so this is set only if `text`
   * contains figures that change.
   */
  readonly subject?: string | undefined;
  readonly remedy: string | null;
  /** Set if a gateway's finding concerns only one ring. */
  readonly ring?: string;
  /**
   * If the finding is a problem of individual fences, the names of the affected fences in this process. Otherwise
   * empty.
   */
  readonly fences: readonly string[];
  /** False if the response also shows the finding elsewhere, such as in the headline. */
  readonly isListed: boolean;
}

/**
 * The foreign traffic of the last hour. `let_in` means that a fence at `observe` allowed frames that `accept` would
 * reject.
 */
export type ForeignTraffic = Answer<'none' | 'rejected' | 'let_in'>;

/**
 * Whether it is safe to advance. `unknown` means that evidence is missing, which never counts as safe. `top` means that
 * there is no next stage.
 */
export type Advice = Answer<'safe' | 'unsafe' | 'unknown' | 'top'>;

export interface RingOverview {
  /** The ring's unique, stable ID, as passed to `--ring`. */
  readonly id: string;
  /** The names of this process's fences in the ring. */
  readonly fences: readonly string[];
  /** The ring's label, truncated if it is long. */
  readonly cluster: string;
  readonly verdict: Verdict;
  readonly knocks: ForeignTraffic;
  readonly ladder: Ladder;
  /**
   * The merge and how to fix it. Set only if the ring contains, or may contain, members or hash ring instances of
   * another cluster.
   */
  readonly merge: Merge | null;
  /** The number of alive or suspect members, including those that do not fit in `members`. */
  readonly living: Readonly<Record<Belongs | 'total', number>>;
  /**
   * Alive members come first, starting with those that are foreign, possibly foreign, or blocking the next stage. Ties
   * are sorted by name.
   */
  readonly members: Bounded<MemberRow>;
  /** The senders of foreign traffic in the last hour that are not alive members, sorted by label and address. */
  readonly outsiders: Bounded<UnknownPeer>;
  /** The same senders grouped by label, most traffic first. */
  readonly outsideClusters: Bounded<OutsideCluster>;
  /** The recent rejections, newest first. */
  readonly rejections: Bounded<RejectionRow>;
  /** The addresses that the fence remembers. Those with a foreign label come first, and ties are sorted by address. */
  readonly peers: Bounded<PeerRow>;
  /**
   * The findings, worst first. At a gateway, they include the findings of other nodes. Earlier Ringfence releases omit
   * this field.
   */
  readonly findings?: readonly ShownFinding[];
  /** The texts of the listed findings. `problems` has those at level `problem`, and `notes` has the rest. */
  readonly problems: readonly string[];
  readonly notes: readonly string[];
  /** Details of the fence itself: its app, mode, allowlist and quarantine setting. */
  readonly facts: readonly { readonly name: string; readonly value: string }[];
  /** When counting began. */
  readonly since: Time;
}

export type Belongs = 'own' | 'foreign' | 'unknown';

/** The label on a sender's frames: this ring's, another one, or none. */
export type ShownLabel = 'own' | 'foreign' | 'none';

export interface MemberRow {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  readonly zone: string | null;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  /** Whether the member's fence runs in this process. */
  readonly local: boolean;
  /** The cluster label on the member's frames. Null if no frame from the member itself was seen. */
  readonly labelState: ShownLabel | null;
  readonly belongs: Belongs;
  /** The reason for `belongs`, as a sentence: "It recently sent this ring's cluster label." */
  readonly evidence: string;
  /** The label of a foreign member's cluster. */
  readonly cluster: string | null;
  /**
   * Whether the member is suspected of being foreign. Any of these is enough: it has a merge warning, another cluster's
   * gossip lists it, or another cluster's fence responds at its address. False once the member is confirmed as foreign.
   */
  readonly doubtful: boolean;
  /** Present if the member is running, but TCP connections to its gossip port fail. */
  readonly unreachable?: true;
  /**
   * Set if the member blocks the next stage: `cut` if advancing would cut it off, and `unknown` if that is not known. A
   * fence reports at most 200 such members.
   */
  readonly inTheWay: 'cut' | 'unknown' | null;
  /**
   * The stage of the member's fence. `none` means that no fence responds at the member's address. `foreign` means that
   * the responding fence belongs to another cluster. `unknown` also covers the case that the last response is stale.
   */
  readonly fence: StageName | 'none' | 'foreign' | 'unknown';
  /** When the member's fence was last checked. Earlier Ringfence releases omit this field. */
  readonly fenceHeard?: LastTime;
  readonly heard: LastTime;
}

/** A sender of foreign traffic that is not in the ring. The counts cover the last hour. */
export interface UnknownPeer {
  /** The sender's member name. Null if its frames did not contain one. */
  readonly name: string | null;
  readonly address: string;
  /** The sender's cluster label. Null if it used none. */
  readonly cluster: string | null;
  readonly rejected: number;
  /** The number of frames that were allowed only because the fence was at `observe`. */
  readonly letIn: number;
  readonly last: Time;
}

export interface OutsideCluster extends Pick<UnknownPeer, 'cluster' | 'rejected' | 'letIn' | 'last'> {
  /** How many senders used this label. */
  readonly members: number;
}

/** The frames of one address that were rejected for one reason. */
export interface RejectionRow {
  /** Unique within the ring, and stable as long as the row exists. */
  readonly id: string;
  readonly name: string | null;
  readonly address: string;
  /** The label on the frame, or null if it had none. */
  readonly label: string | null;
  readonly direction: 'inbound' | 'outbound';
  readonly kind: 'packet' | 'stream';
  /** The reason code that metrics and logs also use, such as "label_foreign". */
  readonly reason: string;
  /** What the reason means. */
  readonly sentence: string;
  /** Further information about the peer, such as "not in DNS yet". */
  readonly why: string | null;
  /** A summary of the last frame's content. Empty if it was not decoded. */
  readonly excerpt: string;
  /** Null if the frames were rejected. Otherwise they were allowed, and this is the stage that would reject them. */
  readonly wouldRejectAt: StageName | null;
  /** The number of frames since `first`. */
  readonly count: number;
  readonly first: Time;
  readonly last: Time;
}

export interface PeerRow {
  readonly address: string;
  /** The name of the member at the address. Null if no member, or more than one, is known there. */
  readonly name: string | null;
  /**
   * The cluster label that the address sent, or null if it sent nothing. `mixed` means that several members share the
   * address, so the label proves nothing about any one of them.
   */
  readonly labelState: ShownLabel | 'mixed' | null;
  /** Whether the address is on the allowlist. Always true if no allowlist is configured. */
  readonly admitted: boolean;
  readonly heard: LastTime;
}

export interface Ladder {
  /** The lowest stage among this process's fences in the ring. */
  readonly stage: StageName;
  readonly since: Time;
  readonly advice: Advice;
  /** All four stages, lowest first. */
  readonly rungs: readonly Rung[];
  /** The step to the next stage. Null if the fence cannot advance further. */
  readonly next: NextStep | null;
}

export interface Rung {
  readonly stage: StageName;
  /** What the stage does, as a sentence. */
  readonly does: string;
  /** How many of the ring's fences are known to be at this stage, including those of this process. */
  readonly fences: number;
}

export interface NextStep {
  readonly to: StageName;
  /** The obstacles to the step. Members that the step would cut off come first. */
  readonly against: Bounded<Obstacle>;
  /** Remarks that do not block the step. */
  readonly notes: readonly string[];
  /** Whether the fence advances automatically once the step is safe. */
  readonly auto: boolean;
  /** Set if the step only needs more time: "wait about 9 min". */
  readonly wait?: string;
  /** The sentence that introduces the command, such as "Run this on every member:". */
  readonly lead: string;
  /** The command that takes the step, for a POSIX shell on the fence's host or in its pod. */
  readonly command: string;
  /**
   * The body of a `POST /api/v1/stage` request that does the same as `command`. Send it with `content-type:
   * application/json` and `authorization: Bearer TOKEN`. A refusal has a status of 400 or more and the body `{ error
   * }`. If the request has a `label` field, each fence decides separately, so the response is 200 with `{ fences: [{
   * fence, stage, error? }] }`.
   */
  readonly request: { readonly stage: StageName; readonly fence?: string; readonly label?: string };
}

export interface Obstacle {
  /** An ID that stays the same while the obstacle lasts. Earlier Ringfence releases omit this field. */
  readonly key?: string;
  /** The name and address are null if the obstacle concerns the whole ring, or was reported by another node. */
  readonly name: string | null;
  readonly address: string | null;
  /** True if the step would cut the member off. False if the obstacle is only a lack of evidence. */
  readonly cuts: boolean;
  /**
   * The text that follows the name, as in `ringfence stage`: "drops labelled pings". It may contain a duration that
   * changes over time.
   */
  readonly text: string;
}

export interface Merge {
  /** False if the merge is only suspected. */
  readonly certain: boolean;
  /** A heading such as "3 foreign members joined from tempo.staging". */
  readonly head: string;
  /** The foreign members, grouped by the peer that introduced them, earliest first. */
  readonly arrivals: Bounded<Arrival>;
  /** Merge warnings, a sentence each. */
  readonly warnings: Bounded<string>;
  /** What to do, with a heading such as "Separate the rings". */
  readonly remedy: { readonly head: string; readonly text: string; readonly steps: readonly RemedyStep[] };
}

export interface Arrival {
  readonly cluster: string;
  readonly members: Bounded<{ readonly name: string; readonly address: string }>;
  readonly at: Time;
  /**
   * How the members arrived, such as "Introduced by a push/pull from 10.0.0.9:7946 (inbound connection, native
   * transport)."
   */
  readonly text: string;
}

export interface RemedyStep {
  readonly text: string;
  /** A command, or lines of configuration, to copy. */
  readonly code: string | null;
}

export interface GatewayOverview {
  readonly node: string;
  /** The number of pods in each state, among the pods on this node that the gateway selects. */
  readonly counts: Readonly<Record<PodRow['state'], number>>;
  /** Pods without a fence or with a problem come first. Ties are sorted by name. */
  readonly pods: Bounded<PodRow>;
  /**
   * The findings about the gateway as a whole. `problems` has the texts of those at level `problem`. Earlier Ringfence
   * releases send only `problems`.
   */
  readonly findings?: readonly ShownFinding[];
  readonly problems: readonly string[];
  /** The rings of all nodes. Earlier Ringfence releases omit this field. */
  readonly cluster?: ClusterOverview;
}

/** The rings of all nodes, the worst first. */
export interface ClusterOverview {
  /** The leader's pod. Null if there is no leader, in which case `note` explains why. */
  readonly leader: string | null;
  readonly note: string | null;
  readonly rings: Bounded<ClusterRow>;
}

export interface ClusterRow extends Pick<RingOverview, 'id' | 'verdict'> {
  readonly app: string;
  /**
   * `members` counts the ring's pods, `fenced` those with a fence, and `foreign` the foreign members that are alive in
   * the ring.
   */
  readonly members: number;
  readonly fenced: number;
  readonly foreign: number;
  /** The lowest stage on any node. */
  readonly stage: StageName | null;
  /** The target stage and its source, such as `enforce (spec)`. */
  readonly goal: string | null;
  /** A sentence on why the ring is not at its target stage, or why its spec was rejected. */
  readonly progress: string | null;
  /**
   * Set if this node's fences have changed their stage and the leader has not reported it yet. `stage` then applies
   * only to this node.
   */
  readonly isOutdated?: true;
}

export interface PodRow {
  /** `namespace/name`. */
  readonly name: string;
  /** `waiting` means that the pod is waiting for its fence, and `alone` that the gateway skips it. */
  readonly state: 'fenced' | 'waiting' | 'alone';
  readonly rings: readonly string[];
  /** Why the pod has no fence, as a phrase that follows its name. */
  readonly why: string | null;
  readonly problems: readonly string[];
  /**
   * Set if the pod has a fence but its app does not gossip. The text lists the gossip ports that nothing listens on.
   */
  readonly idle?: string;
}

/** What the demo has done so far. */
export interface Story {
  readonly title: string;
  /** The demo's events, oldest first. */
  readonly steps: readonly { readonly at: Time; readonly text: string; readonly command?: string }[];
  /** Whether the demo has finished. */
  readonly ended: boolean;
}
