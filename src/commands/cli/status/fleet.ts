/**
 * `ringfence status --fleet`: lists each ring's members, whether they belong to it, and the stages of their fences. It
 * also queries the ring's other fences or gateways.
 */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { table } from '../../../base/terminal/table.ts';
import { clipped, count, type Text, toned } from '../../../base/terminal/text.ts';
import { ADOPTION_PATH } from '../../../control/probe/fleet.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { isPodsSource } from '../../../report/findings/released.ts';
import { isBroken } from '../../../report/findings/row.ts';
import {
  type AdminCall,
  adoptionPath,
  askAdoption,
  type Fields,
  fieldsOf,
  listOf,
  noSuchRing,
  textOf,
  withRecheck,
} from '../client/admin.ts';
import { clusterRows, remoteRingLines } from '../client/cluster.ts';
import { handoverLines } from '../client/handover.ts';
import { askOtherGateways, fencesOf, type GatewayFences } from '../client/other-gateways.ts';
import { askOverview, belongsText, chosenRings, chosenVerdict, sentenceOf } from '../client/overview.ts';
import { signalFields } from '../client/signals.ts';
import { exitCodeOf } from './exit-code.ts';
import { firstOf, NAME_MAX_CHARS, printReport, readinessTone, stepLines } from './findings.ts';
import { overviewOfFleet, ringOfFleet } from './fleet-health.ts';
import { printJson } from './json.ts';
import type { StatusFlags } from './status.ts';
import { awayLines, summaryParts } from './summary.ts';

/** The maximum number of members, and of unresponsive nodes, in the summary. */
const MEMBERS_MAX = 12;
const MISSING_MAX = 3;
const NAME_WIDTH = 8;

/** If a fence last responded longer ago than this, the output shows the age of that response. */
const FENCE_FRESH_MS = 5_000;

const HEADS = ['NAME', 'ADDRESS', 'STATE', 'BELONGS', 'FENCE', 'PINGS', 'SENT LABEL', 'SENT UNLABELLED', 'WHY'];
const KEYS = ['NAME', 'STATE', 'BELONGS', 'FENCE'];

/**
 * Resolves with the exit code. Rejects with a CliError if the admin API does not respond, if no fence has the name
 * given with `--fence`, or if the fence's Ringfence release does not serve /api/v1/adoption.
 */
export async function printFleet(flags: StatusFlags): Promise<number> {
  const { admin, token, fence: only, ring } = flags;
  if (flags.json !== true && only === undefined) {
    const { answer, fences } = await askAdoption({ admin, token, path: ADOPTION_PATH });
    if (answer['node'] !== undefined) return printRings(flags, { admin, fences }, answer['node']);
  }
  const { answer, fences: all } = await askAdoption({ admin, token, path: withRecheck(adoptionPath(only)) }, only);
  if (all.length === 0) throw new CliError(EXIT.failure, [oneLine(`ringfence: no fence named ${only}`)]);
  const fences = all.filter(({ cluster }) => ring === undefined || cluster === ring);
  if (ring !== undefined && fences.length === 0)
    throw noSuchRing(
      ring,
      all.map(({ cluster }) => cluster),
    );
  const local = await askOverview(admin, token);
  // At a gateway, the leader has already combined the signals.
  const { combined: overview, missing } =
    local === undefined || answer['node'] !== undefined
      ? { combined: local, missing: [] }
      : await overviewOfFleet(local, fences, admin);
  const verdict = chosenVerdict(overview, flags);
  if (flags.json === true) {
    printJson({ ...answer, fences, ...(missing.length > 0 && { unresponsive: missing }) }, overview, flags);
  } else if (flags.verbose === true || verdict === undefined) {
    const parts = fences.map((fence) => {
      const [judged] = chosenRings(overview, { fence: String(fence['name']) });
      const signals = signalFields(judged, NAME_WIDTH, { shown: verdict?.text ?? '', isVerbose: true });
      const handover = judged === undefined ? [] : handoverLines(judged, judged.ladder.stage, NAME_WIDTH);
      return fleetLines(fence, [...signals, ...handover]);
    });
    printReport(verdict, [missingLines(missing, missing.length), ...parts]);
  } else {
    const head = [...missingLines(missing, MISSING_MAX), ...awayLines(overview?.away, Date.now())];
    printReport(verdict, [head, ...fleetSummary(chosenRings(overview, flags), verdict)]);
  }
  return flags.exitCode === true ? exitCodeOf(overview, flags, { isIncomplete: missing.length > 0 }) : EXIT.ok;
}

function missingLines(missing: readonly string[], max: number): Block[] {
  const lines = missing.map((line) => toned('warn', line));
  return firstOf(lines, max, (more) => `and ${more} more; see --verbose`);
}

function fleetSummary(rings: readonly RingOverview[], verdict: Verdict | undefined): Block[][] {
  const shown = rings.map((ring) => {
    const stages = ring.ladder.rungs.flatMap(({ stage, fences }) => (fences === 0 ? [] : `${fences} at ${stage}`));
    const subtitle = `${count(ring.living.total, 'live member')}; known fences: ${stages.join(', ')}`;
    return { ring, fences: [], subtitle, detailFlags: '--verbose' };
  });
  return summaryParts(shown, { verdict, membersMax: MEMBERS_MAX });
}

/** Prints the rings of all gateways. Each ring appears once, because its fences know the same members. */
async function printRings(flags: StatusFlags, here: GatewayFences, node: unknown): Promise<number> {
  const { ring, token, verbose } = flags;
  const { answered, missing } = await askOtherGateways(here.admin, node);
  const all = fencesOf([here, ...answered]);
  const rings = [...new Set(all.map(({ fence }) => String(fence['cluster'])))].sort();
  const overviews = new Map<string, Overview | undefined>();
  const asked: AskedRing[] = [];
  for (const name of rings.filter((one) => ring === undefined || one === ring)) {
    const ours = all
      .filter(({ fence }) => fence['cluster'] === name)
      .map(({ gateway, fence }) => ({
        admin: gateway.admin,
        token: gateway === here ? token : undefined,
        path: withRecheck(adoptionPath(String(fence['name']))),
        fence: String(fence['name']),
      }));
    asked.push(await askRing(name, ours, overviews));
  }
  const overview = overviews.get(here.admin) ?? (await askOverview(here.admin, token));
  // The leader may know rings whose gateways this command cannot reach.
  const unreached = clusterRows(overview, ring).filter(({ id }) => !rings.includes(id));
  if (ring !== undefined && asked.length + unreached.length === 0) throw noSuchRing(ring, rings, missing);
  asked.sort((a, b) => Number(isBroken(b.judged?.verdict.kind ?? '')) - Number(isBroken(a.judged?.verdict.kind ?? '')));
  const figures = `${count(all.length, 'fence')} in ${count(rings.length, 'ring')} on ${count(answered.length + 1, 'node')}`;
  const judged = asked.flatMap((one) => one.judged ?? []);
  const remote = unreached.map((row) => remoteRingLines(row, { shown: '', isVerbose: verbose === true }));
  // The summary needs the overview, which is the data behind the web UI. Gateways on older Ringfence releases do not
  // serve it, so fall back to the verbose output.
  if (verbose === true || judged.length < asked.length) {
    const parts = asked.map((one) => fleetLines(ringOf(one.told), healthLines(one.judged)));
    printReport(undefined, [[figures, ...missingLines(missing, missing.length)], ...parts, ...remote]);
  } else {
    const verdict = judged.length === 1 && unreached.length === 0 ? judged[0]?.verdict : undefined;
    const head = [
      figures,
      ...missingLines(missing, MISSING_MAX),
      ...awayLines(overview?.away, Date.now(), textOf(node)),
    ];
    printReport(verdict, [head, ...fleetSummary(judged, verdict), ...remote]);
  }
  return flags.exitCode === true ? exitCodeOf(overview, flags, { rings: judged }) : EXIT.ok;
}

function healthLines(ring: RingOverview | undefined): Block[] {
  if (ring === undefined) return [];
  const signals = signalFields(ring, NAME_WIDTH, { shown: ring.verdict.text, isVerbose: true });
  return [paragraph('  ', sentenceOf(ring.verdict)), ...signals, ...handoverLines(ring, ring.ladder.stage, NAME_WIDTH)];
}

interface AskedRing {
  readonly told: readonly Fields[];
  /**
   * The ring's entry in the overview (the data behind the web UI), as served by the gateway that runs the ring's first
   * fence. If that gateway has no leader, the verdict and the signals also cover the ring's other gateways.
   */
  readonly judged: RingOverview | undefined;
}

/**
 * Queries the state of one ring. `calls` has one admin API request for each of the ring's fences. `overviews` caches
 * each gateway's overview (the data behind the web UI), so that it is fetched only once.
 */
async function askRing(
  ring: string,
  calls: readonly (AdminCall & { readonly fence: string })[],
  overviews: Map<string, Overview | undefined>,
): Promise<AskedRing> {
  const told: Fields[] = [];
  // A fence lists all members except its own, so query a second fence too.
  for (const call of calls.slice(0, 2)) told.push(...(await askAdoption(call)).fences);
  const { admin = '', token } = calls[0] ?? {};
  if (!overviews.has(admin)) overviews.set(admin, await askOverview(admin, token));
  const overview = overviews.get(admin);
  const [judged] = chosenRings(overview, { ring });
  if (judged === undefined || clusterRows(overview, ring).length > 0) return { told, judged };
  const others = groups(calls, (call) => call.admin)
    .slice(1)
    .map(([call]) => ({ name: call.fence, admin: call.admin, mustRespond: false }));
  return { told, judged: (await ringOfFleet(judged, others)).combined };
}

/** Returns the first fence's response, plus the members that only the other fences list. */
function ringOf([first = {}, ...others]: readonly Fields[]): Fields {
  const all = [first, ...others].flatMap(({ members }) => listOf(members).map(fieldsOf));
  const named = new Set(all.flatMap(({ name, address }) => (name === null ? [] : address)));
  const found = new Map<string, Fields>();
  for (const member of all) {
    const { name, address, port } = member;
    const key = JSON.stringify([name, address, port]);
    if (!found.has(key) && (name !== null || !named.has(address))) found.set(key, member);
  }
  const members = [...found.values()];
  const more = Number(first['membersTotal']) - listOf(first['members']).length;
  const name = `${textOf(first['cluster'])}, as seen by ${textOf(first['name'])}`;
  return { ...first, name, members, membersTotal: members.length + Math.max(0, more) };
}

/** Formats one fence: its stage, the obstacles to the next stage, and its member table with foreign members first. */
function fleetLines(fence: Fields, health: readonly Block[]): Block[] {
  const atMs = Date.parse(textOf(fence['at']) ?? '');
  const members = listOf(fence['members'])
    .map(fieldsOf)
    .sort((a, b) => Number(b['belongs'] === 'foreign') - Number(a['belongs'] === 'foreign'));
  const knowsPods = listOf(fence['dns']).map(fieldsOf).some(isPodsSource);
  const listed = knowsPods ? 'not in gossip' : 'in DNS only';
  const total = fence['membersTotal'];
  const more = typeof total === 'number' ? total - members.length : 0;
  const step = listOf(fence['steps']).find((one) => fieldsOf(one)['to'] === fence['next']);
  const { readiness } = fieldsOf(step);
  const next =
    step === undefined
      ? 'no higher stage'
      : toned(readinessTone(readiness), `${textOf(fence['next'])} is ${textOf(readiness) ?? 'unknown'}`);
  return [
    [toned('strong', `${textOf(fence['name'])}: ${textOf(fence['stage'])}`), '; ', next],
    ...health,
    ...stepLines(step, 2),
    members.length === 0
      ? '  No other member is known yet.'
      : table({ heads: HEADS, keys: KEYS, rows: members.map((member) => rowOf(member, atMs, listed)) }),
    ...(more > 0 ? [`and ${more} more members`] : []),
  ];
}

function idleRowOf({ address, port, idle }: Fields): readonly Text[] {
  const { stage, starting } = fieldsOf(idle);
  const fence = starting === true ? 'starting' : (textOf(stage) ?? '?');
  const why = 'Nothing listens on its gossip port.';
  return ['-', endpoint(textOf(address) ?? '-', textOf(port)), 'idle', '-', fence, '-', '-', '-', why];
}

function rowOf(member: Fields, atMs: number, listed: string): readonly Text[] {
  if (member['idle'] !== undefined) return idleRowOf(member);
  const { name, address, port, state, inDns, lastOwn, unlabelled, probe, fence, foreignLabel, belongs } = member;
  const foreign = textOf(foreignLabel);
  const { outcome, problem } = fieldsOf(fence);
  const why = [
    belongs === 'foreign' ? textOf(member['evidence']) : undefined,
    outcome === 'unknown' ? `Cannot verify its fence: ${textOf(problem) ?? '?'}.` : undefined,
  ];
  return [
    clipped(textOf(name) ?? '-', NAME_MAX_CHARS),
    endpoint(textOf(address) ?? '-', textOf(port)),
    toned(state === 'alive' ? undefined : 'warn', textOf(state) ?? (inDns === true ? listed : '-')),
    belongsText(textOf(belongs) ?? '-'),
    fenceText(fence, atMs),
    pingText(probe, atMs),
    foreign === undefined ? (ago(lastOwn, atMs) ?? 'never') : toned('bad', `FOREIGN ${foreign}`),
    ago(fieldsOf(unlabelled)['last'], atMs) ?? 'never',
    why.filter((part) => part !== undefined).join(' '),
  ];
}

function endpoint(address: string, port: string | undefined): string {
  if (port === undefined) return address;
  return address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`;
}

/** Formats a time as "12 s ago". Returns undefined if the time is missing or invalid. */
function ago(value: unknown, atMs: number): string | undefined {
  const ms = typeof value === 'string' ? Date.parse(value) : Number.NaN;
  if (Number.isNaN(ms) || Number.isNaN(atMs)) return undefined;
  return `${Math.max(0, Math.round((atMs - ms) / 1_000))} s ago`;
}

/** Describes the result of labelled pings. UDP and TCP are shown separately only if they differ. */
function pingText(probe: unknown, atMs: number): Text {
  if (probe === null || probe === undefined) return 'not probed';
  const { packet, stream } = fieldsOf(probe);
  const udp = leg(packet, atMs);
  const tcp = leg(stream, atMs);
  const text = udp === tcp || udp === '-' ? tcp : `UDP ${udp}, TCP ${tcp}`;
  return toned(text.includes('NO REPLY') ? 'bad' : undefined, text);
}

function leg(value: unknown, atMs: number): string {
  if (value === null || value === undefined) return '-';
  const { answered, asked, silentSince } = fieldsOf(value);
  const silent = ago(silentSince, atMs);
  if (silent !== undefined) return `NO REPLY for ${silent.replace(/ ago$/, '')}`;
  return ago(answered, atMs) === undefined ? (textOf(asked) === undefined ? 'not probed' : 'waiting') : 'replies';
}

function fenceText(value: unknown, atMs: number): string {
  const { outcome, stage, at, isOutdated } = fieldsOf(value);
  if (outcome === 'fence') {
    if (isOutdated === true) return `was ${textOf(stage) ?? '?'}`;
    const isOld = typeof at === 'string' && atMs - Date.parse(at) > FENCE_FRESH_MS;
    return `${textOf(stage) ?? '?'}${isOld ? `, ${ago(at, atMs)}` : ''}`;
  }
  if (outcome === 'none') return 'no response';
  return outcome === undefined ? 'not queried' : 'unknown';
}
