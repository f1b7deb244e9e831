/**
 * Watches the pods that may be members (selection.ts). Every node runs a gateway, so watching all pods would be too
 * expensive. Instead, the API server filters the pods by their Kubernetes labels.
 *
 * If no selector is configured, there is one watch for MEMBER_SELECTORS and one for each entry of KNOWN_APP_SELECTORS.
 * A pod may be in the same Helm release as a member but lack the member label. Up to two more watches find these
 * sibling pods where KNOWN_APP_SELECTORS does not.
 *
 * If `gateway.selector` is configured, there is only one watch for each of its entries. In both cases, the watches are
 * repeated for each entry of `gateway.namespaces`, and include the copies that rollout controllers make (copies.ts).
 */
import { Differences, type LiveRows, LiveUnion } from '../../../base/process/differences.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { selectorWithCopies } from '../../../inputs/kubernetes/copies.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { createPodWatch, listPods, type PodWatch } from '../../../inputs/kubernetes/pod-watch.ts';
import { matchesSelector } from '../../../inputs/kubernetes/selector.ts';
import type { WatchOptions } from '../../../inputs/kubernetes/watch.ts';
import {
  APP_NAME_LABEL,
  appNameIn,
  COMPONENT_LABEL,
  hasMemberLabel,
  KNOWN_APPS,
  KNOWN_NAMES,
  knownAppOf,
  MEMBER_LABEL,
  RELEASE_LABEL,
  UNWATCHED_COMPONENT,
} from '../members/known-apps.ts';

type Scope = Pick<GatewayFile, 'selector' | 'namespaces'>;

export interface MemberWatch extends PodWatch {
  /** Whether the watch would deliver a pod with this namespace and these Kubernetes labels. */
  covers(pod: Pod): boolean;
}

const MEMBER_SELECTORS = [`${MEMBER_LABEL.key}=${MEMBER_LABEL.value}`];
const WITHOUT_MEMBER_LABEL = `${MEMBER_LABEL.key}!=${MEMBER_LABEL.value}`;

const byNames = (names: readonly string[]) =>
  selectorWithCopies(
    `${APP_NAME_LABEL} in (${names}),${COMPONENT_LABEL}!=${UNWATCHED_COMPONENT},${WITHOUT_MEMBER_LABEL}`,
  );
const byReleases = (releases: readonly string[]) =>
  `${RELEASE_LABEL} in (${releases}),!${APP_NAME_LABEL},${WITHOUT_MEMBER_LABEL}`;

/** The selector by name also finds the siblings of those apps' members. */
const KNOWN_APP_SELECTORS = [
  byNames(KNOWN_NAMES),
  ...KNOWN_APPS.flatMap(({ name, selector }) => (name === undefined ? selectorWithCopies(selector) : [])),
];

/** Limits the app names, and the Helm releases, that select siblings, because they are part of the request URL. */
export const SIBLING_VALUES_MAX = 200;

/**
 * The Kubernetes label values that select sibling pods. `names` holds the members' app names, except those that
 * KNOWN_APP_SELECTORS already covers. `releases` holds the Helm releases of members that have no app name.
 */
interface SiblingValues {
  readonly names: readonly string[];
  readonly releases: readonly string[];
}

const NO_VALUES: SiblingValues = { names: [], releases: [] };

/**
 * Collects the app names and Helm releases of the members among `pods`, from their Kubernetes labels. Each list is
 * limited to SIBLING_VALUES_MAX entries. The entries that are already in `watched` come first, so that new apps cannot
 * displace them.
 */
function siblingValues(pods: readonly Pod[], watched = NO_VALUES): SiblingValues {
  const names = new Set<string>();
  const releases = new Set<string>();
  for (const pod of pods) {
    const name = appNameIn(pod.labels);
    const release = pod.labels[RELEASE_LABEL];
    if (!release || !(hasMemberLabel(pod) || knownAppOf(pod))) continue;
    if (name === undefined) releases.add(release);
    else if (name !== '' && !KNOWN_NAMES.includes(name)) names.add(name);
  }
  const limited = (all: ReadonlySet<string>, first: readonly string[]) =>
    [...new Set([...first.filter((one) => all.has(one)), ...[...all].sort()])].slice(0, SIBLING_VALUES_MAX);
  return { names: limited(names, watched.names), releases: limited(releases, watched.releases) };
}

function selectorsOf({ names, releases }: SiblingValues): readonly string[] {
  return [...(names.length > 0 ? [byNames(names)] : []), ...(releases.length > 0 ? [byReleases(releases)] : [])];
}

function isInScope(pod: Pod, selectors: readonly string[], namespaces: readonly string[]): boolean {
  const isInNamespace = namespaces.length === 0 || namespaces.includes(pod.namespace);
  return isInNamespace && selectors.some((selector) => matchesSelector(selector, pod.labels));
}

/** Lists the pods once. Rejects with an ApiError. */
export async function listMembers(api: KubernetesApi, { selector, namespaces }: Scope): Promise<readonly Pod[]> {
  if (selector !== undefined) return listPods(api, selector.map(selectorWithCopies), namespaces);
  const labelled = await listPods(api, MEMBER_SELECTORS, namespaces);
  const known = await listPods(api, KNOWN_APP_SELECTORS, namespaces);
  const siblings = await listPods(api, selectorsOf(siblingValues([...labelled, ...known])), namespaces);
  return new LiveUnion<Pod>().of([labelled, known, siblings]).list();
}

export function createMemberWatch({ selector, namespaces }: Scope, options: WatchOptions): MemberWatch {
  if (selector !== undefined) {
    const widened = selector.map(selectorWithCopies);
    const watch = createPodWatch({ ...options, selector: widened, namespaces });
    return { ...watch, covers: (pod) => isInScope(pod, widened, namespaces) };
  }
  let problem: string | undefined;
  let isSynced = false;
  let isRunning = false;
  let isUpdateQueued = false;
  let values = NO_VALUES;
  const union = new LiveUnion<Pod>();
  const newPods = [new Differences<Pod>(), new Differences<Pod>()] as const;
  /**
   * The watches for siblings. When `values` changes, a new watch is appended. The previous watch keeps running until
   * the new one has listed its pods.
   */
  let siblings: readonly PodWatch[] = [];

  const onProblem = () => {
    const first = all()
      .map((watch) => watch.problem())
      .find((why) => why !== undefined);
    if (first === problem) return;
    problem = first;
    options.onProblem(first);
  };
  const onChange = () => {
    // Changes arrive in bursts, so they are handled together.
    if (!isUpdateQueued) queueMicrotask(updateSiblingWatches);
    isUpdateQueued = true;
    options.onChange();
  };
  const open = (selectors: readonly string[]) =>
    createPodWatch({ ...options, selector: selectors, namespaces, onChange, onProblem });
  const labelled = open(MEMBER_SELECTORS);
  const known = open(KNOWN_APP_SELECTORS);
  const all = () => [labelled, known, ...siblings];
  const setSiblingWatches = (kept: readonly PodWatch[]) => {
    for (const watch of siblings) if (!kept.includes(watch)) watch.stop();
    siblings = kept;
    onProblem();
  };

  const updateSiblingWatches = () => {
    isUpdateQueued = false;
    // Wait until every watch has finished its initial list. That way, only one new list request runs at a time, however
    // quickly apps are added.
    if (!isRunning || !all().every((watch) => watch.synced())) return;
    // Listing is expensive for the API server, so the watch is restarted only for new values, not for removed ones.
    const hasNew = (some: SiblingValues): boolean =>
      (['names', 'releases'] as const).some((key) => some[key].some((one) => !values[key].includes(one)));
    const added = newPods[0].take(labelled.live()).added.concat(newPods[1].take(known.live()).added);
    // At the limit, a value that did not fit may fit once another app is gone.
    const isFull = Math.max(values.names.length, values.releases.length) === SIBLING_VALUES_MAX;
    const mayHaveNew = isFull || hasNew(siblingValues(added));
    const wanted = mayHaveNew ? siblingValues(labelled.pods().concat(known.pods()), values) : values;
    if (hasNew(wanted)) {
      values = wanted;
      const next = open(selectorsOf(values));
      setSiblingWatches([...siblings.slice(-1), next]);
      next.start();
    } else if (siblings.length > 1 || !isSynced) {
      setSiblingWatches(siblings.slice(-1));
      // Report the watch as synced only now that the siblings are listed too. Otherwise a starting gateway would not
      // see those pods, and would remove their fences.
      isSynced = true;
      options.onChange();
    }
  };

  /** When a pod's Kubernetes labels change, the pod briefly appears in two watches. */
  const live = (): LiveRows<Pod> => union.of([labelled, known, ...siblings.toReversed()].map((watch) => watch.live()));

  return {
    start() {
      isRunning = true;
      for (const watch of all()) watch.start();
    },
    stop() {
      isRunning = false;
      for (const watch of all()) watch.stop();
    },
    pods: () => live().list(),
    live,
    covers: (pod) => isInScope(pod, [...MEMBER_SELECTORS, ...KNOWN_APP_SELECTORS, ...selectorsOf(values)], namespaces),
    synced: () => isSynced,
    // Ignore a sibling watch that has not finished its initial list. The pods from the other watches are up to date
    // regardless.
    lastAnswerMs: () =>
      Math.min(...[labelled, known, ...siblings.filter((one) => one.synced())].map((one) => one.lastAnswerMs())),
    problem: () => problem,
    isForbidden: () => all().some((watch) => watch.isForbidden()),
    isMissing: () => all().some((watch) => watch.isMissing()),
  };
}
