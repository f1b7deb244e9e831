/** Reads the hash rings of a ring of dskit members. Gossip brings every hash ring to every member, so one of them is asked. */

import { groups } from '../../base/process/group-by.ts';
import { pagePathsOf, withoutMember } from '../../control/ring/orphans.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { ANSWER_MAX_BYTES, type PageLimits, type PageReader } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { COMPONENT_LABEL } from '../../modes/gateway/known-apps.ts';
import type { HashRing, HashRings } from './instances.ts';
import { readHashRing, readRingPage } from './pages.ts';
import { type ReadPod, TIME_IS_OVER, whyUnread } from './read-pod.ts';

/** 500 instances with 512 tokens each make some 3 MB. */
const LIMITS: PageLimits = { maxMs: 5_000, maxBytes: ANSWER_MAX_BYTES };
/** The apps have up to ten hash rings. */
const KEYS_MAX = 32;
/** How many members are asked for the hash rings, and how many kinds of pods for the page that forgets an instance. */
const TRIED_MAX = { members: 2, components: 12 } as const;

export interface ReadMember {
  readonly pod: Pod;
  readonly reading: ReadPod;
}

type Get = (path: string) => Promise<string | ApiError>;

/** Undefined where no member has a store, as in a ring of Alertmanagers. Never rejects. */
export async function readHashRings(
  api: PageReader,
  members: readonly ReadMember[],
  pods: readonly Pod[],
  deadline: AbortSignal,
): Promise<HashRings | undefined> {
  const get: Get = (path) => api.page(path, LIMITS, deadline).catch((error: ApiError) => error);
  // A member that has just started may not have heard of all instances yet.
  const informed = members
    .filter(({ reading }) => reading.store !== undefined)
    .sort((a, b) => b.reading.members.length - a.reading.members.length);
  let found: HashRings | undefined;
  for (const member of informed.slice(0, TRIED_MAX.members)) {
    found = await readStore(get, member, informed, pods);
    if (found.whyUnread === undefined) break;
    if (deadline.aborted) return { ...found, whyUnread: TIME_IS_OVER };
  }
  return found;
}

async function readStore(
  get: Get,
  { pod, reading }: ReadMember,
  all: readonly ReadMember[],
  pods: readonly Pod[],
): Promise<HashRings> {
  const { keys = [], nowS = Number.NaN } = reading.store ?? {};
  const rings: HashRing[] = [];
  let why = keys.length > KEYS_MAX ? `${pod.name} has more than ${KEYS_MAX} of them` : undefined;
  for (const key of keys.slice(0, KEYS_MAX)) {
    const page = await get(`${reading.server}/memberlist?${new URLSearchParams({ viewKey: key, format: 'json' })}`);
    const instances = page instanceof ApiError ? undefined : readHashRing(page);
    if (instances === undefined) {
      why ??= whyUnread(`the key ${escapeText(key)} at ${pod.name}`, page, 'a hash ring');
      continue;
    }
    const odd = withoutMember(instances, reading.members, nowS).find(({ id }) => !pods.some(({ name }) => name === id));
    rings.push({ key, instances, page: odd && (await findPage(get, key, odd.id, all)) });
  }
  return { rings, nowS, whyUnread: why };
}

/** Apps serve the page of a hash ring at different paths, and only in some of their components. So it is looked for, and must list the instance. */
async function findPage(get: Get, key: string, id: string, all: readonly ReadMember[]): Promise<string | undefined> {
  const components = groups(all, ({ pod }) => pod.labels[COMPONENT_LABEL] ?? '').slice(0, TRIED_MAX.components);
  for (const path of pagePathsOf(key)) {
    for (const [{ reading }] of components) {
      const page = await get(`${reading.server}${path}`);
      if (typeof page === 'string' && readRingPage(page)?.includes(id)) return `${reading.server}${path}`;
    }
  }
  return undefined;
}
