/**
 * The overview is the data that the web UI and `ringfence watch` display. The server evaluates everything and writes
 * all texts, so that the two clients always agree. This file imports nothing, because the browser bundle uses it too.
 *
 * `GET /api/v1/overview` returns one Overview. `GET /api/v1/events` sends server-sent events, each with one line of
 * JSON:
 * - `time`: a ServerTime, sent first and then every 5 s. A stream that is silent for 15 s counts as lost.
 * - `overview`: a complete Overview, sent immediately and then after each change. It is sent at most once a second,
 *   and less often for large rings.
 *
 * If there are too many listeners, the server responds with 503, after which an EventSource does not retry.
 *
 * The overview of a quiet ring does not change, because its times are absolute and it does not count allowed frames.
 * Names and labels are escaped to printable ASCII, but they are untrusted and also appear inside sentences. Display
 * every string as text, never as markup.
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

/** The last time that something happened. `lately` stands for any time in the last two minutes. Null means never. */
export type LastTime = Time | 'lately' | null;

/** The first rows of a list, and how long the list is. */
export interface Bounded<Row> {
  readonly total: number;
  readonly rows: readonly Row[];
}

export type StageName = 'observe' | 'accept' | 'label' | 'enforce';

/** The answer to one of the user's main questions, such as whether the ring is healthy. */
export interface Answer<Kind extends string> {
  readonly kind: Kind;
  /** A heading without a full stop, such as "Gossip in tempo.prod is healthy and protected". */
  readonly head: string;
  /** The sentences to display below `head`, such as "No unexpected senders in the last hour." May be empty. */
  readonly text: string;
  /** A few words, for a row in a list of rings. */
  readonly short: string;
}

/**
 * Whether the ring is healthy:
 * - `own`: every alive member is confirmed to belong to this ring, and no expected member is missing. Every hash ring
 *   instance belongs to one of these members.
 * - `no_merge_seen`: no member looks foreign, but `own` is not confirmed yet, for example just after a start.
 * - `unsure`: a merge is suspected, a member has a different key, or the fence cannot detect merges.
 * - `split`: expected members are running outside the ring.
 * - `merged`: members or hash ring instances of another cluster are in the ring.
 * - `cut_off`: Ringfence is blocking a member from the ring. The ring may also be merged or split.
 */
export type Verdict = Answer<'own' | 'no_merge_seen' | 'unsure' | 'split' | 'merged' | 'cut_off'> & {
  /**
   * The code of the ring's worst finding. Omitted if the verdict combines several rings. Earlier Ringfence releases
   * always omit this field.
   */
  readonly code?: string | undefined;
};

/**
 * One of the measurements that decide whether a ring is healthy. docs/oncall/health.md describes them. A later
 * Ringfence release may add names and states.
 */
export interface ShownSignal {
  /** `members`, `exchanges`, `stability`, `harm`, `coverage` or `freshness`. */
  readonly name: string;
  /** `good`, `bad`, `unknown` or `not_measured`. A signal that is not measured affects no verdict. */
  readonly state: string;
  /** What was seen and between whom, or why the signal is not measured. Omitted while the signal is good. */
  readonly text?: string | undefined;
  /** The first of the peers involved. This and the next two fields are set while the signal is bad or unknown. */
  readonly peers?: readonly string[] | undefined;
  readonly since?: Time | undefined;
  /** The codes of the findings that explain the signal. */
  readonly findings?: readonly string[] | undefined;
}

/** docs/oncall/findings.md lists the codes. */
export interface ShownFinding {
  readonly code: string;
  /** A `problem` needs action now, a `warning` should be checked, and a `note` needs no action. */
  readonly level: 'problem' | 'warning' | 'note';
  readonly text: string;
  /**
   * Distinguishes the finding from others with the same code. Set only if `text` contains figures that change.
   * Otherwise `text` itself identifies the finding.
   */
  readonly subject?: string | undefined;
  readonly remedy: string | null;
  /** Set if a gateway's finding concerns only one ring. */
  readonly ring?: string;
  /**
   * The names of this process's fences that the finding affects. Empty unless the finding is about individual fences.
   */
  readonly fences: readonly string[];
  /**
   * Whether to show the finding in the list of findings. False if it already appears elsewhere, such as in the verdict.
   */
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
  /** The ring's cluster label, truncated if it is long. */
  readonly cluster: string;
  readonly verdict: Verdict;
  /** At a gateway, the signals cover all nodes. Earlier Ringfence releases omit this field. */
  readonly signals?: readonly ShownSignal[] | undefined;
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
  /** The senders in `outsiders`, grouped by cluster label. The group with the most traffic comes first. */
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
  /**
   * The texts of the findings that have `isListed` set. Those at level `problem` are in `problems`, and the rest are in
   * `notes`.
   */
  readonly problems: readonly string[];
  readonly notes: readonly string[];
  /** Details of the fence itself: its app, mode, allowlist and quarantine setting. */
  readonly facts: readonly { readonly name: string; readonly value: string }[];
  /** When the first of this process's fences in the ring began to observe its gossip. */
  readonly since: Time;
  /** Set at a gateway, while the leader reports it. */
  readonly labelHandover?: ShownHandover | undefined;
  /** Internal. Set outside gateways, where `ringfence status` derives `labelHandover` from these facts. */
  readonly handoverFacts?: unknown;
}

/** Whether the ring still needs its fences, or its apps' own cluster label protects it. */
export interface ShownHandover {
  /** The GossipRing's schema (modes/leader/status.ts) describes the states. A later release may add more. */
  readonly state: string;
  readonly summary: string;
  /** What still needs the fences. */
  readonly reasons: readonly string[];
  /** How many of the `total` gossiping members set and verify the label. */
  readonly done: number;
  readonly total: number;
  /** How to set the label in the apps. `helmFlag` is an argument for `helm upgrade`, if the chart is known. */
  readonly change?:
    | { readonly label: string; readonly text: string; readonly helmFlag?: string | undefined }
    | undefined;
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
   * the responding fence belongs to another cluster. If the last response is stale, the value is `unknown`.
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
  /**
   * The sender's cluster label. For an unlabelled sender, this is the label or the name of the ring that its address
   * is known to belong to, or else null.
   */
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
  /** The number of frames that this row has counted, from the time in `first` onwards. */
  readonly count: number;
  readonly first: Time;
  readonly last: Time;
}

export interface PeerRow {
  readonly address: string;
  /** The name of the member at the address. Null if no member, or more than one, is known there. */
  readonly name: string | null;
  /**
   * Which cluster label was on the frames from this address. Null if no frame came from the address. `mixed` means that
   * several members share the address, so a label from it proves nothing about any one member.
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
  /** Everything that blocks advancing to the next stage. Members that would be cut off come first. */
  readonly against: Bounded<Obstacle>;
  /** Remarks that do not block advancing to the next stage. */
  readonly notes: readonly string[];
  /** Whether the fence advances to the next stage automatically once that is safe. */
  readonly auto: boolean;
  /** How long to wait, such as "wait about 9 min". Set only if waiting is all that is needed before advancing. */
  readonly wait?: string;
  /** The sentence to display above `command`, such as "Run this on every member:". */
  readonly lead: string;
  /**
   * The POSIX shell command that advances to the next stage. The user runs it on the fence's host or in the fence's
   * pod.
   */
  readonly command: string;
  /**
   * Replaces `lead` and `command` in displays if the ring has a GossipRing, and no target stage yet. This command sets
   * the target stage, and runs wherever `kubectl` does.
   */
  readonly viaGossipRing?: { readonly lead: string; readonly command: string };
  /**
   * The body of a `POST /api/v1/stage` request that does the same as `command`. The request needs the headers
   * `content-type: application/json` and `authorization: Bearer TOKEN`. If the server refuses, it responds with `{
   * error }` and a status of 400 or higher.
   *
   * The optional `label` field holds a ring's name, hex-encoded. With it, the request applies to all of this process's
   * fences in that ring, and each fence accepts or refuses separately. The server then responds with status 200 and
   * `{ fences: [{ fence, stage, error? }] }`.
   */
  readonly request: { readonly stage: StageName; readonly fence?: string; readonly label?: string };
}

export interface Obstacle {
  /**
   * An ID that stays the same for as long as this obstacle blocks the next stage. Earlier Ringfence releases omit it.
   */
  readonly key?: string;
  /**
   * The name and address of the member that blocks the next stage. Both are null if the obstacle concerns the whole
   * ring, or if another node reported it.
   */
  readonly name: string | null;
  readonly address: string | null;
  /** True if advancing to the next stage would cut the member off. False if evidence is merely missing. */
  readonly cuts: boolean;
  /**
   * The text to display after the member's name, such as "drops labelled pings". `ringfence stage` prints the same
   * text. It may contain a duration that changes over time.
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

export interface ClusterRow extends Pick<RingOverview, 'id' | 'verdict' | 'signals' | 'labelHandover'> {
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
  /** Why the pod has no fence. The text is worded to be displayed after the pod's name. */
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
  /** The command that repairs a merge, by ring ID. The demo has no configuration file to edit. */
  readonly repairs?: Readonly<Record<string, string>>;
}
