/** stage --fleet as users call it: fences at addresses of loopback, each with an admin API of its own. */

import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:net';
import type { Test } from 'tap';
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../../src/base/process/clock.ts';
import { CliError } from '../../../../src/base/process/exit.ts';
import { openFleet, stepFleet } from '../../../../src/commands/cli/stage/fleet.ts';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import { NO_LEADER } from '../../../../src/control/fence/leader.ts';
import type { FenceState } from '../../../../src/control/fence/state.ts';
import { Rings } from '../../../../src/control/ring/rings.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { FenceConfig } from '../../../../src/inputs/config/resolve.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { dnsRow, row, situation } from '../../../control/adoption/readiness/evidence-rows.ts';
import { against, stepTo } from '../../../control/adoption/stages.ts';
import { changed } from '../../../control/fence/state-kit.ts';
import { matches } from '../../../matches.ts';
import { requireLoopbackRange, skipFileIf } from '../../../platform.ts';
import { PATIENCE_MS } from '../../../proxy/sockets.ts';
import { gatewayState } from '../../../report/admin/gateway-state.ts';
import { adminFence, processOf, processWith, type RecordedFence } from '../../../report/admin/helpers.ts';
import { freePort, ringfence } from '../fence-process.ts';

await skipFileIf(requireLoopbackRange());

const TOKEN = 'a-token-of-sixteen-characters';
/** The member of another cluster that `asked` knows. */
const GREEN = 'green\\x0a1 127.0.0.99: skipped, because it seems to belong to another cluster';
const OPEN = ['stage', 'observe', '--fleet', '--force'];

/** As `ringfence stage observe --fleet --force` does it, with as much time as a busy machine needs. */
function openAll(t: Test, port: number, timeMs = PATIENCE_MS, ring?: string) {
  return outputOf(t, () => openFleet({ admin: `http://127.0.0.1:${port}`, token: TOKEN, ring }, timeMs));
}

function stepAll(t: Test, port: number, stage: Stage) {
  return outputOf(t, () => stepFleet(stage, { admin: `http://127.0.0.1:${port}`, token: TOKEN }, PATIENCE_MS));
}

async function outputOf(t: Test, command: () => Promise<number>) {
  const written = t.capture(process.stdout, 'write', () => true);
  const ended = await command().catch((error) => error);
  const lines = written().map(({ args }) => String(args[0]));
  written.restore();
  const isError = ended instanceof CliError;
  return { code: isError ? ended.exitCode : ended, stdout: lines.join(''), stderr: isError ? ended.lines : [] };
}

/** A fence of cluster blue in front of `member`, at enforce unless told. */
function fenceOf(member: string, config: Partial<FenceConfig> = {}, stage: Stage = 'enforce'): RecordedFence {
  return adminFence({ config }, { stage, member });
}

async function listen(t: Test, host: number, port: number, fence: FenceState, writeToken = TOKEN): Promise<void> {
  const admin = await startAdmin(processOf(fence), { address: { address: `127.0.0.${host}`, port }, writeToken });
  t.teardown(() => admin.stop());
}

/** The fence that is asked: it knows `members` by name and host. */
function asked(members: readonly (readonly [string, number, ('alive' | 'dead')?])[]): RecordedFence {
  const rows = members.map(([name, host, state = 'alive']) => row({ name, address: `127.0.0.${host}`, state }));
  const known = situation([...rows, row({ name: 'green\n1', address: '127.0.0.99', foreignLabel: Uint8Array.of(1) })]);
  return adminFence({}, { stage: 'enforce', situation: known, step: (to) => readiness(to, known), member: 'a-1' });
}

t.test('every fence of the ring, from any of them', async (t) => {
  const port = await freePort();
  const here = asked([
    ['a-1', 1],
    ['b-1', 2],
    ['c-1', 3],
    ['d\n1', 4, 'dead'],
  ]);
  const [b, c] = [fenceOf('b-1'), fenceOf('c-1', {}, 'label')];
  await listen(t, 1, port, here);
  await listen(t, 2, port, b);
  await listen(t, 3, port, c);
  const { code, stdout, stderr } = await openAll(t, port);
  t.strictSame(stderr, []);
  t.equal(code, 0);
  t.strictSame(stdout.split('\n'), [
    'traces (here): enforce -> observe',
    'b-1 127.0.0.2: enforce -> observe',
    'c-1 127.0.0.3: label -> observe',
    'd\\x0a1 127.0.0.4: dead or left according to gossip, and no fence responds',
    GREEN,
    '',
  ]);
  t.strictSame(
    [here, b, c].map((fence) => fence.stage()),
    ['observe', 'observe', 'observe'],
  );
});

t.test('what stays closed is named, with what to run there; the rest is open', async (t) => {
  const port = await freePort();
  const here = asked([
    ['b-1', 2],
    ['c-1', 3, 'dead'],
    ['d-1', 4],
    ['e-1', 5],
    ['f-1', 6],
  ]);
  let busy = 2;
  const b = fenceOf('b-1');
  const { request } = b.adoption.machine;
  const busyFirst: typeof request = async (wanted) =>
    busy-- > 0 ? { ok: false, from: 'enforce', why: 'busy', step: undefined, final: false } : request(wanted);
  const other = fenceOf('e-1', { cluster: '\x07', label: Uint8Array.of(7) });
  await listen(t, 1, port, here);
  await listen(t, 2, port, changed(b, { adoption: { machine: { request: busyFirst } } }));
  await listen(t, 3, port, fenceOf('c-1'), 'another-token-of-its-own');
  await listen(t, 5, port, other);
  await listen(t, 6, port, fenceOf('z-1'));
  const { code, stdout, stderr } = await openAll(t, port);
  t.equal(code, 1);
  t.strictSame(stdout.split('\n'), [
    'traces (here): enforce -> observe',
    'b-1 127.0.0.2: enforce -> observe',
    'e-1 127.0.0.5: skipped, because its fence belongs to another cluster',
    GREEN,
    '  note: a fence that has the same write token applies a missed stage change automatically once it can reach another fence',
    '',
  ]);
  t.strictSame(stderr, [
    'FAILED  d-1 127.0.0.4: connection refused: is the fence running?',
    'FAILED  f-1 127.0.0.6: the fence at that address belongs to another member',
    'FAILED  c-1 127.0.0.3: wrong token',
    'run this command on each member that failed: ringfence stage observe --force   # or accept, if the fence cannot run at observe',
  ]);
  t.equal(b.stage(), 'observe', 'it was asked again while another change was under way');
  t.equal(other.stage(), 'enforce');
});

t.test('a listed pod must confirm, whatever gossip says about it', async (t) => {
  const port = await freePort();
  const listed = (host: number, change: Partial<Evidence>) =>
    row({ name: `m-${host}`, address: `127.0.0.${host}`, listed: true, ...change });
  const known = situation([listed(2, { state: 'dead' }), listed(3, { foreignLabel: Uint8Array.of(1) })]);
  const relabelled = fenceOf('m-3');
  await listen(t, 1, port, adminFence({}, { stage: 'enforce', situation: known, member: 'a-1' }));
  await listen(t, 3, port, relabelled);
  const admin = ['--admin', `http://127.0.0.1:${port}`, '--token', TOKEN];
  const { code, stdout } = await ringfence([...OPEN, ...admin, '--json']);
  t.strictSame([code, relabelled.stage()], [1, 'observe']);
  const { isConfirmed, confirmations } = JSON.parse(stdout);
  t.equal(isConfirmed, false);
  matches(
    t,
    confirmations.filter(({ isOk }: { isOk: boolean }) => !isOk),
    [{ subject: 'member', name: 'm-2', address: '127.0.0.2', text: /connection refused/ }],
  );
  matches(t, await ringfence([...OPEN, ...admin, '--json', '--dry-run']), { code: 64 });
});

t.test('a fence that is starting is known by its code', async (t) => {
  const port = await freePort();
  const request = async () =>
    ({ ok: false, from: 'observe', step: undefined, final: false, why: 'other words', code: 'starting' }) as const;
  await listen(t, 1, port, asked([['b-1', 2]]));
  await listen(t, 2, port, changed(fenceOf('b-1'), { adoption: { machine: { request } } }));
  matches(t, await openAll(t, port), { code: 0, stdout: /b-1 127.0.0.2: its app has not gossiped yet/ });
});

t.test('an app that speaks otherwise than the wire: accept is as open as its fence can be', async (t) => {
  const port = await freePort();
  const b = fenceOf('b-1', { labelModes: { sends: 'none', takes: 'none', wire: 'own' }, floor: 'accept' });
  await listen(t, 1, port, asked([['b-1', 2]]));
  await listen(t, 2, port, b);
  matches(t, await openAll(t, port), {
    code: 0,
    stdout: /^b-1 127\.0\.0\.2: enforce -> accept, its lowest stage, because it must translate/m,
  });
  t.equal(b.stage(), 'accept');
});

t.test('an answer that does not show an open stage opens nothing', async (t) => {
  const port = await freePort();
  const rows = new Map<number, readonly unknown[]>([
    [2, [{ member: null }]],
    [3, [{ member: 'c-1', from: 'enforce', stage: 'enforce' }]],
    // The row of the member itself counts, wherever it stands.
    [
      4,
      [
        { member: null, from: 'label', stage: 'observe' },
        { member: 'd-1', error: 'stuck' },
      ],
    ],
    [5, [{ member: null, from: 'label', stage: 'observe' }]],
  ]);
  const members = [...rows.keys()].map((host) => [`${'--bcde'[host]}-1`, host] as const);
  await listen(t, 1, port, asked(members));
  for (const [host, fences] of rows) {
    const server = createHttpServer((_, response) => response.end(JSON.stringify({ fences })));
    await new Promise<void>((resolve) => server.listen(port, `127.0.0.${host}`, resolve));
    t.teardown(() => server.close());
  }
  const { code, stdout, stderr } = await openAll(t, port);
  t.equal(code, 1);
  matches(t, stdout, /^e-1 127\.0\.0\.5: label -> observe$/m);
  t.strictSame(stderr.slice(0, -1), [
    'FAILED  b-1 127.0.0.2: its response is invalid',
    'FAILED  c-1 127.0.0.3: it reports stage enforce',
    'FAILED  d-1 127.0.0.4: stuck',
  ]);
});

t.test('the time for opening begins when the fence has said who there is', async (t) => {
  const port = await freePort();
  const here = asked([['b-1', 2]]);
  const { evidence: known } = here.adoption.evidence;
  const now = performance.now.bind(performance);
  let aheadMs = 0;
  t.capture(performance, 'now', () => now() + aheadMs);
  const slow = () => {
    aheadMs += PATIENCE_MS;
    return known();
  };
  await listen(t, 1, port, changed(here, { adoption: { evidence: { evidence: slow } } }));
  await listen(t, 2, port, fenceOf('b-1'));
  matches(t, await openAll(t, port), { code: 0, stderr: [] });
  t.ok(aheadMs > 0);
});

t.test('who does not answer holds up nobody for longer than the time there is', async (t) => {
  const port = await freePort();
  await listen(t, 1, port, asked([['g-1', 7]]));
  const mute = createServer(() => {});
  await new Promise<void>((resolve) => mute.listen(port, '127.0.0.7', resolve));
  t.teardown(() => mute.close());
  const { code, stderr } = await openAll(t, port, 3_000);
  t.equal(code, 1);
  matches(t, stderr.at(-2), /^FAILED {2}g-1 127\.0\.0\.7: no response within \d+ ms$/);
});

t.test('without the token nothing is changed: one open fence among closed ones is cut off', async (t) => {
  const port = await freePort();
  const here = asked([['b-1', 2]]);
  await listen(t, 1, port, here);
  const admin = ['--admin', `http://127.0.0.1:${port}`];
  const refused = await ringfence([...OPEN, ...admin], { RINGFENCE_TOKEN: '' });
  const said = /nothing was changed: .*write token.*\n {2}b-1 127\.0\.0\.2\n.*run the following command here/;
  matches(t, refused, { code: 1, stdout: '', stderr: said });
  t.equal(here.stage(), 'enforce');
  const step = await ringfence(['stage', 'label', '--fleet', ...admin], { RINGFENCE_TOKEN: '' });
  matches(t, step, { code: 1, stderr: /nothing was changed: .*each member listed above: ringfence stage label\n/s });
  matches(t, await ringfence([...OPEN, ...admin, '--fence', 'x']), { code: 1, stderr: /no fence named x/ });
});

t.test('fences of one process: of one ring all, of several the one that is named', async (t) => {
  const port = await freePort();
  const [one, two] = [asked([['b-1', 2]]), fenceOf('b-1', { name: 'second' })];
  const green = fenceOf('g-1', { name: 'green', cluster: '\x07', label: Uint8Array.of(7) });
  const address = { address: '127.0.0.1', port };
  const server = await startAdmin(processOf(one, two, green), { address, writeToken: '' });
  t.teardown(() => server.stop());
  const open = (...args: string[]) => ringfence([...OPEN, ...args, '--admin', `http://127.0.0.1:${port}`]);
  matches(t, await open(), { code: 1, stderr: /choose one with --ring: blue, / });
  matches(t, await open('--ring', 'red'), { code: 1, stderr: /no ring named red here; known rings: blue, / });
  matches(t, await open('--ring', 'blue'), {
    code: 0,
    stdout: /^traces \(here\).*\nsecond \(here\).*\n.*: skipped, because it seems to belong to another cluster\n$/,
  });
  t.strictSame(
    [one, two, green].map((fence) => fence.stage()),
    ['observe', 'observe', 'enforce'],
  );
});

/** The fence of a-1 at accept, for which every step is safe. */
function knowing(...rows: readonly Evidence[]): RecordedFence {
  return adminFence({}, { situation: situation(rows), member: 'a-1' });
}

const at = (name: string, host: number, change: Partial<Evidence> = {}) =>
  row({ name, address: `127.0.0.${host}`, ...change });
const stagesOf = (...fences: readonly RecordedFence[]) => fences.map((fence) => fence.stage()).join(' ');

t.test('a step is taken by all fences, and waits for no foreigner and nobody who is gone', async (t) => {
  const port = await freePort();
  const here = knowing(at('b-1', 2), at('gone', 3, { state: 'dead' }), at('x-1', 4, { quarantined: true }));
  const b = fenceOf('b-1', {}, 'accept');
  await listen(t, 1, port, here);
  await listen(t, 2, port, b);
  const { code, stdout } = await stepAll(t, port, 'label');
  t.equal(code, 0);
  t.strictSame(stdout.split('\n'), [
    'traces (here): accept -> label',
    'b-1 127.0.0.2: accept -> label',
    'gone 127.0.0.3: dead or left according to gossip, and no fence responds',
    'x-1 127.0.0.4: skipped, because it seems to belong to another cluster',
    '',
  ]);
  t.equal(stagesOf(here, b), 'label label');
  matches(t, await ringfence(['stage', 'accept', '--fleet', '--admin', `http://127.0.0.1:${port}`, '--token', TOKEN]), {
    code: 0,
  });
  t.equal(stagesOf(here, b), 'accept accept');
});

/** A fence at `stage` that learns of `newcomers` only once its own stage has changed. */
function meetingNewcomers(stage: Stage, newcomers: readonly Evidence[]): RecordedFence {
  const fence = fenceOf('a-1', {}, stage);
  const evidence = () => [at('b-1', 2), ...(fence.stage() === stage ? [] : newcomers)];
  const learning = changed(fence, { adoption: { evidence: { evidence, situation: () => situation(evidence()) } } });
  return { ...fence, ...learning };
}

t.test('a member that joins while the command runs changes its stage too', async (t) => {
  for (const [from, to] of [
    ['observe', 'enforce'],
    ['enforce', 'observe'],
  ] as const) {
    const port = await freePort();
    const notStarted = dnsRow({ address: '127.0.0.4' });
    const fences = [
      meetingNewcomers(from, [at('c-1', 3), notStarted]),
      fenceOf('b-1', {}, from),
      fenceOf('c-1', {}, from),
    ];
    for (const [i, fence] of fences.entries()) await listen(t, i + 1, port, fence);
    const flags = { admin: `http://127.0.0.1:${port}`, token: TOKEN, force: true };
    const { code, stdout } = await outputOf(t, () =>
      to === 'observe' ? openFleet(flags, PATIENCE_MS) : stepFleet(to, flags, PATIENCE_MS),
    );
    t.equal(stagesOf(...fences), `${to} ${to} ${to}`);
    t.equal(code, 0);
    t.equal(stdout.split('\n')[2], `c-1 127.0.0.3: ${from} -> ${to}`);
  }
});

t.test('the command fails if it cannot reach a member that joined meanwhile', async (t) => {
  const port = await freePort();
  await listen(t, 1, port, meetingNewcomers('enforce', [at('c-1', 3)]));
  await listen(t, 2, port, fenceOf('b-1'));
  matches(t, await openAll(t, port), { code: 1, stderr: [/^FAILED {2}c-1 127\.0\.0\.3: /, String] });
});

t.test('new members are changed within the time limit, even while another member does not respond', async (t) => {
  const port = await freePort();
  const newcomer = fenceOf('c-1');
  await listen(t, 1, port, meetingNewcomers('enforce', [at('c-1', 3), at('d-1', 4)]));
  await listen(t, 3, port, newcomer);
  for (const host of [2, 4]) {
    const mute = createServer(() => {});
    await new Promise<void>((resolve) => mute.listen(port, `127.0.0.${host}`, resolve));
    t.teardown(() => mute.close());
  }
  const timeMs = 4_000;
  const { stderr } = await openAll(t, port, timeMs);
  t.equal(newcomer.stage(), 'observe');
  matches(t, stderr, [/^FAILED {2}b-1 /, /^FAILED {2}d-1 .*: no response within \d+ ms$/, String]);
  const waitedMs = Number(/(\d+) ms$/.exec(stderr[1] ?? '')?.[1]);
  t.ok(waitedMs < timeMs, 'the new member gets only the remaining time');
});

/** Serves the fence of a-1, which knows b-1. It stops when it is asked for the members after its stage has changed. */
async function listenUntilChanged(t: Test, port: number): Promise<void> {
  const fence = fenceOf('a-1');
  const evidence = () => {
    if (fence.stage() === 'observe') void admin.stop();
    return [at('b-1', 2)];
  };
  const stopping = changed(fence, { adoption: { evidence: { evidence, situation: () => situation(evidence()) } } });
  const admin = await startAdmin(processOf(stopping), { address: { address: '127.0.0.1', port }, writeToken: TOKEN });
  t.teardown(() => admin.stop());
}

t.test('if the first fence stops after its change, another fence lists the new members', async (t) => {
  const port = await freePort();
  const known = situation([at('a-1', 10), at('c-1', 3)]);
  const others = [adminFence({}, { stage: 'enforce', situation: known, member: 'b-1' }), fenceOf('c-1')];
  await listenUntilChanged(t, port);
  for (const [i, fence] of others.entries()) await listen(t, i + 2, port, fence);
  matches(t, await openAll(t, port), { code: 0, stderr: [] });
  t.equal(stagesOf(...others), 'observe observe');
});

t.test('the command fails if no fence can list the new members', async (t) => {
  const port = await freePort();
  await listenUntilChanged(t, port);
  matches(t, await openAll(t, port), {
    code: 1,
    stdout: /enforce -> observe/,
    stderr: [/^FAILED {2}b-1 /, /^FAILED {2}no fence could list the members again/, String],
  });
});

t.test('no fence steps if one refuses, is silent, or rejects the request', async (t) => {
  const port = await freePort();
  const here = knowing(
    at('b-1', 2),
    at('c-1', 3),
    at('d-1', 4),
    at('e-1', 5),
    at('f-1', 6, { state: 'dead', listed: true }),
  );
  const b = fenceOf('b-1', {}, 'accept');
  const c = adminFence({}, { member: 'c-1', step: (to) => stepTo(to, 'unsafe', against('z')) });
  await listen(t, 1, port, here);
  await listen(t, 2, port, b);
  await listen(t, 3, port, c);
  let requests = 0;
  const older = createHttpServer((_, response) => {
    requests++;
    response.writeHead(400).end(JSON.stringify({ error: 'the body may hold fence, label, stage and force only' }));
  });
  await new Promise<void>((resolve) => older.listen(port, '127.0.0.5', resolve));
  t.teardown(() => older.close());
  const { code, stdout, stderr } = await stepAll(t, port, 'label');
  matches(t, [code, stdout, requests], [1, '', 1]);
  matches(t, stderr, [
    /^ringfence: no fence changed to label/,
    /c-1 127.0.0.3: label is not safe: z 10.0.0.7: drops labelled pings$/,
    /d-1 127.0.0.4: connection refused/,
    /e-1 127.0.0.5: the body may hold fence, label, stage and force only$/,
    /f-1 127.0.0.6: connection refused/,
    /run this command on each fence instead: ringfence stage label$/,
  ]);
  t.equal(stagesOf(here, b, c), 'accept accept accept');
});

t.test('where every fence has answered, the refusal does not advise to go fence by fence', async (t) => {
  const port = await freePort();
  const refusing = adminFence({}, { member: 'b-1', step: (to) => stepTo(to, 'unsafe', against('z')) });
  await listen(t, 1, port, asked([['b-1', 2]]));
  await listen(t, 2, port, refusing);
  const { stderr } = await stepAll(t, port, 'label');
  matches(t, stderr, [/^ringfence: no fence changed to label/, /b-1 127.0.0.2: label is not safe/]);
});

t.test('a forced step down does not wait for a member without a fence, and any other step does', async (t) => {
  const port = await freePort();
  const [here, b] = [
    asked([
      ['b-1', 2],
      ['bare', 3],
    ]),
    fenceOf('b-1'),
  ];
  await listen(t, 1, port, here);
  await listen(t, 2, port, b);
  const force = (stage: Stage) =>
    outputOf(t, () => stepFleet(stage, { admin: `http://127.0.0.1:${port}`, token: TOKEN, force: true }, PATIENCE_MS));
  await stepAll(t, port, 'label');
  t.equal(stagesOf(here, b), 'enforce enforce');
  matches(t, await force('accept'), {
    code: 1,
    stderr: [/^FAILED +bare 127.0.0.3: connection refused/, /^run this command on each/],
  });
  t.equal(stagesOf(here, b), 'accept accept');
  await force('label');
  t.equal(stagesOf(here, b), 'accept accept');
});

t.test('a fence that fails between the check and the step is named', async (t) => {
  const port = await freePort();
  const request = async () => ({ ok: false, from: 'accept', why: 'stuck', step: undefined, final: true }) as const;
  await listen(t, 1, port, knowing(at('b-1', 2)));
  await listen(t, 2, port, changed(fenceOf('b-1', {}, 'accept'), { adoption: { machine: { request } } }));
  matches(t, await stepAll(t, port, 'label'), {
    code: 1,
    stderr: ['FAILED  b-1 127.0.0.2: stuck', 'run this command on each member that failed: ringfence stage label'],
  });
});

/** The gateway of node-HOST. Its leader has told it the gateways at the hosts `told`, and its one pod is at 127.0.0.(HOST + 10). The pod at 127.0.0.30 has opted out. */
async function gatewayAt(t: Test, host: number, port: number, fence: FenceState, told: readonly number[]) {
  const gateways = () => told.map((one) => ({ node: `node-${one}`, address: `127.0.0.${one}` }));
  const rings = new Rings({ clock: SYSTEM_CLOCK, leaderOf: () => ({ ...NO_LEADER, gateways }) });
  rings.add(fence);
  const gateway = gatewayState({
    node: `node-${host}`,
    addressesOf: () => [`127.0.0.${host + 10}`],
    podAt: (address) =>
      address === '127.0.0.30' ? { name: 'bare', rings: [], whySkipped: 'has opted out' } : undefined,
  });
  const address = { address: `127.0.0.${host}`, port };
  const admin = await startAdmin({ ...processWith(rings), gateway }, { address, writeToken: TOKEN });
  t.teardown(() => admin.stop());
  return admin;
}

t.test("gateways answer for their pods, without the API server and without the pods' own ports", async (t) => {
  const port = await freePort();
  const here = knowing(at('b-1', 12), dnsRow({ address: '127.0.0.13' }), at('sidecar', 20));
  const [b, unborn, sidecar] = [
    fenceOf('b-1', { name: 'b' }, 'accept'),
    adminFence({ config: { name: 'c' } }),
    fenceOf('sidecar', {}, 'accept'),
  ];
  await gatewayAt(t, 1, port, here, [1, 2, 3]);
  await gatewayAt(t, 2, port, b, [1, 2, 3]);
  const third = await gatewayAt(t, 3, port, unborn, [1, 2, 3]);
  await listen(t, 20, port, sidecar);
  const { code, stdout } = await stepAll(t, port, 'label');
  t.equal(code, 0);
  t.strictSame(
    stdout.trimEnd().split('\n'),
    ['traces (here)', 'b (node-2)', 'c (node-3)', 'sidecar 127.0.0.20'].map((who) => `${who}: accept -> label`),
  );
  matches(t, await openAll(t, port), { code: 0, stderr: [] });
  t.equal(stagesOf(here, b, unborn, sidecar), 'observe observe observe observe');
  await third.stop();
  const silent = [/the gateway on node-3: connection refused/, /127.0.0.13: connection refused/];
  matches(t, await stepAll(t, port, 'accept'), {
    code: 1,
    stderr: [/no fence changed to accept/, ...silent, /on each fence instead/],
  });
  t.equal(stagesOf(here, b, sidecar), 'observe observe observe');
  matches(t, await openAll(t, port), { code: 1, stderr: [silent[1], /^run this command on each/] });
});

t.test('a ring without a pod on this node is found among the gateways that the leader told', async (t) => {
  const port = await freePort();
  const far = fenceOf('g-1', { name: 'g', cluster: 'far', label: Buffer.from('far') });
  await gatewayAt(t, 1, port, knowing(), [1, 2]);
  await gatewayAt(t, 2, port, far, [2]);
  matches(t, await openAll(t, port, PATIENCE_MS, 'far'), { code: 0, stdout: /^g \(http:.*\): enforce -> observe\n$/ });
});

t.test('the command says when a restart would undo its step', async (t) => {
  const port = await freePort();
  await listen(
    t,
    1,
    port,
    asked([
      ['b-1', 2],
      ['c-1', 3],
    ]),
  );
  await listen(t, 2, port, fenceOf('b-1', { stage: 'enforce', ownStage: 'enforce' }));
  await listen(t, 4, port, fenceOf('d-1', { stage: 'enforce' }));
  await listen(t, 3, port, { ...fenceOf('c-1'), env: { clock: SYSTEM_CLOCK } });
  const warningsOf = ({ stdout }: { stdout: string }) =>
    stdout
      .split('\n')
      .filter((line) => line.includes('warning'))
      .sort();
  matches(t, warningsOf(await openAll(t, port)), [
    /a restart may undo this change, because no stateFile is set/,
    /a restart will undo this change, because an annotation or the gateway's configuration sets the stage to enforce: remove that setting, or change it to observe$/,
  ]);
  const step = (stage: Stage) => ringfence(['stage', stage, '--force', '--admin', `http://127.0.0.2:${port}`]);
  matches(t, warningsOf(await step('accept')), [/a restart will undo/]);
  t.strictSame(warningsOf(await step('enforce')), []);
  const atHost = await ringfence(['stage', 'observe', '--force', '--admin', `http://127.0.0.4:${port}`]);
  t.strictSame([atHost.code, warningsOf(atHost)], [0, []], 'a host fence stores the command');
});

t.test('a pod that gateways skip is named with the reason, and the way back works at a gateway', async (t) => {
  const port = await freePort();
  const here = knowing(at('bare', 30));
  await gatewayAt(t, 1, port, here, [1]);
  const skipped = /bare 127.0.0.30: connection refused.*because it has opted out/;
  matches(t, await openAll(t, port), { code: 1, stderr: [skipped, /^run this command on each/] });
  matches(t, await stepAll(t, port, 'accept'), {
    code: 1,
    stderr: [/no fence changed/, skipped, /ringfence stage accept --ring blue +# in the gateway's pod/],
  });
  t.equal(here.stage(), 'observe');
  await ringfence(['stage', 'accept', '--ring', 'blue', '--admin', `http://127.0.0.1:${port}`, '--token', TOKEN]);
  t.equal(here.stage(), 'accept');
});
