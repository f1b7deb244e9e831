/** The routes of the admin API. Each maps a request object to a response object, without using a socket. */

import type { Adoption, BriefAdoption } from '../../control/api/adoption.ts';
import type { BriefOverview } from '../../control/api/overview.ts';
import type { PeersResponse } from '../../control/api/peers.ts';
import type { RetireResponse } from '../../control/api/retire.ts';
import type { Status } from '../../control/api/status.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { ANSWER_SIGNATURE_HEADER, signAnswer } from '../../control/probe/answer-signature.ts';
import { adoptionOf, memberAdoptionOf } from './adoption.ts';
import { denyRead, denyWrite, hasBodySignature, tokenUsedBy, validTokens, type WriteToken } from './auth.ts';
import { type AdminRequest, type AdminResponse, failure, JSON_TYPE, json, REPORT_PATH, text } from './http.ts';
import { MEMBERS_LIMIT, membersOf } from './members.ts';
import { LISTENERS_MAX, LISTENERS_PER_CLIENT_MAX, type OverviewFeed } from './overview/feed.ts';
import type { Overview } from './overview/model.ts';
import { pageFile, wantsPage } from './page.ts';
import { peersOf, rejectionsOf } from './peers.ts';
import { rejoinRing } from './rejoin.ts';
import { changeStage } from './stage-change.ts';
import type { ProcessState } from './state.ts';
import { statusOf } from './status.ts';

/** The default and maximum number of rejections per fence in one response. */
export const REJECTIONS_LIMIT = { fallback: 100, max: 500 } as const;

interface Route {
  readonly method: 'GET' | 'POST';
  readonly what: string;
  /** Whether a gateway answers every client. The kubelet and Prometheus have no write token. */
  readonly isPublic?: true;
  answer(
    view: ProcessState,
    request: AdminRequest,
    writeToken: WriteToken,
    feed?: OverviewFeed,
  ): AdminResponse | Promise<AdminResponse>;
}

const ROUTES: Readonly<Record<string, Route>> = {
  '/': {
    method: 'GET',
    what: 'this list; in a browser, the web UI',
    answer: (_, request) => (wantsPage(request) ? pageFile('index.html', request) : text(200, endpoints())),
  },
  '/page.js': { method: 'GET', what: "the web UI's script", answer: (_, request) => pageFile('page.js', request) },
  '/page.css': { method: 'GET', what: "the web UI's styles", answer: (_, request) => pageFile('page.css', request) },
  '/healthz': { method: 'GET', what: 'the process is alive', isPublic: true, answer: () => text(200, 'ok\n') },
  '/startupz': {
    method: 'GET',
    what: 'rules installed and sockets open: the app may start',
    isPublic: true,
    answer: forwarding,
  },
  '/readyz': {
    method: 'GET',
    what: 'the rules are installed, the sockets are open and the app is reachable; otherwise a 503 lists what is missing',
    isPublic: true,
    answer: ready,
  },
  '/metrics': { method: 'GET', what: 'Prometheus metrics', isPublic: true, answer: metrics },
  '/api/v1/status': {
    method: 'GET',
    what: 'the status of every fence',
    answer: async (view) => json<Status>(200, await statusOf(view)),
  },
  '/api/v1/overview': { method: 'GET', what: 'every ring, with its verdict and advice', answer: fromFeed(overview) },
  '/api/v1/events': {
    method: 'GET',
    what: 'the overview whenever it changes, as server-sent events',
    answer: fromFeed(events),
  },
  '/api/v1/peers': {
    method: 'GET',
    what: 'recently seen peers (?fence=)',
    answer: (view, request) => ofFences(view, request, (fences) => json<PeersResponse>(200, peersOf(fences))),
  },
  '/api/v1/members': {
    method: 'GET',
    what: `the ring's members according to gossip (?fence=, ?limit=1..${MEMBERS_LIMIT.max})`,
    answer: (view, request) => limited(view, request, MEMBERS_LIMIT, membersOf),
  },
  '/api/v1/adoption': {
    method: 'GET',
    what: 'whether the next stage is safe, and which members block it (?fence=, ?brief=true)',
    answer: adoption,
  },
  '/api/v1/rejections': {
    method: 'GET',
    what: `recent rejections (?fence=, ?limit=1..${REJECTIONS_LIMIT.max})`,
    answer: (view, request) => {
      const peerText = view.gateway?.peerText;
      return limited(view, request, REJECTIONS_LIMIT, (fences, limit) => rejectionsOf(fences, limit, peerText));
    },
  },
  '/api/v1/stage': {
    method: 'POST',
    what: 'change a stage: {"fence": "", "stage": "", "force": false}. To change a whole ring, replace "fence" with "label": the cluster label in hex. With "label", add "check": true for a dry run',
    async answer(view, request, _, feed) {
      const response = await changeStage(view, request);
      if (response.status === 200) feed?.expire();
      return response;
    },
  },
  [REPORT_PATH]: {
    method: 'POST',
    what: 'a gateway reports its rings to the leader',
    answer: (view, request, writeToken) =>
      view.report?.(request.body, tokenUsedBy(request, writeToken) ?? '') ??
      failure(404, 'this process is not a gateway installed by the Helm chart'),
  },
  '/api/v1/rejoin': { method: 'POST', what: 'join the halves of a split ring: {"ring": ""}', answer: rejoinRing },
  '/api/v1/retire': {
    method: 'POST',
    what: 'a gateway removes its rules from all pods on the node, and stops fencing those pods',
    answer: retire,
  },
};

/**
 * The URL paths that a gateway serves on the address of a fenced pod. The clients are other fences and gateways,
 * `--fleet` commands, and the init container that waits for the fence.
 */
export const PEER_PATHS: ReadonlySet<string> = new Set(['/api/v1/adoption', '/api/v1/stage', REPORT_PATH, '/startupz']);

/** Handles one request. */
export async function route(
  view: ProcessState,
  request: AdminRequest,
  writeToken: WriteToken,
  feed?: OverviewFeed,
): Promise<AdminResponse> {
  const found = Object.hasOwn(ROUTES, request.path) ? ROUTES[request.path] : undefined;
  if (found === undefined) return failure(404, 'no such path; GET / lists all paths');
  // HEAD is a GET whose body the server leaves out.
  const method = request.method === 'HEAD' ? 'GET' : request.method;
  if (method !== found.method) return failure(405, `use ${found.method}`, { allow: found.method });
  if (found.isPublic) return found.answer(view, request, writeToken, feed);
  // Other fences cannot sign their queries, because they may belong to a sidecar or a host that has no write token.
  if (request.isAtMember && found.answer === adoption && request.query.get('brief') === 'true')
    return adoption(view, request, writeToken);
  const denied = method === 'POST' ? denyWrite(request, writeToken) : await denyRead(view, request, writeToken);
  if (denied !== undefined) return denied;
  if (request.query.get('recheck') === 'true') await recheckFences(view, feed);
  return found.answer(view, request, writeToken, feed);
}

/**
 * Queries the ring's other fences for their stages again. `ringfence status` triggers this with `?recheck=true` on its
 * first request, so that it does not show cached stages.
 */
async function recheckFences({ fences }: ProcessState, feed: OverviewFeed | undefined): Promise<void> {
  const haveNewAnswers = await Promise.all(fences.map(({ adoption }) => adoption.recheckFences()));
  if (haveNewAnswers.includes(true)) feed?.expire();
}

async function retire(view: ProcessState, request: AdminRequest): Promise<AdminResponse> {
  if (hasBodySignature(request))
    return failure(403, 'retiring a gateway requires the write token, or a signature that covers the path');
  if (view.retire === undefined) return failure(404, 'this process is not a gateway');
  const failed = await view.retire();
  return json<RetireResponse>(failed.length === 0 ? 200 : 500, { failed });
}

function endpoints(): string {
  const lines = Object.entries(ROUTES).map(
    ([path, { method, what }]) => `${method.padEnd(4)} ${path.padEnd(20)} ${what}`,
  );
  return `ringfence admin API\n\n${lines.join('\n')}\n`;
}

function ready(view: ProcessState): Promise<AdminResponse> {
  return probe(view, 'ready', view.notReady);
}

/** The app starts only after `/startupz` passes, so checking the app would deadlock. */
function forwarding(view: ProcessState): Promise<AdminResponse> {
  return probe(view, 'forwarding', view.notForwarding ?? view.notReady);
}

async function probe(view: ProcessState, state: string, whyNot: ProcessState['notReady']): Promise<AdminResponse> {
  const reasons =
    view.gatewayNotReady === undefined
      ? view.fences.flatMap(({ config: { name } }) => whyNot(name).map((reason) => `${name}: ${reason}`))
      : await view.gatewayNotReady();
  return reasons.length === 0 ? text(200, `${state}\n`) : text(503, `not ${state}\n${reasons.join('\n')}\n`);
}

async function metrics(view: ProcessState): Promise<AdminResponse> {
  const { contentType, body } = await view.metrics();
  return { status: 200, contentType, body };
}

function fromFeed(answer: (feed: OverviewFeed, request: AdminRequest) => ReturnType<Route['answer']>): Route['answer'] {
  return (_view, request, _writeToken, feed) =>
    feed === undefined ? failure(404, 'this listener does not serve the overview') : answer(feed, request);
}

async function overview(feed: OverviewFeed, { query }: AdminRequest): Promise<AdminResponse> {
  const body = await feed.json();
  if (query.get('brief') !== 'true') return { status: 200, contentType: JSON_TYPE, body: `${body}\n` };
  // `status --fleet` queries every fence of a ring, and the member tables would be most of each response.
  const { rings } = JSON.parse(body) as Overview;
  return json<BriefOverview>(200, {
    rings: rings.map(({ id, verdict, signals, handoverFacts, observation }) => ({
      id,
      verdict,
      signals,
      observation,
      handoverFacts: handoverFacts && { members: handoverFacts.members, adoptsLabel: handoverFacts.adoptsLabel },
    })),
  });
}

function events(feed: OverviewFeed, { remoteAddress }: AdminRequest): AdminResponse {
  if (!feed.hasCapacity(remoteAddress)) {
    const why = `too many listeners: at most ${LISTENERS_MAX}, and ${LISTENERS_PER_CLIENT_MAX} per address`;
    return failure(503, why, { 'retry-after': '10', connection: 'close' });
  }
  return {
    status: 200,
    contentType: 'text/event-stream; charset=utf-8',
    body: '',
    // This header stops nginx from holding events back until its buffer is full.
    headers: { 'x-accel-buffering': 'no' },
    stream: (out) => feed.listen(remoteAddress, out),
  };
}

function adoption(view: ProcessState, request: AdminRequest, writeToken: WriteToken): AdminResponse {
  const brief = request.query.get('brief') ?? 'false';
  if (brief !== 'true' && brief !== 'false') return failure(400, 'brief must be true or false');
  return ofFences(view, request, (fences) => {
    const body =
      request.isAtMember && brief === 'true'
        ? memberAdoptionOf(view, fences, request.remoteAddress)
        : adoptionOf(view, fences, brief === 'true');
    const response = json<BriefAdoption | Adoption>(200, body);
    const nonce = request.query.get('nonce');
    // A signature lets its recipient guess the token offline, so sign only what needs it.
    if (nonce === null || !body.fences.some(({ command }) => command !== undefined)) return response;
    const signature = signAnswer(validTokens(writeToken), nonce, response.body);
    return { ...response, headers: { [ANSWER_SIGNATURE_HEADER]: signature } };
  });
}

/** Validates `?limit=`, and responds with at most that many rows. */
function limited<Body>(
  view: ProcessState,
  request: AdminRequest,
  { fallback, max }: { readonly fallback: number; readonly max: number },
  answer: (fences: readonly FenceState[], limit: number) => Body,
): AdminResponse {
  const given = request.query.get('limit');
  const limit = given === null ? fallback : /^\d{1,5}$/.test(given) ? Number(given) : 0;
  if (limit < 1 || limit > max) return failure(400, `limit must be 1 to ${max}`);
  return ofFences(view, request, (fences) => json<Body>(200, answer(fences, limit)));
}

/** Responds for all fences, or only for the one in `?fence=`. */
function ofFences(
  view: ProcessState,
  request: AdminRequest,
  answer: (fences: readonly FenceState[]) => AdminResponse,
): AdminResponse {
  const name = request.query.get('fence');
  if (name === null) return answer(view.fences);
  const fences = view.fences.filter(({ config }) => config.name === name);
  return fences.length === 0 ? failure(404, 'no fence has that name') : answer(fences);
}
