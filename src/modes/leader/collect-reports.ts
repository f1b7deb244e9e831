/**
 * Collects reports for the leader from the gateways of all nodes that have members. The requests go directly from pod
 * to pod, so they put no load on the API server.
 */

import { randomUUID } from 'node:crypto';
import { request } from 'node:http';
import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import { parseJson } from '../../base/process/json.ts';
import { inLanes } from '../../base/process/lanes.ts';
import type { GatewayAddress } from '../../control/fence/leader.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { fieldsOf } from '../../inputs/kubernetes/fields.ts';
import { isWrongToken, type Signer, sameSecret, signersOf, type WriteToken } from '../../report/admin/auth.ts';
import { QUESTION_MAX_BYTES, REPORT_PATH } from '../../report/admin/http.ts';
import { readBody } from '../../report/admin/server.ts';
import {
  type NodeReport,
  type ReportRequest,
  type Roster,
  reportSchema,
  SIGNATURE_HEADER,
  signReport,
} from './messages.ts';

/** The timeout of a request, from dialling the gateway to the end of its report. */
const QUERY_TIMEOUT_MS = 3_000;
/** The size limit of a report, which needs about 300 bytes per fence. */
const REPORT_MAX_BYTES = 4 * 1024 * 1024;
/** If 50 of 500 nodes hang, querying all nodes takes twice QUERY_TIMEOUT_MS. */
const QUERY_CONCURRENCY = 32;
/**
 * A node counts as unresponsive once it has not responded for this long. A gateway that misses a single request may
 * just be busy or being replaced.
 */
export const UNRESPONSIVE_AFTER_MS = 15_000;

/** Resolves with the report of the gateway at `address`, or with an escaped error message. Never rejects. */
export type QueryGateway = (
  address: string,
  rosters: ReportRequest['rosters'],
  variant?: Pick<ReportRequest, 'pod' | 'isForMember'>,
) => Promise<NodeReport | string>;

/** If a gateway does not know the newest write token, the request is retried with each other valid signature. */
export function createGatewayClient(port: number, writeToken: WriteToken, clock: Clock): QueryGateway {
  return (host, rosters, variant) => {
    const nonce = randomUUID();
    const requestBody = JSON.stringify({ nonce, rosters, ...variant } satisfies ReportRequest);
    const signers = signersOf(writeToken, { method: 'POST', path: REPORT_PATH, body: requestBody });
    const signal = timeoutSignal(clock, QUERY_TIMEOUT_MS);
    return queryWithSigners(signers, { host, port, clock, signal, nonce, requestBody });
  };
}

interface Call {
  readonly host: string;
  readonly port: number;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  readonly nonce: string;
  readonly requestBody: string;
}

async function queryWithSigners([signer, ...others]: readonly Signer[], call: Call): ReturnType<QueryGateway> {
  if (signer === undefined) return 'there is no write token to sign the request';
  const { host, port, clock, signal, nonce, requestBody } = call;
  const headers = { 'content-type': 'application/json', authorization: signer.sign(clock.wallNow()) };
  const asked = request({ host, port, method: 'POST', path: REPORT_PATH, headers, signal, agent: false });
  try {
    const response = await new Promise<Parameters<typeof readBody>[0]>((resolve, reject) => {
      asked.on('response', resolve).on('error', reject).on('close', reject).end(requestBody);
    });
    const body = (await readBody(response, REPORT_MAX_BYTES)) ?? '';
    if (response.statusCode !== 200) {
      const errorBody = fieldsOf(parseJson(body) ?? { error: 'no reason given' });
      if (isWrongToken(errorBody) && others.length > 0) return queryWithSigners(others, call);
      return `its gateway refused the request: ${escapeText(String(errorBody['error']), 200)}`;
    }
    if (!sameSecret(String(response.headers[SIGNATURE_HEADER]), signReport(signer.token, nonce, body)))
      return "the response from its gateway's address is not signed with the write token";
    return reportSchema.safeParse(JSON.parse(body)).data ?? "its gateway's report cannot be read";
  } catch (error) {
    if (signal.aborted) return `its gateway did not respond within ${QUERY_TIMEOUT_MS / 1_000} s`;
    return `its gateway cannot be reached: ${(error as NodeJS.ErrnoException | undefined)?.code ?? 'no response'}`;
  } finally {
    asked.destroy();
  }
}

export interface NodeResult {
  /**
   * The node's last report, and the address of the gateway that sent it. Undefined once the node counts as
   * unresponsive.
   */
  readonly last: { readonly report: NodeReport; readonly address: string } | undefined;
  readonly isFresh: boolean;
  /** Why the node is unresponsive. Undefined if it is not. */
  readonly whyUnresponsive: string | undefined;
  /** When the node last responded, or when it was first queried if it never has. */
  readonly sinceMs: number;
}

export interface DigestedRoster {
  readonly digest: string;
  readonly bytes: number;
  readonly roster: Roster;
}

export interface Round {
  readonly queryGateway: QueryGateway;
  readonly clock: Clock;
  /** The rings that have pods on each node. */
  readonly nodes: ReadonlyMap<string, readonly string[]>;
  readonly gateways: ReadonlyMap<string, readonly GatewayAddress[]>;
  readonly rosters: ReadonlyMap<string, DigestedRoster>;
  readonly before: ReadonlyMap<string, NodeResult>;
}

/** Queries every node once. */
export async function collectReports(round: Round): Promise<ReadonlyMap<string, NodeResult>> {
  const results = new Map<string, NodeResult>();
  await inLanes(round.nodes.keys(), QUERY_CONCURRENCY, async (node) => results.set(node, await queryNode(node, round)));
  return results;
}

async function queryNode(node: string, round: Round): Promise<NodeResult> {
  const { queryGateway, clock, gateways } = round;
  const before = round.before.get(node);
  const rosters = rostersFor(round.nodes.get(node) ?? [], round.rosters, before?.last?.report);
  const asked = (gateways.get(node) ?? []).map(async ({ address }) => ({
    address,
    report: await queryGateway(address, rosters),
  }));
  const all = await Promise.all(asked);
  // Check the node name in the report. After a power cut, the listed address may belong to another node's gateway.
  //
  // During an upgrade a node has two gateways, and one of them is still opening or closing its fences. Use the report
  // with more fences.
  const [last] = all
    .flatMap(({ address, report }) => (typeof report !== 'string' && report.node === node ? { address, report } : []))
    .sort((a, b) => countFences(b.report) - countFences(a.report));
  const nowMs = clock.now();
  if (last !== undefined) return { last, isFresh: true, whyUnresponsive: undefined, sinceMs: nowMs };
  const sinceMs = before?.sinceMs ?? nowMs;
  if (before?.last !== undefined && nowMs - sinceMs < UNRESPONSIVE_AFTER_MS) return { ...before, isFresh: false };
  const why = all[0]?.report ?? 'no gateway is running on that node';
  const whyUnresponsive = typeof why === 'string' ? why : 'a gateway from a different node responded instead';
  return { last: undefined, isFresh: false, whyUnresponsive, sinceMs };
}

/**
 * Returns the rosters (each ring's list of fences) to send to a node. For a roster that the node already has, only the
 * digest is sent. Rosters that do not fit into this request are sent with the next one.
 */
function rostersFor(
  rings: readonly string[],
  all: Round['rosters'],
  report: NodeReport | undefined,
): ReportRequest['rosters'] {
  const has = new Map(report?.rings.map(({ ring, roster }) => [ring, roster]));
  let remainingBytes = QUESTION_MAX_BYTES * 0.9;
  return rings.flatMap((ring) => {
    const known = all.get(ring);
    if (known === undefined) return [];
    const { digest, bytes, roster } = known;
    if (has.get(ring) === digest || bytes > remainingBytes) return { ring, digest };
    remainingBytes -= bytes;
    return { ring, digest, roster };
  });
}

function countFences({ rings }: NodeReport): number {
  return rings.reduce((sum, { fences }) => sum + fences.length, 0);
}
