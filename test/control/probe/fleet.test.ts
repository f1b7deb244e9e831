import { once } from 'node:events';
import { createServer as createHttpServer, type RequestListener } from 'node:http';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import * as fc from 'fast-check';
import type { Test } from 'tap';
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { currentStageOf } from '../../../src/control/adoption/readiness/evidence.ts';
import type { PeerStage } from '../../../src/control/adoption/start/peer-stages.ts';
import { BRIEF_ADOPTION_PATH } from '../../../src/control/api/peer-fence.ts';
import { NO_LEADER, type RingLeader } from '../../../src/control/fence/leader.ts';
import {
  ADMIN_ANSWER_MAX_BYTES,
  type AdminAnswer,
  type AnsweredFence,
  createAdminClient,
  createFleet,
  FLEET_IN_FLIGHT_MAX,
  RECHECK,
  readAdminAnswer,
  STARTUP_QUERIES_MAX,
  STARTUP_WAIT_MS,
  STARTUP_WAIT_WITH_LEADER_MS,
  STEP_SPREAD_MS,
} from '../../../src/control/probe/fleet.ts';
import { REFRESH_WAIT_MS } from '../../../src/control/probe/rounds.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { PROPERTY } from '../../property.ts';
import { PATIENCE_MS } from '../../proxy/sockets.ts';

const INTERVAL_MS = 10_000;
const LABEL = Buffer.from('prod.traces');
const OTHER = Buffer.from('prod.logs').toString('hex');

const fence = (member: string | null, more: Partial<AnsweredFence> = {}): AnsweredFence => ({
  label: LABEL.toString('hex'),
  member,
  stage: 'accept',
  starting: false,
  ...more,
});
const stagesIn = (answers: readonly PeerStage[]) => answers.map(({ stage, status }) => `${status} ${stage}`);
const fences = (...list: AnsweredFence[]): AdminAnswer => ({ outcome: 'fences', fences: list });

function stand(leader: Partial<RingLeader> = NO_LEADER, isHurried = () => false) {
  const clock = createFakeClock();
  const state = {
    targets: [] as readonly string[],
    answers: new Map<string, AdminAnswer>(),
    asked: [] as string[],
    askMs: 5,
    quota: Number.POSITIVE_INFINITY,
    names: new Map<string, string>(),
    open: 0,
    openMax: 0,
    outsider: '',
    isLabelShared: false,
    stage: 'accept' as Stage,
    stageSinceMs: clock.now() - STEP_SPREAD_MS,
  };
  const fleet = createFleet({
    clock,
    intervalMs: () => INTERVAL_MS,
    quota: () => state.quota,
    responseTtlMs: () => 3 * INTERVAL_MS,
    stage: () => state.stage,
    stageSinceMs: () => state.stageSinceMs,
    ring: () => ({ cluster: 'ours', label: LABEL, isLabelShared: state.isLabelShared }),
    leader: { ...NO_LEADER, ...leader },
    isHurried,
    async ask(address) {
      state.asked.push(address);
      state.openMax = Math.max(state.openMax, ++state.open);
      await new Promise<void>((resolve) => void clock.after(state.askMs, resolve));
      state.open--;
      return state.answers.get(address) ?? { outcome: 'none' };
    },
    targets: () => state.targets.map((address) => ({ address, name: state.names.get(address) })),
    admits: (address) => address !== state.outsider,
  });
  return { clock, fleet, state };
}

t.test('what each member’s fence says', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1', '10.0.0.1', '10.0.0.2', '10.0.0.3', '10.0.0.4'];
  state.answers
    .set('10.0.0.1', fences(fence('x', { label: OTHER }), fence('a'), fence('b', { stage: 'label', starting: true })))
    .set('10.0.0.2', fences(fence('x', { label: OTHER })))
    .set('10.0.0.3', { outcome: 'unknown', problem: 'timeout' });
  t.equal(fleet.report('10.0.0.1', 'a'), undefined, 'not asked yet');
  t.notOk(fleet.asked('10.0.0.1'));
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  t.strictSame(state.asked, ['10.0.0.1', '10.0.0.2', '10.0.0.3', '10.0.0.4'], 'an address is asked once');
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence', stage: 'accept', starting: false });
  matches(t, fleet.report('10.0.0.1', 'b'), { outcome: 'fence', stage: 'label', starting: true });
  matches(t, fleet.report('10.0.0.1', 'c'), { outcome: 'unknown', problem: 'other_member' });
  matches(t, fleet.report('10.0.0.1', 'x'), { outcome: 'unknown', problem: 'other_member' }, 'of another cluster');
  matches(t, fleet.report('10.0.0.1', undefined), { outcome: 'unknown', problem: 'member_unknown' });
  matches(t, fleet.report('10.0.0.2', 'x'), { outcome: 'unknown', problem: 'other_cluster' });
  matches(t, fleet.report('10.0.0.3', 'a'), { outcome: 'unknown', problem: 'timeout' });
  const none = fleet.report('10.0.0.4', 'a');
  t.equal(none?.outcome, 'none');
  t.equal(none?.atMs, clock.now() - INTERVAL_MS + 1 + 7_500 + state.askMs);
  t.equal(fleet.report('10.0.0.9', 'a'), undefined);
  const asked = ['10.0.0.1', '10.0.0.3', '10.0.0.4', '10.0.0.9'].filter((address) => fleet.asked(address));
  t.strictSame(asked, ['10.0.0.1', '10.0.0.3', '10.0.0.4'], 'silence is an answer');
  state.targets = ['10.0.0.2'];
  await clock.pass(INTERVAL_MS);
  t.equal(fleet.report('10.0.0.1', 'a'), undefined, 'no target any more');
  t.notOk(fleet.asked('10.0.0.1'));
});

t.test('answers that do not say whose they are', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];
  state.answers
    .set('10.0.0.1', fences(fence(null)))
    .set('10.0.0.2', fences(fence('a'), fence('a', { stage: 'enforce' })))
    .set('10.0.0.3', fences(fence('a'), fence('a')));
  fleet.start();
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'unknown', problem: 'member_unknown' });
  matches(
    t,
    fleet.report('10.0.0.2', 'a'),
    { outcome: 'unknown', problem: 'not_a_fence' },
    'they contradict each other',
  );
  matches(t, fleet.report('10.0.0.3', 'a'), { outcome: 'fence', stage: 'accept' });
});

t.test('nobody is asked who is not admitted', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1', '10.0.0.2'];
  state.outsider = '10.0.0.1';
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  t.strictSame(state.asked, ['10.0.0.2']);
  state.outsider = '';
  await clock.pass(1);
  t.equal(state.asked.at(-1), '10.0.0.1');
  state.outsider = '10.0.0.2';
  await clock.pass(INTERVAL_MS - 1);
  t.strictSame(state.asked, ['10.0.0.2', '10.0.0.1'], 'nor who ceased to be since the round began');
  t.strictSame(await fleet.queryStages(['10.0.0.2']), [], 'nor at a start');
  t.equal(state.asked.length, 2);
});

t.test('many that hang are asked so many at a time', async (t) => {
  const { clock, fleet, state } = stand();
  state.askMs = 2_000;
  state.targets = Array.from({ length: 200 }, (_, i) => `10.0.1.${i}`);
  fleet.start();
  await clock.pass(60_000);
  t.equal(state.openMax, FLEET_IN_FLIGHT_MAX);
  fleet.stop();
  await clock.pass(60_000);
  t.equal(clock.planned(), 0);
});

t.test('what was said too long ago is not known any more', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1'];
  state.answers.set('10.0.0.1', fences(fence('a')));
  fleet.start();
  await clock.pass(1_000);
  fleet.stop();
  await clock.pass(29_000);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence' });
  await clock.pass(10_000);
  t.equal(fleet.report('10.0.0.1', 'a'), undefined);
});

t.test('a fence that starts asks the first', async (t) => {
  const { clock, fleet, state } = stand();
  state.answers
    .set('10.0.0.1', fences(fence('a', { stage: 'enforce' }), fence('x', { stage: 'observe', label: OTHER })))
    .set('10.0.0.2', fences(fence(null, { stage: 'label' }), fence('b', { starting: true, stage: 'observe' })))
    .set('10.0.0.3', { outcome: 'unknown', problem: 'not_json' });
  const asked = fleet.queryStages(['10.0.0.1', '10.0.0.1', '10.0.0.2', '10.0.0.3', '10.0.0.4']);
  await clock.pass(state.askMs);
  t.strictSame(stagesIn(await asked).sort(), ['known enforce', 'known label', 'starting observe'], 'of our cluster');
  t.equal(clock.planned(), 0, 'nothing is waited for any more');
  t.strictSame(await fleet.queryStages([]), []);
  const many = Array.from({ length: 20 }, (_, i) => `10.0.2.${i}`);
  const crowd = fleet.queryStages(many);
  await clock.pass(state.askMs);
  t.strictSame(await crowd, []);
  t.strictSame(state.asked.slice(4), many.slice(0, STARTUP_QUERIES_MAX));
});

t.test('a start does not wait for one that hangs', async (t) => {
  const { clock, fleet, state } = stand();
  state.answers.set('10.0.0.1', fences(fence('a', { stage: 'label' })));
  const quick = fleet.queryStages(['10.0.0.1']);
  await clock.pass(state.askMs);
  t.strictSame(stagesIn(await quick), ['known label']);
  state.askMs = 60_000;
  let stages: unknown;
  void fleet.queryStages(['10.0.0.1']).then((found) => {
    stages = found;
  });
  await clock.pass(STARTUP_WAIT_MS - 1);
  t.equal(stages, undefined);
  await clock.pass(1);
  t.strictSame(stages, []);
});

t.test('a fence that answers late once is known by what it said before, and no younger for it', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1'];
  state.answers.set('10.0.0.1', fences(fence('a')));
  fleet.start();
  await clock.pass(INTERVAL_MS / 2);
  const said = fleet.report('10.0.0.1', 'a');
  matches(t, said, { outcome: 'fence', stage: 'accept' });
  state.answers.set('10.0.0.1', { outcome: 'unknown', problem: 'timeout' });
  await clock.pass(INTERVAL_MS);
  t.equal(state.asked.length, 2);
  t.strictSame(fleet.report('10.0.0.1', 'a'), said);
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'unknown', problem: 'timeout' }, 'twice says something');
  state.answers.set('10.0.0.1', fences(fence('a', { stage: 'label' })));
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence', stage: 'label' });
  state.answers.set('10.0.0.1', { outcome: 'unknown', problem: 'not_a_fence' });
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'unknown', problem: 'not_a_fence' }, 'a lie is one at once');
});

t.test(
  'just before a step those that showed a fence are asked once more, so many at a time and within a bound',
  async (t) => {
    const { clock, fleet, state } = stand();
    state.targets = Array.from({ length: 40 }, (_, i) => `10.0.0.${i + 1}`);
    for (const address of state.targets) state.answers.set(address, fences(fence('a')));
    state.answers.set('10.0.0.40', { outcome: 'none' });
    fleet.start();
    await clock.pass(INTERVAL_MS - 1);
    fleet.stop();
    state.asked.length = 0;
    for (const address of state.targets) state.answers.set(address, fences(fence('a', { stage: 'label' })));
    const refreshed = fleet.refresh();
    await clock.pass(100);
    await refreshed;
    t.equal(state.asked.length, 39, 'who has no fence was not asked');
    t.equal(state.openMax, FLEET_IN_FLIGHT_MAX);
    matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence', stage: 'label' });
    t.equal(clock.planned(), 0);

    state.askMs = 60_000;
    state.asked.length = 0;
    let over = false;
    void fleet.refresh().then(() => {
      over = true;
    });
    await clock.pass(REFRESH_WAIT_MS - 1);
    t.notOk(over);
    await clock.pass(1);
    t.ok(over, 'those that hang hold up no step');
    await clock.pass(120_000);
    t.equal(state.asked.length, FLEET_IN_FLIGHT_MAX, 'and nobody else is asked then');
  },
);

t.test('at rest few are asked: besides them, one with another name, and all once one has left our stage', async (t) => {
  const { clock, fleet, state } = stand();
  state.quota = 2;
  state.targets = Array.from({ length: 50 }, (_, i) => `10.0.0.${i}`);
  for (const address of state.targets) state.answers.set(address, fences(fence('a')));
  const round = () => clock.pass(INTERVAL_MS).then(() => state.asked.splice(0));
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  t.equal(state.asked.splice(0).length, 50);
  t.strictSame(await round(), ['10.0.0.0', '10.0.0.1']);
  state.names.set('10.0.0.40', 'heir');
  t.strictSame(await round(), ['10.0.0.2', '10.0.0.3', '10.0.0.40']);
  state.answers.set('10.0.0.4', fences(fence('a', { stage: 'label' })));
  t.strictSame([(await round()).length, (await round()).length], [2, 50]);
});

t.test('who is new is asked at once, and whom each fence guards is known', async (t) => {
  const { clock, fleet, state } = stand();
  const many = Array.from({ length: FLEET_IN_FLIGHT_MAX + 4 }, (_, i) => `10.0.1.${i}`);
  state.outsider = '10.0.1.0';
  state.answers
    .set('10.0.1.1', fences(fence('a'), fence('x', { label: OTHER }), fence('a', { label: OTHER }), fence(null)))
    .set('10.0.1.2', { outcome: 'unknown', problem: 'not_json' });
  const met = fleet.queryNewMembers([...many, '10.0.1.1'].map((address) => ({ address })));
  await clock.pass(state.askMs);
  await met;
  t.strictSame(state.asked, many.slice(1, FLEET_IN_FLIGHT_MAX + 1), 'admitted ones, so many at a time');
  const again = fleet.queryNewMembers(many.map((address) => ({ address })));
  await clock.pass(state.askMs);
  await again;
  t.strictSame(state.asked, many.slice(1), 'each once');
  const atMs = clock.now() - state.askMs;
  t.strictSame(fleet.fencedMembers(), [
    { member: 'a', label: undefined, address: '10.0.1.1', atMs },
    { member: 'x', label: Buffer.from('prod.logs'), address: '10.0.1.1', atMs },
  ]);
  state.asked.length = 0;
  const changedMs = clock.now();
  void fleet.queryNewMembers([
    { address: '10.0.1.1', state: 'alive', changedMs },
    { address: '10.0.1.2', state: 'dead', changedMs },
    { address: '10.0.1.3', state: 'alive', changedMs: atMs },
  ]);
  t.strictSame(state.asked, ['10.0.1.1'], 'a new member at a known address does not wait for a round');
});

const FENCE = { label: 'c0ffee', member: 'a', stage: 'label', starting: false };
const body = (fence: unknown, more: object = {}) => JSON.stringify({ version: '1', fences: [fence], ...more });

t.test('a fence, whatever else it says', async (t) => {
  t.strictSame(readAdminAnswer(body({ ...FENCE, at: 'today', steps: [{}] })), {
    outcome: 'fences',
    fences: [FENCE],
  });
  const unknown = { ...FENCE, member: null, starting: true };
  t.strictSame(readAdminAnswer(body(unknown)), { outcome: 'fences', fences: [unknown] });
});

t.test('a refusal with a reason from a later release is left out', async (t) => {
  const known = { address: '10.0.0.1', reason: 'peer_not_admitted', isApp: false };
  t.strictSame(readAdminAnswer(body({ ...FENCE, refusals: [{ ...known, reason: 'later' }, known] })), {
    outcome: 'fences',
    fences: [{ ...FENCE, refusals: [known] }],
  });
});

t.test('what is no JSON', async (t) => {
  for (const text of ['', '<html>', '{"fences":', '{"fences": [}]']) {
    t.strictSame(readAdminAnswer(text), { outcome: 'unknown', problem: 'not_json' }, text);
  }
});

const SHAPES: Readonly<Record<string, string>> = {
  nothing: 'null',
  'a number': '7',
  'a list': '[]',
  'no fences': '{}',
  'none of them': JSON.stringify({ fences: [] }),
  'fences that are no list': JSON.stringify({ fences: { 0: FENCE, length: 1 } }),
  'too many': JSON.stringify({ fences: Array.from({ length: 1_025 }, () => FENCE) }),
  null: body(null),
  'a stage that does not exist': body({ ...FENCE, stage: 'trust-me' }),
  'a stage of the prototype': body({ ...FENCE, stage: 'constructor' }),
  'no stage': body({ ...FENCE, stage: undefined }),
  'a label that is no hex': body({ ...FENCE, label: 'traces' }),
  'half a byte': body({ ...FENCE, label: 'abc' }),
  'no label': body({ ...FENCE, label: '' }),
  'a label too long': body({ ...FENCE, label: 'ab'.repeat(256) }),
  capitals: body({ ...FENCE, label: 'AB' }),
  'no member': body({ ...FENCE, member: undefined }),
  'a member that is a number': body({ ...FENCE, member: 7 }),
  'a name without end': body({ ...FENCE, member: 'a'.repeat(1_025) }),
  'starting, perhaps': body({ ...FENCE, starting: 'no' }),
  'bypassed, perhaps': body({ ...FENCE, isBypassed: 'yes' }),
  'an installation that is a number': body({ ...FENCE, installation: 7 }),
  'ports that are no numbers': body({ ...FENCE, ports: [7946, 'x'] }),
  'one bad fence among good ones': JSON.stringify({ fences: [FENCE, FENCE, { ...FENCE, stage: 7 }] }),
  'a pit of lists': `${'['.repeat(100_000)}${']'.repeat(100_000)}`,
};

t.test('what is no fence', async (t) => {
  for (const [name, text] of Object.entries(SHAPES)) {
    t.strictSame(readAdminAnswer(text), { outcome: 'unknown', problem: 'not_a_fence' }, name);
  }
});

t.test('anything at all has an answer of a closed list', async (t) => {
  const made = fc.oneof(
    fc.string(),
    fc.json(),
    fc.json().map((fences) => `{"fences": [${fences}]}`),
  );
  await t.resolves(
    fc.assert(
      fc.property(made, (text) => {
        const { outcome } = readAdminAnswer(text);
        if (outcome !== 'unknown') throw new Error(outcome);
      }),
      PROPERTY,
    ),
  );
});

// The admin API of a peer is whatever holds its address: real servers, most of them liars.

/** For whoever hangs. */
const TIMEOUT_MS = 100;
const GOOD = JSON.stringify({ version: '1', fences: [FENCE] });

async function open(t: Test, server: Server): Promise<number> {
  const sockets = new Set<Socket>();
  server.on('connection', (socket: Socket) => {
    sockets.add(socket);
    socket.on('error', () => undefined);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return (server.address() as AddressInfo).port;
}

/** With more time than any answer takes, unless told: what is known before its end was no time-out. */
const askAt = (port: number, address = '127.0.0.1', timeoutMs = PATIENCE_MS) =>
  createAdminClient({ network: OWN_NETWORK, port, clock: SYSTEM_CLOCK, timeoutMs })(address);

const http = async (t: Test, listener: RequestListener) => askAt(await open(t, createHttpServer(listener)));

/** A server without an HTTP library. It waits for the request: Node 24.24 takes no bytes that came before it for an answer. */
async function raw(t: Test, speak: (socket: Socket) => void, timeoutMs?: number) {
  const server = createServer((socket) => socket.once('data', () => speak(socket)));
  return askAt(await open(t, server), '127.0.0.1', timeoutMs);
}

const unknown = (problem: string) => ({ outcome: 'unknown', problem });

t.test('a fence', async (t) => {
  let headers: Record<string, unknown> = {};
  let asked = '';
  const answer = await http(t, (request, response) => {
    ({ headers } = request);
    asked = `${request.method} ${request.url}`;
    response.end(GOOD);
  });
  t.strictSame(answer, { outcome: 'fences', fences: [FENCE] });
  t.equal(asked, `GET ${BRIEF_ADOPTION_PATH}`);
  t.strictSame(Object.keys(headers).sort(), ['accept', 'connection', 'host'], 'nothing secret is sent');
});

t.test('nobody there', async (t) => {
  const server = createServer();
  const port = await open(t, server);
  server.close();
  await once(server, 'close');
  t.strictSame(await askAt(port), { outcome: 'none' }, 'refused');
  t.strictSame(await askAt(port, 'localhost'), unknown('unreachable'), 'a name is never looked up');
  t.equal((await askAt(port, 'fe80::1', 1_000)).outcome, 'unknown', 'no way there');
  t.strictSame((await askAt(port, '')).outcome, 'unknown');
});

t.test('HTTP that is no answer', async (t) => {
  let followed = 0;
  const target = await open(
    t,
    createHttpServer((_request, response) => {
      followed++;
      response.end(GOOD);
    }),
  );
  const redirect = await http(t, (_request, response) => {
    response.writeHead(302, { location: `http://127.0.0.1:${target}${BRIEF_ADOPTION_PATH}` }).end(GOOD);
  });
  t.strictSame(redirect, unknown('redirected'));
  t.equal(followed, 0, 'a redirect is not followed');
  for (const status of [204, 401, 404, 500, 503]) {
    t.strictSame(
      await http(t, (_request, response) => void response.writeHead(status).end(GOOD)),
      unknown('http_error'),
    );
  }
  t.strictSame(await http(t, (_request, response) => void response.end('<html>')), unknown('not_json'));
  t.strictSame(await http(t, (_request, response) => void response.end('{}')), unknown('not_a_fence'));
  const stage = GOOD.replace('"stage":"label"', '"stage":"trust-me"');
  t.strictSame(await http(t, (_request, response) => void response.end(stage)), unknown('not_a_fence'));
});

t.test('answers without end', async (t) => {
  const padded = (bytes: number) => `${' '.repeat(bytes - GOOD.length)}${GOOD}`;
  const most = await http(t, (_request, response) => void response.end(padded(ADMIN_ANSWER_MAX_BYTES)));
  t.equal(most.outcome, 'fences', 'as long as allowed');
  const more = await http(t, (_request, response) => void response.end(padded(ADMIN_ANSWER_MAX_BYTES + 1)));
  t.strictSame(more, unknown('too_large'));
  let written = 0;
  const endless = await raw(t, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    const pour = () => {
      while (!socket.destroyed && socket.write(Buffer.alloc(65_536, 32))) written += 65_536;
    };
    socket.on('drain', pour);
    pour();
  });
  t.strictSame(endless, unknown('too_large'));
  t.ok(written < 32 * 1024 * 1024, `${written} bytes were taken`);
  const headers = await raw(t, (socket) => socket.write(`HTTP/1.1 200 OK\r\nx: ${'y'.repeat(20_000)}\r\n\r\n${GOOD}`));
  t.strictSame(headers, unknown('too_large'), 'headers too');
});

t.test('whoever hangs', async (t) => {
  const hang = (t: Test, speak: (socket: Socket) => void) => raw(t, speak, TIMEOUT_MS);
  t.strictSame(await hang(t, () => undefined), unknown('timeout'), 'before the first byte');
  t.strictSame(
    await hang(t, (socket) => socket.write('HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{')),
    unknown('timeout'),
  );
  const trickle = await hang(t, (socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    const timer = setInterval(() => socket.write(' '), 20);
    socket.on('close', () => clearInterval(timer));
  });
  t.strictSame(trickle, unknown('timeout'), 'with a byte now and then');
  const early = await hang(t, (socket) => {
    const timer = setInterval(() => socket.write('HTTP/1.1 102 Processing\r\n\r\n'), 20);
    socket.on('close', () => clearInterval(timer));
  });
  t.strictSame(early, unknown('timeout'), 'always about to answer');
});

t.test('whoever speaks something else', async (t) => {
  const greeter = createServer((socket) => socket.end('220 mail ready\r\n'));
  t.strictSame(await askAt(await open(t, greeter)), unknown('http_error'), 'before it is asked');
  t.strictSame(await raw(t, (socket) => socket.end(Buffer.from('160301020001', 'hex'))), unknown('http_error'), 'TLS');
  t.strictSame(await raw(t, (socket) => socket.resetAndDestroy()), unknown('http_error'), 'a reset');
  t.strictSame(await raw(t, (socket) => socket.end()), unknown('http_error'), 'nothing at all');
  t.strictSame(
    await raw(t, (socket) => socket.end('HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{')),
    unknown('http_error'),
  );
  const upgrade = 'HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n';
  t.strictSame(await raw(t, (socket) => socket.write(upgrade)), unknown('http_error'), 'another protocol');
  const zipped = 'HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\n\r\n';
  t.strictSame(
    await raw(t, (socket) => socket.end(`${zipped}\x1f\x8b`)),
    unknown('not_json'),
    'what was not asked for is not unpacked',
  );
});

t.test('what the leader has gathered spares the questions, and stands in for a blocked port', async (t) => {
  const { clock, fleet, state } = stand({
    stages: () => ['label'],
    fencesAt: (address) => (address === '10.0.0.1' ? fences(fence('a')) : undefined),
  });
  state.targets = ['10.0.0.1', '10.0.0.2'];
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  fleet.stop();
  t.strictSame(state.asked, ['10.0.0.2']);
  const refreshed = async (answer: AdminAnswer) => {
    state.answers.set('10.0.0.1', answer);
    await Promise.all([fleet.refresh(), clock.pass(100)]);
    return fleet.report('10.0.0.1', 'a');
  };
  matches(t, await refreshed({ outcome: 'unknown', problem: 'timeout' }), { stage: 'accept' });
  matches(
    t,
    await refreshed(fences(fence('a', { stage: 'observe' }))),
    { stage: 'observe' },
    'its own answer is newer',
  );
  const first = async () =>
    (await Promise.all([fleet.queryStages(['10.0.0.1']), clock.pass(STARTUP_WAIT_WITH_LEADER_MS)]))[0];
  t.strictSame(stagesIn(await first()), ['known observe']);
  state.askMs = 2_000;
  t.strictSame(stagesIn(await first()), ['known label'], "a new fence starts at the ring's stage");
});

/** A fence that knows one other fence at `accept`, and has just advanced to `label`. */
async function afterStep(leader?: Partial<RingLeader>) {
  const { clock, fleet, state } = stand(leader);
  state.targets = ['10.0.0.1'];
  state.answers.set('10.0.0.1', fences(fence('a')));
  fleet.start();
  await clock.pass(INTERVAL_MS / 2);
  state.stage = 'label';
  state.stageSinceMs = clock.now();
  state.asked = [];
  const shown = () => currentStageOf(fleet.report('10.0.0.1', 'a'));
  const recheck = async () => (await Promise.all([fleet.recheck(), clock.pass(RECHECK.waitMs)]))[0];
  return { clock, fleet, state, shown, recheck };
}

t.test('after a step, an earlier answer with another stage is outdated until the fence answers again', async (t) => {
  const { clock, fleet, state, shown, recheck } = await afterStep();
  matches(t, fleet.report('10.0.0.1', 'a'), { stage: 'accept', isOutdated: true }, 'the safety checks keep the stage');
  await recheck();
  t.equal(shown(), undefined, 'the other fence may be about to take the same step');
  await clock.pass(STEP_SPREAD_MS);
  await recheck();
  t.equal(shown(), 'accept', 'it has not taken the step');
  state.answers.set('10.0.0.1', fences(fence('a', { stage: 'label' })));
  await recheck();
  t.equal(shown(), 'label');
  state.asked = [];
  t.equal(await recheck(), false);
  t.strictSame(state.asked, [], 'a ring at one stage is not asked');
});

t.test('a recheck also reports a response that a periodic query has stored', async (t) => {
  const { clock, fleet, state, shown, recheck } = await afterStep();
  await recheck();
  state.answers.set('10.0.0.1', fences(fence('a', { stage: 'label' })));
  await clock.pass(INTERVAL_MS);
  fleet.stop();
  t.equal(shown(), 'label');
  state.asked = [];
  t.strictSame([await recheck(), await recheck(), state.asked], [true, false, []]);
});

t.test('a recheck is limited in time and in questions', async (t) => {
  const { clock, fleet, state, recheck } = await afterStep();
  state.askMs = 10 * RECHECK.waitMs;
  await Promise.all([fleet.recheck(), recheck()]);
  t.strictSame(state.asked, ['10.0.0.1'], 'two readers share one question, and do not wait for its answer');

  state.askMs = 1;
  state.targets = Array.from({ length: 200 }, (_, i) => `10.0.1.${i}`);
  await clock.pass(2 * INTERVAL_MS);
  fleet.stop();
  state.asked = [];
  await recheck();
  t.equal(state.asked.length, RECHECK.addresses);
});

t.test("a roster from before the step is outdated, and does not replace the fence's newer answer", async (t) => {
  const roster = { stage: 'accept' as Stage, gatheredMs: 0 };
  const { clock, state, shown, recheck } = await afterStep({
    fencesAt: () => fences(fence('a', { stage: roster.stage })),
    gatheredMs: () => roster.gatheredMs,
  });
  await clock.pass(INTERVAL_MS);
  t.equal(shown(), undefined);
  state.answers.set('10.0.0.1', fences(fence('a', { stage: 'label' })));
  await recheck();
  await clock.pass(INTERVAL_MS);
  t.equal(shown(), 'label');
  roster.stage = 'observe';
  roster.gatheredMs = clock.now();
  await clock.pass(INTERVAL_MS);
  t.equal(shown(), 'observe', 'a newer roster does');
});

t.test('a hurried fence does not wait for a port that is blocked', async (t) => {
  const { clock, fleet, state } = stand(NO_LEADER, () => true);
  state.askMs = 2_000;
  let stages: unknown;
  void fleet.queryStages(['10.0.0.1']).then((found) => (stages = found));
  await clock.pass(STARTUP_WAIT_WITH_LEADER_MS);
  t.strictSame(stages, []);
});

t.test("the ring's name tells whose a fence is, where the label does not", async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1', '10.0.0.2'];
  state.answers
    .set('10.0.0.1', fences(fence('a', { cluster: 'ours', label: OTHER })))
    .set('10.0.0.2', fences(fence('b', { cluster: 'copy' })));
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  const whose = () => fleet.fencedMembers().map(({ label }) => `${label}`);
  t.strictSame(whose(), ['undefined', 'undefined']);
  state.isLabelShared = true;
  t.strictSame(whose(), ['undefined', 'copy']);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence' });
  matches(t, fleet.report('10.0.0.2', 'b'), { problem: 'other_cluster' });
  matches(t, readAdminAnswer(JSON.stringify({ fences: [fence('b', { cluster: 'copy' })] })), {
    fences: [{ cluster: 'copy' }],
  });
});

t.test('a fence whose port is unused says so, and its stage is not one that others follow', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['10.0.0.1', '10.0.0.2', '10.0.0.3', '10.0.0.4'];
  state.answers
    .set(
      '10.0.0.1',
      readAdminAnswer(JSON.stringify({ fences: [fence(null, { stage: 'observe', isUnused: true, ports: [7000] })] })),
    )
    .set('10.0.0.2', fences(fence('b', { stage: 'label', ports: [7946] })))
    .set('10.0.0.3', fences(fence(null, { starting: true })))
    .set('10.0.0.4', fences(fence('d', { stage: 'enforce', cluster: 'ours', label: OTHER })));
  fleet.start();
  t.teardown(fleet.stop);
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', undefined), { unused: { stage: 'observe', starting: false }, ports: [7000] });
  t.strictSame(fleet.gossipingStages(), ['label']);
  t.strictSame([fleet.isGossipPort(7946), fleet.isGossipPort(7000)], [true, false]);
});

t.test("a bypassed fence is reported, even if it does not know its member's name", async (t) => {
  const { clock, fleet, state } = stand();
  const bypassed = (member: string | null) =>
    readAdminAnswer(JSON.stringify({ fences: [fence(member, { isBypassed: true })] }));
  state.targets = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];
  state.answers
    .set('10.0.0.1', bypassed('a'))
    .set('10.0.0.2', bypassed(null))
    .set('10.0.0.3', fences(fence('c'), fence('c', { cluster: 'other', label: OTHER, isBypassed: true })));
  fleet.start();
  t.teardown(fleet.stop);
  await clock.pass(INTERVAL_MS);
  matches(t, fleet.report('10.0.0.1', 'a'), { outcome: 'fence', isBypassed: true });
  matches(t, fleet.report('10.0.0.2', 'b'), { outcome: 'unknown', isBypassed: true });
  t.notOk('isBypassed' in (fleet.report('10.0.0.3', 'c') ?? {}), "another ring's fence on the host does not count");
});

t.test('a fence that guards another member names it, unless several fences are at the address', async (t) => {
  const { clock, fleet, state } = stand();
  state.targets = ['one', 'two', 'split'];
  state.answers
    .set('one', fences(fence('a', { advertises: '192.0.2.1:7946', ports: [7946] })))
    .set('two', fences(fence('a'), fence('b')))
    .set('split', fences(fence('a'), fence('a', { starting: true })));
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  matches(t, fleet.report('one', 'x'), { problem: 'other_member', member: 'a', advertises: '192.0.2.1:7946' });
  matches(t, fleet.report('one', 'a'), { ports: [7946] });
  matches(t, fleet.report('two', 'x'), { problem: 'other_member', member: undefined });
  matches(t, fleet.report('split', 'a'), { problem: 'not_a_fence' }, 'two fences of one app disagree');
});

t.test('a recheck queries the fences that are not known to be at our stage, unless they just responded', async (t) => {
  const { clock, fleet, state } = stand();
  state.answers
    .set('same', fences(fence('a')))
    .set('idle', fences(fence(null, { isUnused: true })))
    .set('hanging', { outcome: 'unknown', problem: 'timeout' })
    .set('starting', fences(fence('a', { starting: true })))
    .set('nameless', fences(fence(null)))
    .set('higher', fences(fence('a', { stage: 'label' })));
  state.targets = [...state.answers.keys()];
  fleet.start();
  await clock.pass(INTERVAL_MS - 1);
  fleet.stop();
  const askedBy = async (query: () => Promise<unknown>, afterMs: number) => {
    await clock.pass(afterMs);
    state.asked.length = 0;
    await Promise.all([query(), clock.pass(10)]);
    return [...state.asked];
  };
  t.strictSame(await askedBy(fleet.recheck, RECHECK.freshMs), ['starting', 'nameless', 'higher']);
  t.strictSame(await askedBy(fleet.recheck, 0), []);
  t.equal((await askedBy(fleet.refresh, 3 * INTERVAL_MS)).at(-1), 'hanging', 'a refresh queries it last');
});

t.test('fences at our stage are queried in turns, and one at another stage in every round', async (t) => {
  const queriesOf = async (stage: Stage) => {
    const { clock, fleet, state } = stand();
    state.quota = 1;
    state.targets = ['a', 'b', 'c', 'd', 'e', 'f'];
    for (const address of state.targets)
      state.answers.set(address, fences(fence('m', address === 'a' ? { stage } : {})));
    fleet.start();
    await clock.pass(3 * INTERVAL_MS - 1);
    return state.asked.filter((address) => address === 'a').length;
  };
  t.ok((await queriesOf('label')) > (await queriesOf('accept')));
});
