/**
 * Strays are pods that appear to gossip on a port that no selected ring covers. If the check can read their member
 * lists, it groups them into rings and checks those rings too. It only lists the other strays. No I/O.
 */

import { groupBy, groups, linkedGroups } from '../../base/process/group-by.ts';
import { originalLabels } from '../../inputs/kubernetes/copies.ts';
import { suspectedGossipPort } from '../../inputs/kubernetes/gossip-ports.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { releaseLabelOf } from '../../inputs/kubernetes/release-pods.ts';
import { APP_NAME_LABEL, knownAppOf } from '../../modes/gateway/members/known-apps.ts';
import { qualifiedName, type Survey, whyMayBeSeveralRings } from '../../modes/gateway/members/survey.ts';
import { hasOptedOut, hasSidecar, type PodFacts } from '../../modes/gateway/plan.ts';
import { adviceForGateway, uncoveredPorts } from '../../modes/gateway/ports/extra-ports.ts';
import { gossipEndpointsOf } from './endpoints.ts';
import type { Reading } from './read-pod.ts';
import { type CheckedRing, type Peer, peerKey, podPortsOf } from './rings.ts';
import { someOf } from './some-of.ts';

/** The pods of one app that appear to gossip on the same port, although no selected ring covers that port. */
export interface StrayApp {
  readonly name: string;
  readonly peers: readonly [Peer, ...Peer[]];
  /**
   * Why no selected ring covers the pods' gossip port:
   *
   * - `nameless`: a gateway would select the pods, but cannot determine their ring's name.
   * - `sidecar`: the pods belong to a known app, and gateways skip them because they have sidecars.
   * - `second_port`: the pods are already in a ring through another port.
   * - `unselected`: only the pods' ports suggest that they gossip.
   */
  readonly kind: 'nameless' | 'sidecar' | 'second_port' | 'unselected';
  /** Why a gateway skips the pods, as text to follow "such a pod". */
  readonly why: string;
  /**
   * Whether to leave the pods out of the messages about unchecked pods. This is true in two cases:
   * - The app usually runs without gossip, and has no status page that would show whether it gossips.
   * - The pods have opted out of Ringfence.
   */
  readonly isExempt: boolean;
}

export interface StrayFacts {
  readonly survey: Survey;
  /** The pods that a gateway would watch. */
  readonly watched: readonly PodFacts[];
  /** All running pods that list a likely gossip port. */
  readonly searched: readonly PodFacts[];
}

export interface SortedStrays {
  readonly rings: readonly CheckedRing[];
  /** Messages about pods that look like members but were not checked. */
  readonly unchecked: readonly string[];
  /** Messages about the pods that have a gossip port outside all checked rings. */
  readonly strays: readonly string[];
}

type Readings = ReadonlyMap<string, Reading>;
type Stray = Peer & Pick<StrayApp, 'kind' | 'why' | 'isExempt'>;

const releaseOf = (pod: Pod): string | undefined => releaseLabelOf(pod)?.value;

/** Builds a ring name in the format that gateways use for known apps, and appends the port. */
function ringNameOf({ pod, port }: Peer): string {
  const labels = originalLabels(pod.labels);
  const app = labels[APP_NAME_LABEL] ?? labels['app'] ?? labels['name'];
  return `${[app, releaseOf(pod), pod.namespace].filter(Boolean).join('.')}:${port || '?'}`;
}

export function findStrays({ survey, watched, searched }: StrayFacts): readonly StrayApp[] {
  const peersByPod = groupBy(survey.rings.flatMap(podPortsOf), ({ pod }) => pod.uid);
  const seen = new Set(peersByPod.keys());
  const strays: Stray[] = [];
  const add = (pod: Pod, kind: Stray['kind'], why: string, isExempt = false) => {
    if (!seen.has(pod.uid)) strays.push({ pod, port: suspectedGossipPort(pod) ?? 0, kind, why, isExempt });
    seen.add(pod.uid);
  };

  for (const known of watched) {
    const { pod } = known;
    const peers = peersByPod.get(pod.uid);
    if (peers === undefined || !pod.running || pod.leaving) continue;
    for (const uncovered of uncoveredPorts(pod, peers).filter(({ isReplaced }) => !isReplaced)) {
      const why = `has a second gossip port without a fence. ${adviceForGateway(known, uncovered)}`;
      strays.push({ pod, port: uncovered.port, kind: 'second_port', why, isExempt: false });
    }
  }
  for (const { pod, plan } of survey.others) add(pod, 'nameless', plan.skipped?.why ?? 'is in no ring');
  for (const { pod } of watched.filter((one) => one.pod.running && hasSidecar(one.pod)))
    add(pod, 'sidecar', 'has a sidecar. To check it, run ringfence status --fleet in the sidecar');
  for (const known of searched.filter(({ pod }) => !pod.leaving)) {
    const { pod } = known;
    const isExempt = knownAppOf(pod)?.mayNotGossip === true || (hasOptedOut(known) && !hasSidecar(pod));
    const why = 'is not selected: add its labels to gateway.selector, and its gossip port to gateway.ports';
    add(pod, 'unselected', why, isExempt);
  }
  return groups(strays, (one) => `${ringNameOf(one)} ${one.isExempt} ${one.why}`).map((peers) => {
    const [{ kind, why, isExempt }] = peers;
    return { name: ringNameOf(peers[0]), peers, kind, why, isExempt };
  });
}

/**
 * Decides what to do with the apps that no selected ring covers. Some are checked as separate rings, and the rest are
 * only listed. `selected` holds the rings that a gateway would find.
 */
export function sortStrays(
  apps: readonly StrayApp[],
  selected: readonly CheckedRing[],
  readings: Readings,
): SortedStrays {
  const kindsOf = ({ peers }: StrayApp) => peers.map((peer) => readings.get(peerKey(peer))?.kind);
  // Some of these pods may belong to a selected ring after all. The result for that ring already reports them as
  // members that lack the ring's pod labels.
  const isInSelectedRing = (app: StrayApp) => selected.some((ring) => mayBeOneRing(app.peers, ring.members, readings));
  const readable = apps.filter((app) => kindsOf(app).includes('read') && !isInSelectedRing(app));
  const rest = apps.filter((app) => !readable.includes(app));
  const isIdle = (app: StrayApp) => kindsOf(app).every((kind) => kind === 'off');
  const named = rest.filter(isWorthNaming);
  const sentenceOf = (app: StrayApp): string => {
    const who = someOf(app.peers.map(({ pod }) => qualifiedName(pod)));
    const subject = app.peers.length === 1 ? 'this pod' : 'each of these pods';
    if (!isFoundByPort(app)) return `${who}: ${subject} ${app.why}.`;
    const where = `${who}, on port ${app.peers[0].port}`;
    if (isIdle(app)) return `${where}, which currently carries no gossip.`;
    return app.kind === 'second_port' ? `${where}: ${subject} ${app.why}.` : `${where}.`;
  };
  return {
    rings: joinApps(readable, readings).map(ringOf),
    unchecked: named.filter((app) => !app.isExempt && !isIdle(app) && !isAlone(app)).map(sentenceOf),
    strays: named.filter(isFoundByPort).map(sentenceOf),
  };
}

function isWorthNaming({ kind, peers }: StrayApp): boolean {
  const [{ pod, port }] = peers;
  // Report a pod's second gossip port only if the pod spec declares it. An undeclared port is only a guess, based on
  // Alertmanager's default port.
  return kind !== 'second_port' || pod.containers.some(({ ports }) => ports.some((one) => one.port === port));
}

/** An app with a single pod probably has no peers, so it is listed, but does not make the result unknown. */
const isAlone = ({ kind, peers }: StrayApp): boolean => kind === 'unselected' && peers.length === 1;

const isFoundByPort = ({ kind }: StrayApp): boolean => kind === 'unselected' || kind === 'second_port';

/**
 * Groups the apps that no selected ring covers into rings. If each component has its own app label, one ring looks like
 * several apps, and checking them separately could falsely report a merge. So apps in one namespace that gossip
 * together count as one ring, unless they belong to different Helm releases.
 */
function joinApps(apps: readonly StrayApp[], readings: Readings): readonly (readonly [StrayApp, ...StrayApp[]])[] {
  return linkedGroups(apps, (a, b) => a.name === b.name || mayBeOneRing(a.peers, b.peers, readings));
}

function mayBeOneRing(strays: StrayApp['peers'], others: readonly Peer[], readings: Readings): boolean {
  const [{ pod }] = strays;
  const release = releaseOf(pod);
  const near = others.filter(
    (other) => other.pod.namespace === pod.namespace && (release === undefined || release === releaseOf(other.pod)),
  );
  return listsAny(strays, near, readings) || listsAny(near, strays, readings);
}

function listsAny(readers: readonly Peer[], peers: readonly Peer[], readings: Readings): boolean {
  // A pod that declares no gossip port has port 0, which matches any port.
  const endpoints = new Set(peers.flatMap(gossipEndpointsOf).map(({ address, port }) => `${address} ${port}`));
  const lists = readers.flatMap((reader) => {
    const reading = readings.get(peerKey(reader));
    return reading?.kind === 'read' ? [reading.members] : [];
  });
  return [...new Set(lists)].some((members) =>
    members.some(({ address, port }) => endpoints.has(`${address} ${port}`) || endpoints.has(`${address} 0`)),
  );
}

function ringOf(apps: readonly [StrayApp, ...StrayApp[]]): CheckedRing {
  const members = apps.flatMap(({ peers }) => peers);
  const names = [...new Set(apps.map(({ name }) => name))].sort();
  return {
    cluster: names[0] ?? '',
    members,
    siblings: [],
    doubt: whyMayBeSeveralRings(members.map(({ pod }) => pod)),
    whyUnselected: [
      ...new Set(apps.map(({ why }) => `Gateways would skip this ring, because at least one of its pods ${why}.`)),
      ...(names.length > 1 ? [`${someOf(names)} gossip with each other, and are treated as one ring.`] : []),
    ],
  };
}
