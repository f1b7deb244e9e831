import t from 'tap';
import {
  COUNTER_BYTES,
  type CounterReading,
  type Counts,
  countTls,
  createCounters,
  createRejectedCount,
  DROP_REASONS,
  FORWARD_BUCKETS_SECONDS,
  frameCells,
  readCounters,
  readStripped,
  SEAL_OUTCOMES,
  type TrafficClass,
} from '../../../src/core/policy/counters.ts';
import { createSnapshot, DIRECTIONS, decide, KINDS, LABEL_STATES } from '../../../src/core/policy/decide.ts';
import { REJECT_REASONS } from '../../../src/core/policy/reason.ts';
import { STAGES } from '../../../src/core/policy/stage.ts';
import { TRANSPORTS } from '../../../src/core/protocol/stream-header.ts';

const WHERE: TrafficClass = { direction: 'inbound', transport: 'native', kind: 'packet' };
const PLACES: TrafficClass[] = DIRECTIONS.flatMap((direction) =>
  TRANSPORTS.flatMap((transport) => KINDS.map((kind) => ({ direction, transport, kind }))),
);
const settings = {
  stage: 'observe',
  sends: 'none',
  takes: 'none',
  wire: 'none',
  unterminatedTls: 'reject',
  shield: true,
} as const;
const member = { admitted: true, proven: false, foreign: false };
const fresh = () => new ArrayBuffer(COUNTER_BYTES);

/** Every series with a value other than zero, as one line each. */
function counted(reading: CounterReading): string[] {
  const lines = (name: string, rows: readonly { value: number }[]) =>
    rows.filter(({ value }) => value !== 0).map((row) => `${name} ${Object.values(row).join(' ')}`);
  return [
    ...lines('frames', reading.frames),
    ...lines('bytes', reading.bytes),
    ...lines('rejected', reading.rejected),
    ...lines('would_reject', reading.wouldReject),
    ...lines('would_strand', reading.wouldStrand),
    ...lines('dropped', reading.dropped),
    ...(reading.fallbacks ? [`fallbacks ${reading.fallbacks}`] : []),
    ...(reading.oversize ? [`oversize ${reading.oversize}`] : []),
    ...reading.forward.flatMap(({ direction, kind, buckets, sumSeconds }) =>
      sumSeconds === 0 ? [] : [`forward ${direction} ${kind} ${buckets.join(',')} ${sumSeconds}`],
    ),
    ...lines('sealed', reading.sealed),
    ...lines('resealed', reading.resealed),
    ...Object.entries(reading.quarantined).flatMap(([what, value]) => (value === 0 ? [] : [`${what} ${value}`])),
  ];
}

t.test('every series of the closed lists is there from the start, at zero', async (t) => {
  const reading = readCounters([fresh()]);
  t.strictSame(counted(reading), []);
  const { frames, rejected, wouldReject } = reading.all;
  t.equal(frames.rows.length, PLACES.length * LABEL_STATES.length * 2);
  t.equal(reading.bytes.length, PLACES.length);
  t.equal(rejected.rows.length, PLACES.length * REJECT_REASONS.length);
  t.equal(wouldReject.rows.length, PLACES.length * REJECT_REASONS.length * STAGES.length);
  for (const { rows, values } of [frames, rejected, wouldReject]) {
    t.equal(values.length, rows.length);
    t.equal(new Set(rows.map((row) => JSON.stringify(row))).size, rows.length);
  }
  t.equal(reading.wouldStrand.length, STAGES.length);
  t.equal(reading.dropped.length, DROP_REASONS.length);
  t.equal(reading.forward.length, DIRECTIONS.length * KINDS.length);
  t.strictSame(readCounters([]), reading, 'also when nothing counts yet');
});

t.test('a passing frame counts what later stages would do with it', async (t) => {
  const buffer = fresh();
  const decision = decide({ direction: 'inbound', state: 'none' }, member, createSnapshot(settings));
  createCounters(buffer).counted(frameCells(WHERE, 'none', decision), 0);
  t.strictSame(counted(readCounters([buffer])), [
    'frames inbound native packet none pass 1',
    'would_reject inbound native packet label_missing enforce 1',
  ]);
  const out = fresh();
  const sent = decide({ direction: 'outbound', state: 'none' }, member, createSnapshot(settings));
  createCounters(out).counted(frameCells({ ...WHERE, direction: 'outbound' }, 'none', sent), 0);
  t.strictSame(counted(readCounters([out])), [
    'frames outbound native packet none pass 1',
    'would_strand label 1',
    'would_strand enforce 1',
  ]);
});

t.test('a rejected frame counts as rejected, with its reason, and a fall-back beside it', async (t) => {
  const buffer = fresh();
  const counters = createCounters(buffer);
  const enforced = createSnapshot({ ...settings, stage: 'enforce' });
  const view = { ...member, proven: true };
  counters.counted(frameCells(WHERE, 'none', decide({ direction: 'inbound', state: 'none' }, view, enforced)), 0);
  counters.counted(
    frameCells(WHERE, 'label_double', decide({ direction: 'inbound', state: 'label_double' }, view, enforced)),
    0,
  );
  t.strictSame(counted(readCounters([buffer])), [
    'frames inbound native packet none reject 1',
    'frames inbound native packet malformed reject 1',
    'rejected inbound native packet label_double 1',
    'rejected inbound native packet label_missing 1',
    'fallbacks 1',
  ]);
});

t.test('a frame counts in its cells as it counts by itself, with its bytes', async (t) => {
  for (const stage of STAGES) {
    for (const where of PLACES) {
      for (const state of ['own', 'none', 'foreign', 'label_double'] as const) {
        const decision = decide({ direction: where.direction, state }, member, createSnapshot({ ...settings, stage }));
        const passedBytes = decision.verdict === 'pass' ? 200 : 0;
        const [byItself, byCells] = [fresh(), fresh()];
        const counters = createCounters(byItself);
        counters.counted(frameCells(where, state, decision), 0);
        counters.bytes(where, passedBytes);
        createCounters(byCells).counted(frameCells(where, state, decision), passedBytes);
        t.ok(Buffer.from(byCells).equals(Buffer.from(byItself)), JSON.stringify({ stage, where, state }));
      }
    }
  }
});

t.test('what is found in a frame after it was counted is no second frame', async (t) => {
  const buffer = fresh();
  const where: TrafficClass = { direction: 'inbound', transport: 'native', kind: 'stream' };
  createCounters(buffer).wouldReject(where, [
    { stage: 'accept', reason: 'shield_bad_version' },
    { stage: 'label', reason: 'shield_bad_version' },
  ]);
  t.strictSame(counted(readCounters([buffer])), [
    'would_reject inbound native stream shield_bad_version accept 1',
    'would_reject inbound native stream shield_bad_version label 1',
  ]);
});

t.test('bounds, cuts, drops, bytes and oversize have their own places', async (t) => {
  const buffer = fresh();
  const counters = createCounters(buffer);
  const where: TrafficClass = { direction: 'outbound', transport: 'dskit', kind: 'stream' };
  counters.limited(where, 'none', 'streams_limit');
  counters.cut(where, 'idle_timeout');
  counters.cut(where, 'idle_timeout');
  counters.dropped('backlog_full');
  counters.oversize();
  counters.bytes(where, 1400);
  counters.bytes(where, 2 ** 40);
  t.strictSame(counted(readCounters([buffer])), [
    'frames outbound dskit stream none reject 1',
    `bytes outbound dskit stream ${2 ** 40 + 1400}`,
    'rejected outbound dskit stream idle_timeout 2',
    'rejected outbound dskit stream streams_limit 1',
    'dropped backlog_full 1',
    'oversize 1',
  ]);
});

t.test('forwarding times go into the first bucket that holds them, and the last is open', async (t) => {
  const buffer = fresh();
  const counters = createCounters(buffer);
  for (const bound of FORWARD_BUCKETS_SECONDS) counters.forwarded('inbound', 'stream', bound);
  counters.forwarded('inbound', 'stream', 60);
  counters.forwarded('inbound', 'stream', 0);
  const row = readCounters([buffer]).forward.find((one) => one.direction === 'inbound' && one.kind === 'stream');
  t.strictSame(row?.buckets, [2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
  t.ok(Math.abs((row?.sumSeconds ?? 0) - FORWARD_BUCKETS_SECONDS.reduce((a, b) => a + b, 60)) < 1e-9);
});

t.test('what the keys decrypted, what was encrypted again, and what quarantine took out', async (t) => {
  const buffer = fresh();
  const counters = createCounters(buffer);
  counters.sealed('inbound', 'packet', 'label');
  counters.sealed('inbound', 'packet', 'label');
  counters.sealed('outbound', 'stream', 'no_key');
  counters.resealed('outbound', 'packet');
  counters.quarantined(3, 0);
  counters.quarantined(2, 1);
  t.strictSame(counted(readCounters([buffer])), [
    'sealed inbound packet label 2',
    'sealed outbound stream no_key 1',
    'resealed outbound packet 1',
    'stripped 5',
    'dropped 1',
  ]);
});

t.test('several counter buffers are summed, and none is changed by reading', async (t) => {
  const buffers = [fresh(), fresh(), fresh()];
  for (const buffer of buffers) createCounters(buffer).dropped('backlog_full');
  t.strictSame(counted(readCounters(buffers)), ['dropped backlog_full 3']);
  t.strictSame(counted(readCounters(buffers)), ['dropped backlog_full 3']);
});

t.test('no two counters share a cell', async (t) => {
  const cells = (count: (counters: ReturnType<typeof createCounters>) => void): number[] => {
    const buffer = fresh();
    count(createCounters(buffer));
    return [...new Float64Array(buffer).entries()].filter(([, value]) => value !== 0).map(([cell]) => cell);
  };
  const own: number[] = [];
  for (const where of PLACES) {
    own.push(...cells((counters) => counters.bytes(where, 1)));
    for (const reason of REJECT_REASONS) own.push(...cells((counters) => counters.cut(where, reason)));
    const rejected = new Set(own);
    for (const state of LABEL_STATES) {
      const both = cells((counters) => counters.limited(where, state, 'streams_limit'));
      own.push(...both.filter((cell) => !rejected.has(cell)));
    }
  }
  for (const reason of DROP_REASONS) own.push(...cells((counters) => counters.dropped(reason)));
  own.push(...cells((counters) => counters.oversize()));
  own.push(...cells((counters) => counters.inKernel(1)));
  for (const direction of DIRECTIONS) {
    for (const kind of KINDS) {
      own.push(...cells((counters) => counters.resealed(direction, kind)));
      for (const outcome of SEAL_OUTCOMES) own.push(...cells((counters) => counters.sealed(direction, kind, outcome)));
    }
  }
  own.push(...cells((counters) => counters.quarantined(1, 1)));
  t.equal(new Set(own).size, own.length);
  const inside = DIRECTIONS.length * KINDS.length * (1 + SEAL_OUTCOMES.length) + 2;
  const places = PLACES.length * (1 + REJECT_REASONS.length + LABEL_STATES.length);
  t.equal(own.length, places + DROP_REASONS.length + 2 + inside);
});

/** The rows of a family that hold something, with what they hold. */
function held<Row>({ rows, values }: Counts<Row>): unknown[] {
  return rows.flatMap((row, i) => (values[i] === 0 ? [] : [{ ...row, value: values[i] }]));
}

t.test('each counter is told by its own row, and by no other', async (t) => {
  for (const direction of DIRECTIONS) {
    for (const transport of TRANSPORTS) {
      for (const kind of KINDS) {
        const where = { direction, transport, kind };
        const wrong: unknown[] = [];
        const check = (got: unknown, wanted: unknown) => {
          if (JSON.stringify(got) !== JSON.stringify(wanted)) wrong.push({ got, wanted });
        };
        for (const reason of REJECT_REASONS) {
          const buffer = fresh();
          const counters = createCounters(buffer);
          counters.cut(where, reason);
          counters.wouldReject(
            where,
            STAGES.map((stage) => ({ stage, reason })),
          );
          const { all, rejected, wouldReject } = readCounters([buffer]);
          check(rejected, [{ ...where, reason, value: 1 }]);
          check(held(all.rejected), rejected);
          check(
            wouldReject,
            STAGES.map((stage) => ({ ...where, reason, stage, value: 1 })),
          );
          check(held(all.wouldReject), wouldReject);
        }
        for (const labelState of LABEL_STATES) {
          const buffer = fresh();
          createCounters(buffer).limited(where, labelState, 'streams_limit');
          const { all, frames } = readCounters([buffer]);
          check(frames, [{ ...where, labelState, verdict: 'reject', value: 1 }]);
          check(held(all.frames), frames);
        }
        t.strictSame(wrong, []);
      }
    }
  }
});

t.test('readings share their rows, and a later one leaves an earlier one as it is', async (t) => {
  const buffer = fresh();
  const counters = createCounters(buffer);
  const before = readCounters([buffer]);
  counters.cut({ direction: 'inbound', transport: 'native', kind: 'packet' }, 'label_foreign');
  const after = readCounters([buffer]);
  t.equal(after.all.wouldReject.rows, before.all.wouldReject.rows);
  t.strictSame([before.rejected.length, after.rejected.length], [0, 1]);
  t.strictSame(held(before.all.rejected), []);
});

t.test('a count of rejections has the reasons and the traffic that were asked for, and nothing else', async (t) => {
  const buffer = new SharedArrayBuffer(COUNTER_BYTES);
  const counters = createCounters(buffer);
  const where = { direction: 'inbound', transport: 'native', kind: 'packet' } as const;
  const count = createRejectedCount(buffer, where, ['label_foreign', 'label_double']);
  t.equal(count(), 0);
  counters.cut(where, 'label_foreign');
  counters.cut(where, 'label_double');
  counters.cut(where, 'label_double');
  counters.cut(where, 'label_missing');
  counters.cut({ ...where, direction: 'outbound' }, 'label_foreign');
  counters.cut({ ...where, kind: 'stream' }, 'label_foreign');
  t.equal(count(), 3);
});

t.test('the stripped entries of several buffers are summed', async (t) => {
  const buffers = [2, 3].map((stripped) => {
    const buffer = new ArrayBuffer(COUNTER_BYTES);
    createCounters(buffer).quarantined(stripped, 1);
    return buffer;
  });
  t.equal(readStripped(buffers), 5);
});

t.test('TLS connections are counted by direction', async (t) => {
  const buffer = new SharedArrayBuffer(COUNTER_BYTES);
  const counters = createCounters(buffer);
  const after = (direction: TrafficClass['direction'], transport: TrafficClass['transport']) => {
    counters.limited({ direction, transport, kind: 'stream' }, 'none', 'peer_not_admitted');
    return countTls([buffer], 'outbound');
  };
  t.strictSame([after('inbound', 'tls'), after('outbound', 'native'), after('outbound', 'tls')], [0, 0, 1]);
});
