/** The log: sampled rejections, its formats, and text that attackers wrote. */
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../../src/base/process/clock.ts';
import {
  createLog,
  createSampler,
  type LogOptions,
  SAMPLED_KEYS_MAX,
  SAMPLED_LINES_MAX,
} from '../../../../src/control/telemetry/log/log.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';
import { rejection } from '../helpers.ts';

t.test('the first is a line at once, the rest is a count at the end of the interval', async (t) => {
  const sampler = createSampler();
  matches(t, sampler.note('a', rejection()), { fence: 'a', first: true, count: 1, reason: 'label_foreign' });
  for (let i = 0; i < 5; i++) t.equal(sampler.note('a', rejection({ atMs: i })), undefined);
  matches(t, sampler.note('b', rejection()), { fence: 'b', first: true }, 'another fence');
  matches(t, sampler.note('a', rejection({ reason: 'peer_foreign' })), { first: true }, 'another reason');
  matches(t, sampler.note('a', rejection({ address: '10.0.0.1' })), { first: true }, 'another peer');
  t.equal(
    sampler.note('a', rejection({ peer: { address: '10.0.0.9', port: 1 } })),
    undefined,
    'a port makes no other peer',
  );
  matches(t, sampler.flush(), [{ fence: 'a', first: false, count: 6, rejection: { peer: { port: 1 } } }]);
  t.equal(sampler.note('a', rejection()), undefined, 'still the same story');
  matches(t, sampler.flush(), [{ count: 1 }]);
  t.strictSame(sampler.flush(), [], 'silence ends the story');
  matches(t, sampler.note('a', rejection()), { first: true }, 'so the next one is a first one');
});

t.test('many peers cannot flood log or memory, and none is left out of the counts', async (t) => {
  const sampler = createSampler();
  const peers = SAMPLED_KEYS_MAX * 2;
  let lines = 0;
  for (let round = 0; round < 2; round++) {
    for (let i = 0; i < peers; i++) if (sampler.note('a', rejection({ address: `p${i}` })) !== undefined) lines++;
  }
  t.equal(lines, SAMPLED_LINES_MAX);
  const summary = sampler.flush();
  t.ok(summary.length <= SAMPLED_LINES_MAX + 1);
  const counted = summary.reduce((sum, { count }) => sum + count, lines);
  t.equal(counted, 2 * peers, 'every rejection is in a line or a summary');
  matches(t, summary.at(-1), { rejection: undefined, reason: 'label_foreign' });
  matches(t, sampler.note('a', rejection({ address: 'new' })), { first: true }, 'the next interval has lines again');
});

t.test("a flood at one fence does not hide another fence's peers", async (t) => {
  const sampler = createSampler();
  for (let i = 0; i < SAMPLED_LINES_MAX * 10; i++)
    sampler.note('a', rejection({ address: `p${i % SAMPLED_LINES_MAX}` }));
  matches(t, sampler.note('b', rejection()), { fence: 'b', first: true });
  sampler.note('b', rejection());
  matches(t, sampler.flush().at(-1), { fence: 'b', count: 1, rejection: rejection() });
});

/** A log into a list of lines. */
function capture(change: Partial<LogOptions> = {}) {
  const lines: string[] = [];
  const log = createLog({
    clock: SYSTEM_CLOCK,
    level: 'info',
    format: 'json',
    ownLabel: () => Buffer.from('blue'),
    destination: { write: (line) => void lines.push(line) },
    ...change,
  });
  return { log, lines };
}

t.test('a rejection has its fields, escaped', async (t) => {
  const { log, lines } = capture();
  log.rejection('traces', rejection({ text: 'x"\n{', address: 'fd00::1' }));
  log.rejection('traces', rejection({ address: 'fd00::1' }));
  t.equal(lines.length, 1);
  matches(t, JSON.parse(lines[0] ?? ''), {
    level: 'warn',
    fence: 'traces',
    peer: '[fd00::1]:50000',
    direction: 'inbound',
    transport: 'native',
    kind: 'stream',
    reason: 'label_foreign',
    label: 'x\\x22\\x0a{',
    ownLabel: 'blue',
    count: 1,
    msg: 'rejected',
  });
  log.close();
  matches(
    t,
    JSON.parse(lines[1] ?? ''),
    { count: 1, label: 'green', msg: 'rejected (repeated since the last summary)' },
    'closing tells the rest',
  );
});

t.test('what observe let pass is told as such, apart from rejections', async (t) => {
  const { log, lines } = capture();
  log.rejection('traces', rejection({ wouldRejectAt: 'accept' }));
  log.rejection('traces', rejection());
  matches(
    t,
    lines.map((line) => JSON.parse(line)),
    [{ wouldRejectAt: 'accept', msg: /^allowed, but would be rejected/ }, { msg: /^rejected/ }],
  );
});

t.test('whom DNS alone keeps out is told so, and not as an intruder', async (t) => {
  const { log, lines } = capture();
  const unlisted = { reason: 'peer_not_admitted', unlisted: true } as const;
  log.rejection('traces', rejection(unlisted));
  log.rejection('traces', rejection(unlisted));
  log.rejection('traces', rejection({ ...unlisted, wouldRejectAt: 'accept' }));
  log.close();
  t.strictSame(
    lines.map((line) => JSON.parse(line).msg),
    [
      'rejected: not in DNS yet',
      'allowed, but would be rejected at the next stage: not in DNS yet',
      'rejected (repeated since the last summary): not in DNS yet',
    ],
  );
});

t.test('summaries come by themselves', async (t) => {
  const { log, lines } = capture({ summaryIntervalMs: 20 });
  t.teardown(() => log.close());
  log.rejection('traces', rejection());
  log.rejection('traces', rejection());
  await until('the summary', () => lines.length >= 2);
  t.equal(lines.length, 2);
});

t.test('levels, faults, text', async (t) => {
  const { log, lines } = capture({ level: 'warn', format: 'text' });
  log.info({}, 'not this');
  log.fault('traces', { code: 'send_failed', message: 'ENOBUFS' });
  for (let i = 0; i < 50; i++) log.fault('traces', { code: 'send_failed', message: `ENOBUFS ${i}` });
  log.close();
  matches(t, lines, [
    /^\d{4}-\d\d-\d\dT[\d:.]+Z WARN {2}ENOBUFS fence=traces code=send_failed\n$/,
    /ENOBUFS 49 \(50 more since the last log line\) fence=traces code=send_failed count=50\n$/,
  ]);
  t.equal(lines.length, 2);
});

t.test('text keeps a message and its fields on one harmless line', async (t) => {
  const { log, lines } = capture({ format: 'text' });
  log.info({ a: 'two words', b: [1], c: 'q"\n\x9b' }, 'm\n\x1b[2J');
  t.equal(lines[0]?.replace(/^\S+/, ''), ' INFO  m??[2J a="two words" b=[1] c="q\\"\\n?"\n');
});

t.test('only auto depends on a terminal', async (t) => {
  const isJson = (format: LogOptions['format'], isTTY: boolean) => {
    const lines: string[] = [];
    capture({ format, destination: { isTTY, write: (line) => lines.push(line) } }).log.info({}, 'm');
    return lines[0]?.startsWith('{"level":"info","time":');
  };
  t.strictSame([isJson('auto', false), isJson('auto', true), isJson('json', true)], [true, false, true]);
});

t.test("otel has OTLP's shape and the names of the semantic conventions", async (t) => {
  const { log, lines } = capture({ format: 'otel', nodeName: 'node-7' });
  log.rejection('traces', rejection({ address: 'fd00::1' }));
  log.error({ peer: 'fd00::1', error: 'Error: x\n at y', mixed: [true, 0.5, { a: 'b' }], none: null }, 'm');
  const [first, second] = lines.map((line) => JSON.parse(line).resourceLogs[0]);
  const attributes = (of: { attributes: { key: string; value: object }[] }) =>
    Object.fromEntries(of.attributes.map(({ key, value }) => [key, value]));
  const text = (stringValue: string) => ({ stringValue });
  matches(t, attributes(first.resource), { 'service.name': text('ringfence'), 'k8s.node.name': text('node-7') });
  const [record] = first.scopeLogs[0].logRecords;
  matches(t, record, { timeUnixNano: /^\d{19}$/, severityNumber: 13, severityText: 'WARN', body: text('rejected') });
  matches(t, attributes(record), {
    'network.peer.address': text('fd00::1'),
    'network.peer.port': { intValue: '50000' },
    'network.io.direction': text('receive'),
    'ringfence.own_label': text('blue'),
  });
  const values = [
    { boolValue: true },
    { doubleValue: 0.5 },
    { kvlistValue: { values: [{ key: 'a', value: text('b') }] } },
  ];
  t.strictSame(attributes(second.scopeLogs[0].logRecords[0]), {
    'network.peer.address': text('fd00::1'),
    'exception.message': text('Error: x'),
    'exception.stacktrace': text('Error: x\n at y'),
    'ringfence.mixed': { arrayValue: { values } },
  });
});

t.test('each interval summarises its own floods and repeated faults, until the log is closed', async (t) => {
  const clock = createFakeClock();
  const records: { msg: string; count?: number }[] = [];
  const destination = { write: (line: string) => void records.push(JSON.parse(line)) };
  const log = createLog({ level: 'info', format: 'json', clock, ownLabel: () => undefined, destination });
  const summaryAfter = async (act: () => void) => {
    act();
    records.length = 0;
    await clock.pass(10_000);
    return records.map(({ msg, count }) => `${msg}: ${count}`);
  };
  const flood = () => {
    for (let i = 0; i < SAMPLED_LINES_MAX + 2; i++) log.rejection('a', rejection({ address: `p${i}` }));
  };
  const fault = () => log.fault('a', { code: 'dial_failed', message: 'no route' });
  t.strictSame(await summaryAfter(flood), ['rejected (total for many peers): 2']);
  t.strictSame(await summaryAfter(fault), []);
  t.strictSame(await summaryAfter(() => [1, 2, 3].forEach(fault)), ['no route (2 more since the last log line): 2']);
  log.setLevel('error');
  t.strictSame(await summaryAfter(flood), []);
  log.close();
  t.equal(clock.planned(), 0);
});
