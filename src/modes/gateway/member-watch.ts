/**
 * Watches the pods that may be members (selection.ts). Every node has a gateway, so none watches all pods: the API server filters them by their labels.
 */
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { createPodWatch, listPods, type PodWatch } from '../../inputs/kubernetes/pod-watch.ts';
import type { WatchOptions } from '../../inputs/kubernetes/watch.ts';
import {
  APP_LABEL,
  COMPONENT_LABEL,
  hasMemberLabel,
  KNOWN_APPS,
  KNOWN_NAMES,
  knownAppOf,
  MEMBER_LABEL,
  RELEASE_LABEL,
} from './known-apps.ts';

type Scope = Pick<GatewayFile, 'selector' | 'namespaces'>;

const LABELLED = [`${MEMBER_LABEL.key}=${MEMBER_LABEL.value}`];
const UNLABELLED = `${MEMBER_LABEL.key}!=${MEMBER_LABEL.value}`;

/** Loki's canary never gossips, and has a pod on every node. */
const byNames = (names: readonly string[]) => `${APP_LABEL} in (${names}),${COMPONENT_LABEL}!=canary,${UNLABELLED}`;
const byReleases = (releases: readonly string[]) => `${RELEASE_LABEL} in (${releases}),!${APP_LABEL},${UNLABELLED}`;

/** The pods of known apps, and their siblings. */
const KNOWN = [
  byNames(KNOWN_NAMES),
  ...KNOWN_APPS.flatMap(({ name, selector }) => (name === undefined ? selector : [])),
];

/** The most names, and the most releases, whose siblings are watched beside those of known apps. They are part of a URL. */
export const SIBLING_VALUES_MAX = 200;

/** What tells the siblings that KNOWN misses: the names of other apps, and the releases of members that have no name. */
interface SiblingValues {
  readonly names: readonly string[];
  readonly releases: readonly string[];
}

const NO_VALUES: SiblingValues = { names: [], releases: [] };

/** Values that are `watched` already come first, so that new apps push none of them over the limit. */
function siblingValues(pods: readonly Pod[], watched = NO_VALUES): SiblingValues {
  const [names, releases] = [new Set<string>(), new Set<string>()];
  for (const pod of pods) {
    const { [APP_LABEL]: name, [RELEASE_LABEL]: release } = pod.labels;
    if (!release || !(hasMemberLabel(pod) || knownAppOf(pod))) continue;
    if (name === undefined) releases.add(release);
    else if (name !== '' && !KNOWN_NAMES.includes(name)) names.add(name);
  }
  const bounded = (all: ReadonlySet<string>, first: readonly string[]) =>
    [...new Set([...first.filter((one) => all.has(one)), ...[...all].sort()])].slice(0, SIBLING_VALUES_MAX);
  return { names: bounded(names, watched.names), releases: bounded(releases, watched.releases) };
}

function selectorsOf({ names, releases }: SiblingValues): readonly string[] {
  return [...(names.length > 0 ? [byNames(names)] : []), ...(releases.length > 0 ? [byReleases(releases)] : [])];
}

/** A pod whose labels change is in two watches for a moment. */
function joined(labelled: readonly Pod[], others: readonly Pod[]): readonly Pod[] {
  const rest = new Map(others.filter((pod) => !hasMemberLabel(pod)).map((pod) => [pod.uid, pod]));
  if (rest.size > 0) for (const { uid } of labelled) rest.delete(uid);
  return [...rest.values()].concat(labelled);
}

/** Lists the pods once. Rejects with an ApiError. */
export async function listMembers(api: KubernetesApi, { selector, namespaces }: Scope): Promise<readonly Pod[]> {
  if (selector !== undefined) return listPods(api, selector, namespaces);
  const labelled = await listPods(api, LABELLED, namespaces);
  const known = await listPods(api, KNOWN, namespaces);
  const siblings = await listPods(api, selectorsOf(siblingValues([...labelled, ...known])), namespaces);
  return joined(labelled, [...siblings, ...known]);
}

export function createMemberWatch({ selector, namespaces }: Scope, options: WatchOptions): PodWatch {
  if (selector !== undefined) return createPodWatch({ ...options, selector, namespaces });
  let problem: string | undefined;
  let isSynced = false;
  let isRunning = false;
  let isDue = false;
  let values = NO_VALUES;
  /** The last one is for `values`. The one before it stays until the last has listed its pods. */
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
    // Changes come in bursts.
    if (!isDue) queueMicrotask(followSiblings);
    isDue = true;
    options.onChange();
  };
  const open = (selectors: readonly string[]) =>
    createPodWatch({ ...options, selector: selectors, namespaces, onChange, onProblem });
  const [labelled, known] = [open(LABELLED), open(KNOWN)];
  const all = () => [labelled, known, ...siblings];
  const keepSiblings = (kept: readonly PodWatch[]) => {
    for (const watch of siblings) if (!kept.includes(watch)) watch.stop();
    siblings = kept;
    onProblem();
  };

  const followSiblings = () => {
    isDue = false;
    // One list at a time, however fast apps are added.
    if (!isRunning || !all().every((watch) => watch.synced())) return;
    const wanted = siblingValues(labelled.pods().concat(known.pods()), values);
    // A list is expensive for the API server, so an app that goes causes none.
    const isNew = (key: keyof SiblingValues) => wanted[key].some((one) => !values[key].includes(one));
    if (isNew('names') || isNew('releases')) {
      values = wanted;
      const next = open(selectorsOf(values));
      keepSiblings([...siblings.slice(-1), next]);
      next.start();
    } else if (siblings.length > 1 || !isSynced) {
      keepSiblings(siblings.slice(-1));
      // Only now, because a gateway that starts without knowing the siblings would take their fences away.
      isSynced = true;
      options.onChange();
    }
  };

  return {
    start() {
      isRunning = true;
      for (const watch of all()) watch.start();
    },
    stop() {
      isRunning = false;
      for (const watch of all()) watch.stop();
    },
    pods: () =>
      joined(
        labelled.pods(),
        [...siblings, known].flatMap((watch) => watch.pods()),
      ),
    synced: () => isSynced,
    // A watch that is still listing its first pods does not make the others' pods stale.
    lastAnswerMs: () =>
      Math.min(...[labelled, known, ...siblings.filter((one) => one.synced())].map((one) => one.lastAnswerMs())),
    problem: () => problem,
    isForbidden: () => all().some((watch) => watch.isForbidden()),
    isMissing: () => all().some((watch) => watch.isMissing()),
  };
}
