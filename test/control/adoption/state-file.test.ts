/** Stages and rings in a file: whatever is wrong with it is said, stops nothing and loses nothing. */

import { randomUUID } from 'node:crypto';
import { chmodSync, mkdirSync, readdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { ABANDONED_AFTER_MS, openStateFile, RETRY_MS, replaceFile } from '../../../src/control/adoption/state-file.ts';
import { NO_RING, STATE_FILE_MAX_BYTES } from '../../../src/control/adoption/state-format.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { manualStep } from './stages.ts';

const BLUE = Buffer.from('blue');
const WALL_MS = Date.UTC(2026, 0, 2, 3, 4, 5);

async function opened(file: string) {
  const said: (string | undefined)[] = [];
  const clock = createFakeClock();
  const state = await openStateFile({
    file,
    clock: { ...clock, wallNow: () => WALL_MS },
    onProblem: (why) => said.push(why),
  });
  return { state, said, clock };
}

const entry = (change: object = {}) => ({
  stage: 'label',
  label: '626c7565',
  at: '2026-01-02T03:04:05.000Z',
  ring: { addresses: [] },
  ...change,
});
const text = (fences: object, version = 2) => JSON.stringify({ version, fences });

t.test('a learned label is kept, with the stage that 0.4.0 needs to read it', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const { state } = await opened(file);
  const app = { label: Uint8Array.from(BLUE), wire: 'own' } as const;
  await state.save('traces', BLUE, 'enforce');
  await state.saveRing('traces', BLUE, { transport: 'dskit', addresses: [], app });
  const next = (await opened(file)).state;
  t.strictSame([next.stageOf('traces', BLUE), next.ringOf('traces', BLUE).app], ['enforce', app]);
  const { traces } = JSON.parse(readFileSync(file, 'utf8')).fences;
  t.strictSame([traces.stage, traces.app], ['enforce', { label: '626c7565', wire: 'own', stage: 'enforce' }]);
});

t.test('what was kept is there after a restart, for the same label alone', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const first = await opened(file);
  t.equal(first.state.stageOf('traces', BLUE), undefined, 'no file is no problem');
  await first.state.save('traces', BLUE, 'accept');
  await Promise.all([first.state.save('traces', BLUE, 'label'), first.state.save('logs', BLUE, 'enforce')]);
  await first.state.stop();
  t.strictSame(JSON.parse(readFileSync(file, 'utf8')), {
    version: 2,
    fences: { traces: entry(), logs: entry({ stage: 'enforce' }) },
  });
  t.strictSame(readdirSync(join(file, '..')), ['state.json'], 'nothing else is left');
  const second = await opened(file);
  t.equal(second.state.stageOf('traces', BLUE), 'label');
  t.equal(second.state.stageOf('logs', BLUE), 'enforce');
  t.equal(second.state.stageOf('traces', Buffer.from('green')), undefined, 'another label is another cluster');
  t.equal(second.state.stageOf('other', BLUE), undefined);
  await second.state.save('logs', BLUE, 'label');
  matches(
    t,
    JSON.parse(readFileSync(file, 'utf8')),
    { fences: { traces: { stage: 'label' } } },
    'the others stay in it',
  );
  t.strictSame([first.said, second.said], [[], []]);
});

t.test('the last command is stored with the stage, and a replaced fence gets the latest of both', async (t) => {
  const file = join(t.testdir({ 'state.json': text({ traces: entry() }) }), 'state.json');
  const known = ({ state }: Awaited<ReturnType<typeof opened>>) => [
    state.stageOf('traces', BLUE),
    state.manualStepOf('traces', BLUE),
  ];
  const stored = () => JSON.parse(readFileSync(file, 'utf8'));
  const first = await opened(file);
  t.strictSame(known(first), ['label', undefined]);
  const down = manualStep('down', 'observe', { sequence: 3, atMs: 9, isFleet: true, goal: 'label' });
  await first.state.save('traces', BLUE, 'observe');
  await first.state.save('traces', BLUE, 'observe', down);
  t.strictSame(known(first), ['observe', down]);
  const traces = entry({ stage: 'observe', manualStep: down });
  t.strictSame(stored(), { version: 2, fences: { traces } });
  const second = await opened(file);
  t.strictSame(known(second), ['observe', down]);
  const up = { ...down, kind: 'up', stage: 'accept', sequence: 4 } as const;
  await second.state.save('traces', BLUE, 'accept', up);
  t.strictSame(known(await opened(file)), ['accept', up]);
});

t.test("a ring's commands are found after a restart, without the names of their fences", async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const down = manualStep('down', 'observe', { sequence: 3, atMs: 9, isFleet: true, goal: 'label' });
  const first = await opened(file);
  await first.state.save('traces-0', BLUE, 'observe', down, 'traces');
  await first.state.save('logs-0', BLUE, 'enforce', undefined, 'logs');
  const { state, clock } = await opened(file);
  t.strictSame(state.stepsOfRing('traces'), [{ step: down, storedMs: clock.now() }]);
  t.strictSame(state.stepsOfRing('logs'), []);
});

t.test('a step down that an earlier release has stored still applies', async (t) => {
  const fences = {
    released: entry({ stage: 'observe', heldFrom: 'label' }),
    learned: entry({ stage: 'observe', heldFrom: 'enforce', app: { label: '01', wire: 'own', stage: 'label' } }),
    damaged: entry({ stage: 'observe', heldFrom: 'label', manualStep: { kind: 'up', sequence: -1 } }),
    none: entry({ heldFrom: 7 }),
  };
  const { state, said } = await opened(join(t.testdir({ 'state.json': text(fences) }), 'state.json'));
  t.strictSame(
    Object.keys(fences).map((name) => state.manualStepOf(name, BLUE)),
    [
      manualStep('down', 'observe'),
      manualStep('down', 'label', { from: 'enforce' }),
      manualStep('down', 'observe'),
      undefined,
    ],
  );
  t.strictSame(said, []);
});

t.test('files that are none', async (t) => {
  const dir = t.testdir({});
  const contents: readonly [string, string | Buffer, RegExp][] = [
    ['empty', '', /it is not JSON/],
    ['cut short', text({ traces: entry() }).slice(0, -10), /it is not JSON/],
    ['bytes', Buffer.from([0, 255, 254]), /it is not JSON/],
    ['null', 'null', /it is not a JSON object/],
    ['a list', '[]', /it is not a JSON object/],
    [
      'a newer version',
      '{"version":3,"fences":{}}',
      /a newer release wrote it \(version 3, and this release supports 2\)/,
    ],
    ['somebody else’s', '{"name":"ringfence","version":"0.1.0"}', /it is not a state file/],
    ['no version', '{"fences":{}}', /it is not a state file/],
    ['no fences', '{"version":2}', /fences" field is not an object/],
    ['a stage that does not exist', text({ traces: entry({ stage: 'strict' }) }), /fence entry 1 is no/],
    ['a stage of the prototype', text({ traces: entry({ stage: 'toString' }) }), /fence entry 1 is no/],
    ['a label that is no hex', text({ traces: entry({ label: 'blue' }) }), /fence entry 1 is no/],
    ['a label too long', text({ traces: entry({ label: '00'.repeat(256) }) }), /fence entry 1 is no/],
    ['no entry', text({ traces: 7 }), /fence entry 1 is no/],
    ['too many', text(Object.fromEntries(Array.from({ length: 81 }, (_, i) => [`f${i}`, entry()]))), /more than 80/],
    ['too long', `${text({ traces: entry() })}${' '.repeat(STATE_FILE_MAX_BYTES)}`, /more than 4194304 bytes/],
    ['__proto__', '{"version":1,"fences":{"__proto__":{"stage":"label"}}}', /fence entry 1 is no/],
  ];
  for (const [name, content, why] of contents) {
    const file = join(dir, 'state.json');
    writeFileSync(file, content);
    const { state, said } = await opened(file);
    matches(t, said, [why], name);
    matches(t, state.problem(), why);
    t.equal(state.stageOf('traces', BLUE), undefined, `${name}: no stage is taken from it`);
    await state.save('traces', BLUE, 'accept');
    t.equal(said.at(-1), undefined, `${name}: it is replaced by one that is right, and that is said`);
    t.equal((await opened(file)).state.stageOf('traces', BLUE), 'accept');
    t.strictSame(readFileSync(`${file}.unread`), Buffer.from(content), `${name}: nothing is lost`);
  }
});

t.test('a file of version 1 opens whole, and is of version 2 from the next write on', async (t) => {
  const { ring: _ring, ...old } = entry();
  const file = join(
    t.testdir({ 'state.json': text({ traces: old, logs: { ...old, stage: 'enforce' } }, 1) }),
    'state.json',
  );
  const { state, said } = await opened(file);
  t.equal(state.stageOf('traces', BLUE), 'label');
  t.strictSame(state.ringOf('traces', BLUE), { transport: undefined, addresses: [] });
  await state.save('logs', BLUE, 'label');
  t.strictSame(JSON.parse(readFileSync(file, 'utf8')), { version: 2, fences: { traces: entry(), logs: entry() } });
  t.strictSame([said, readdirSync(join(file, '..'))], [[], ['state.json']]);
});

const member = (i: number, change: object = {}) => ({
  address: `10.${i >> 16}.${(i >> 8) & 255}.${i & 255}`,
  atMs: WALL_MS,
  ownMs: 0,
  sharedMs: 0,
  members: [{ name: `m-${i}`, port: 7946 }],
  ...change,
});

t.test('what is remembered of a ring keeps its times, whatever the clocks of both runs show', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const first = await opened(file);
  const nowMs = first.clock.now();
  const ring = { transport: 'dskit', addresses: [member(1, { atMs: nowMs - 7_000, ownMs: nowMs - 60_000 })] } as const;
  await first.state.saveRing('traces', BLUE, ring);
  t.strictSame(readdirSync(join(file, '..')), [], 'not before its stage is known');
  await first.state.save('traces', BLUE, 'accept');
  await first.state.saveRing('traces', BLUE, ring);
  await first.state.save('traces', BLUE, 'label');
  const kept = JSON.parse(readFileSync(file, 'utf8')) as { fences: { traces: { ring: object } } };
  matches(t, kept.fences.traces.ring, {
    transport: 'dskit',
    addresses: [{ atMs: WALL_MS - 7_000, ownMs: WALL_MS - 60_000 }],
  });
  const second = await opened(file);
  await second.clock.pass(5_000);
  const found = second.state.ringOf('traces', BLUE);
  t.strictSame(found.addresses, [member(1, { atMs: nowMs - 7_000 + 5_000, ownMs: nowMs - 60_000 + 5_000 })]);
  t.strictSame(second.state.ringOf('traces', Buffer.from('green')).addresses, [], 'another label is another ring');
  await second.state.save('traces', Buffer.from('green'), 'label');
  matches(t, JSON.parse(readFileSync(file, 'utf8')), { fences: { traces: { ring: { addresses: [] } } } });
});

t.test('no remembered time lies in the future after the wall clock was set back', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const clock = createFakeClock();
  const first = await openStateFile({ file, clock, onProblem() {} });
  const addresses = [member(1, { atMs: clock.now(), ownMs: clock.now() })];
  await first.save('traces', BLUE, 'accept');
  await first.saveRing('traces', BLUE, { transport: undefined, addresses });
  clock.stepWall(-3_600_000);
  const second = await openStateFile({ file, clock, onProblem() {} });
  t.strictSame(second.ringOf('traces', BLUE).addresses, addresses);
});

t.test('an address is stored with its pod, and an invalid pod does not cost the address', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const first = await opened(file);
  const pod = { uid: 'uid-1', namespace: 'traces', name: 'tempo-0' };
  const addresses = [member(1, { pod }), member(2, { pod: { uid: 7 } })];
  await first.state.save('traces', BLUE, 'accept');
  await first.state.saveRing('traces', BLUE, { transport: undefined, addresses });
  const found = (await opened(file)).state.ringOf('traces', BLUE).addresses;
  t.strictSame(
    found.map((row) => row.pod),
    [pod, undefined],
  );
});

t.test('a ring that is corrupt costs no stage', async (t) => {
  const rows: readonly unknown[] = [
    7,
    member(1, { address: 'localhost' }),
    member(1, { address: '::ffff:10.0.0.1' }),
    member(1, { atMs: '1' }),
    member(1, { ownMs: -1 }),
    member(1, { members: {} }),
    member(1, { members: [{ name: 'a', port: 70_000 }] }),
    member(1, { members: [{ name: 'a'.repeat(513), port: 1 }] }),
    member(1, { members: [null] }),
    member(1, { members: Array.from({ length: 17 }, () => ({ name: 'a', port: 1 })) }),
  ];
  const rings: readonly unknown[] = [
    undefined,
    [],
    { addresses: {} },
    ...rows.map((row) => ({ addresses: [member(2), row] })),
  ];
  const file = join(t.testdir({}), 'state.json');
  for (const ring of rings) {
    writeFileSync(file, text({ logs: entry(), traces: entry({ ring }) }));
    const { state, said } = await opened(file);
    matches(
      t,
      said,
      [/ring data in fence entry 2 is corrupt; only the stages are restored from the file/],
      JSON.stringify(ring),
    );
    t.strictSame([state.stageOf('traces', BLUE), state.ringOf('traces', BLUE).addresses], ['label', []]);
  }
});

t.test('rings of thousands: the latest of each, and never more than can be read again', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const { state, clock } = await opened(file);
  const addresses = Array.from({ length: 40_000 }, (_, i) => member(i, { atMs: clock.now() + i }));
  for (const fence of ['traces', 'logs']) {
    await state.save(fence, BLUE, 'accept');
    await state.saveRing(fence, BLUE, { transport: undefined, addresses });
  }
  t.ok(readFileSync(file).length <= STATE_FILE_MAX_BYTES);
  const again = await opened(file);
  t.strictSame(again.said, []);
  for (const fence of ['traces', 'logs']) {
    const kept = again.state.ringOf(fence, BLUE).addresses;
    t.ok(kept.length > 10_000, `${kept.length} addresses`);
    t.equal(kept[0]?.address, member(39_999).address);
  }
});

t.test('places that cannot be written: said once, tried again, right once they can be', async (t) => {
  const dir = t.testdir({});
  const file = join(dir, 'missing', 'state.json');
  const { state, said, clock } = await opened(file);
  await state.save('traces', BLUE, 'accept');
  await state.save('traces', BLUE, 'label');
  matches(t, said, [/its directory does not exist; the stage will not survive/]);
  t.equal(said.length, 1);
  await clock.pass(RETRY_MS);
  await state.save('traces', BLUE, 'label');
  t.equal(said.length, 1);
  mkdirSync(join(dir, 'missing'));
  await clock.pass(RETRY_MS);
  await state.stop();
  t.equal(said.at(-1), undefined, 'without anybody changing a stage');
  t.equal((await opened(file)).state.stageOf('traces', BLUE), 'label');
});

t.test('read-only: its stage is taken, and that the next is not kept is said', async (t) => {
  const dir = t.testdir({ 'state.json': text({ traces: entry() }) });
  const file = join(dir, 'state.json');
  chmodSync(file, 0o444);
  chmodSync(dir, 0o555);
  const isRoot = process.geteuid?.() === 0;
  // Root writes everywhere.
  if (isRoot) process.seteuid?.(65_534);
  try {
    const { state, said } = await opened(file);
    t.equal(state.stageOf('traces', BLUE), 'label');
    await state.save('traces', BLUE, 'enforce');
    matches(t, said, [/it cannot be written: permission denied; the stage will not survive/]);
    await state.stop();
    t.equal((await opened(file)).state.stageOf('traces', BLUE), 'label', 'it is as it was');
  } finally {
    if (isRoot) process.seteuid?.(0);
    chmodSync(dir, 0o755);
  }
});

t.test('joins are kept in a file of the same version, and damaged ones are reported', async (t) => {
  const file = join(t.testdir({}), 'state.json');
  const { state } = await opened(file);
  const joins = [
    { address: '10.0.1.254', direction: 'outbound', hasLabel: false, members: [{ name: 'a', address: '10.0.0.1' }] },
  ] as const;
  await state.save('traces', BLUE, 'observe');
  await state.saveRing('traces', BLUE, { transport: undefined, addresses: [], joins });
  t.strictSame((await opened(file)).state.ringOf('traces', BLUE).joins, joins);
  t.equal(JSON.parse(readFileSync(file, 'utf8')).version, 2);
  writeFileSync(file, readFileSync(file, 'utf8').replace('10.0.1.254', 'x'));
  matches(t, (await opened(file)).said, [/is corrupt/]);
});

t.test('a discarded file is deleted and not written again, unless it may belong to another program', async (t) => {
  const directory = t.testdir({ 'other.json': 'not ours' });
  for (const name of ['state.json', 'other.json']) {
    const { state } = await opened(join(directory, name));
    const saved = name === 'state.json' && state.save('traces', BLUE, 'label');
    await state.discard();
    await Promise.all([saved, state.save('traces', BLUE, 'enforce')]);
    await state.stop();
  }
  t.strictSame(readdirSync(directory), ['other.json']);
});

/** Opens a file with one entry. */
async function withEntry(t: Test, change: object) {
  const { state } = await opened(join(t.testdir({ 'state.json': text({ traces: entry(change) }) }), 'state.json'));
  return state;
}

t.test('every part of the ring data survives a restart', async (t) => {
  const joins = [
    { address: '10.0.0.9', direction: 'outbound', hasLabel: true, members: [{ name: 'a', address: 'b' }] },
  ];
  for (const [transport, appPort] of [
    ['native', 'used'],
    ['dskit', 'unused'],
  ]) {
    const ring = { transport, appPort, podUid: 'uid-1', addresses: [], joins };
    const state = await withEntry(t, { ring });
    t.strictSame(
      [state.labelOf('traces'), state.labelOf('logs'), state.ringOf('traces', BLUE)],
      [BLUE, undefined, ring],
    );
  }
  const state = await withEntry(t, {
    ring: { transport: 'tls', appPort: 'open', podUid: 'x'.repeat(9_999), addresses: [] },
  });
  t.strictSame(state.ringOf('traces', BLUE), { transport: undefined, addresses: [] }, 'unknown values are dropped');
});

t.test('one corrupt join discards the ring data, and keeps the stage', async (t) => {
  const valid = { address: '10.0.0.9', direction: 'inbound', hasLabel: false, members: [] };
  const member = { name: 'a', address: '10.0.0.1' };
  const changes = [
    { address: 'host' },
    { direction: 'up' },
    { hasLabel: 1 },
    { members: {} },
    { members: [null] },
    { members: [{ name: 'a' }] },
    { members: [{ address: '10.0.0.1' }] },
    { members: Array(999).fill(member) },
  ];
  for (const joins of [{}, [null], Array(999).fill(valid), ...changes.map((change) => [{ ...valid, ...change }])]) {
    const state = await withEntry(t, { ring: { podUid: 'uid-1', addresses: [], joins } });
    t.strictSame(
      [state.stageOf('traces', BLUE), state.ringOf('traces', BLUE)],
      ['label', NO_RING],
      JSON.stringify(joins).slice(0, 99),
    );
  }
});

t.test('a corrupt command or learned label is ignored', async (t) => {
  const step = manualStep('up', 'label');
  for (const change of [
    { kind: 'x' },
    { stage: 'x' },
    { from: 'x' },
    { sequence: -1 },
    { atMs: 0.5 },
    { isFleet: 1 },
  ]) {
    const state = await withEntry(t, { manualStep: { ...step, ...change } });
    t.equal(state.manualStepOf('traces', BLUE), undefined, JSON.stringify(change));
  }
  for (const change of [{ label: 'xyz' }, { label: 12 }, { wire: 'x' }, { stage: 'x' }]) {
    const state = await withEntry(t, { app: { label: '61', wire: 'own', stage: 'enforce', ...change } });
    t.strictSame(
      [state.stageOf('traces', BLUE), state.ringOf('traces', BLUE).app],
      ['label', undefined],
      JSON.stringify(change),
    );
  }
});

t.test('a stopped state file does not retry a failed write', async (t) => {
  const { state, clock } = await opened(join(t.testdir({ file: '' }), 'file', 'state.json'));
  await state.save('traces', BLUE, 'label');
  await state.save('traces', BLUE, 'enforce');
  t.equal(clock.planned(), 1);
  await state.stop();
  await state.save('traces', BLUE, 'accept');
  t.equal(clock.planned(), 0);
});

t.test("a write removes a killed process's temporary files, and keeps those of a running write", async (t) => {
  const directory = t.testdir({});
  const leave = (name: string, ageMs: number) => {
    writeFileSync(join(directory, name), '{');
    const changed = new Date(Date.now() - ageMs);
    utimesSync(join(directory, name), changed, changed);
    return name;
  };
  leave(`.state.json.${randomUUID()}.new`, 2 * ABANDONED_AFTER_MS);
  leave(`.state.json.pods.${randomUUID()}.new`, 2 * ABANDONED_AFTER_MS);
  const running = leave(`.state.json.${randomUUID()}.new`, 0);
  const unrelated = [`.other.json.${randomUUID()}.new`, '.state.json.mine.new'];
  for (const name of unrelated) leave(name, 2 * ABANDONED_AFTER_MS);
  const { state } = await opened(join(directory, 'state.json'));
  await state.save('traces', BLUE, 'accept');
  t.strictSame(readdirSync(directory).sort(), [...unrelated, running, 'state.json'].sort());
  await state.discard();
  t.strictSame(readdirSync(directory).sort(), unrelated);
});

t.test('a failed write leaves no temporary file', async (t) => {
  const directory = t.testdir({ 'state.json': {} });
  await t.rejects(replaceFile(join(directory, 'state.json'), '{}'));
  t.strictSame(readdirSync(directory), ['state.json']);
});
