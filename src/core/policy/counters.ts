/**
 * The counters behind the metrics, stored as doubles in shared buffers. Each thread writes its own buffer
 * (createCounters), and readers sum the buffers (readCounters). Every possible series has a fixed position, so it reads
 * zero from the start.
 */
import { TRANSPORTS, type Transport } from '../protocol/stream-header.ts';
import {
  type Decision,
  DIRECTIONS,
  type Direction,
  type FrameState,
  KINDS,
  type Kind,
  LABEL_STATES,
  type LabelState,
  labelStateOf,
} from './decide.ts';
import { REASON_INDEX, REJECT_REASONS, type RejectReason } from './reason.ts';
import { STAGE_INDEX, STAGES, type Stage } from './stage.ts';

/**
 * The reasons for a frame being dropped because of an error or overload. `socket_overflow` may include frames that the
 * fence would have allowed. `kernel_filter` counts only frames that the fence would have rejected anyway.
 */
export const DROP_REASONS = [
  'app_unreachable',
  'peer_unreachable',
  'send_failed',
  'backlog_full',
  'socket_overflow',
  'kernel_filter',
] as const;
export type DropReason = (typeof DROP_REASONS)[number];

/**
 * The result of decrypting a frame: it succeeded with the label as associated data, it succeeded with empty associated
 * data, or no key worked.
 */
export const SEAL_OUTCOMES = ['label', 'empty', 'no_key'] as const;
export type SealOutcome = (typeof SEAL_OUTCOMES)[number];

/** The metric labels that frames and rejections share. */
export interface TrafficClass {
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
}

// The layout of a counter buffer: the offset, in doubles, at which each family of counters begins. Within a family,
// counters are ordered by their metric labels, and the last label varies fastest.
const CLASSES = DIRECTIONS.length * TRANSPORTS.length * KINDS.length;
const FRAMES_AT = 0;
const FRAMES_SIZE = CLASSES * LABEL_STATES.length * 2;
const BYTES_AT = FRAMES_AT + FRAMES_SIZE;
const REJECTED_AT = BYTES_AT + CLASSES;
const REJECTED_SIZE = CLASSES * REJECT_REASONS.length;
const WOULD_REJECT_AT = REJECTED_AT + REJECTED_SIZE;
const WOULD_REJECT_SIZE = REJECTED_SIZE * STAGES.length;
const WOULD_STRAND_AT = WOULD_REJECT_AT + WOULD_REJECT_SIZE;
const FALLBACKS_AT = WOULD_STRAND_AT + STAGES.length;
const OVERSIZE_AT = FALLBACKS_AT + 1;
const DROPPED_AT = OVERSIZE_AT + 1;
const FORWARD_AT = DROPPED_AT + DROP_REASONS.length;

/** The upper bounds of the buckets of the forward_seconds histogram. A final `+Inf` bucket follows them. */
export const FORWARD_BUCKETS_SECONDS = [0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.01, 0.05, 0.25, 1] as const;
/** The histogram stores one number for each bounded bucket, one for the `+Inf` bucket, and one for the sum. */
const FORWARD_CELLS = FORWARD_BUCKETS_SECONDS.length + 2;
const FORWARD_SIZE = DIRECTIONS.length * KINDS.length * FORWARD_CELLS;
const SEALED_AT = FORWARD_AT + FORWARD_SIZE;
const RESEALED_AT = SEALED_AT + DIRECTIONS.length * KINDS.length * SEAL_OUTCOMES.length;
const STRIPPED_AT = RESEALED_AT + DIRECTIONS.length * KINDS.length;
const QUARANTINE_DROPPED_AT = STRIPPED_AT + 1;
const IN_KERNEL_AT = QUARANTINE_DROPPED_AT + 1;
const SIZE = IN_KERNEL_AT + 1;

export const COUNTER_BYTES = SIZE * Float64Array.BYTES_PER_ELEMENT;

/** The methods that increment the counters in one buffer. Only one thread may use them. */
export interface Counters {
  /**
   * Counts a frame in the cells that `frameCells` selected. `passedBytes` is 0 for a rejected frame. This method
   * allocates nothing.
   */
  counted(cells: FrameCells, passedBytes: number): void;
  /** Counts a frame that later stages would reject, if the fence finds that out only after `counted`. */
  wouldReject(where: TrafficClass, wouldReject: Decision['wouldReject']): void;
  /** Counts bytes of an allowed frame. `count` is their size as received, before the fence changes the frame. */
  bytes(where: TrafficClass, count: number): void;
  /** Counts a frame that a limit rejected before the policy could decide on the frame. */
  limited(where: TrafficClass, labelState: LabelState, reason: RejectReason): void;
  /** Counts a stream that the fence first counted as allowed, but then rejected because it exceeded a limit. */
  cut(where: TrafficClass, reason: RejectReason): void;
  dropped(reason: DropReason, count?: number): void;
  /** Counts an allowed datagram that exceeds the path MTU once its cluster label is added. */
  oversize(): void;
  /**
   * Records how long `count` frames took from arrival to being forwarded. For a stream, the time starts when its header
   * arrives.
   */
  forwarded(direction: Direction, kind: Kind, seconds: number, count?: number): void;
  sealed(direction: Direction, kind: Kind, outcome: SealOutcome): void;
  /**
   * Counts a frame that the fence re-encrypted. This happens if the receiver needs different associated data, or if
   * quarantine changed the frame.
   */
  resealed(direction: Direction, kind: Kind): void;
  /**
   * Counts what quarantine removed from gossip. `stripped` counts foreign members' alive entries and hash ring
   * instances. `dropped` counts everything else, such as their messages about our members.
   */
  quarantined(stripped: number, dropped: number): void;
  /** Counts connections that the kernel forwarded directly (the kernel path). No other counter includes them. */
  inKernel(connections: number): void;
}

/** The positions in a counter buffer of the counters to increment for one kind of frame. */
export interface FrameCells {
  readonly bytesAt: number;
  readonly counts: Int32Array;
}

export function frameCells(where: TrafficClass, state: FrameState, decision: Decision): FrameCells {
  const { verdict, reason, wouldReject, wouldStrand, fallback } = decision;
  const counts = Int32Array.of(
    frameAt(where, labelStateOf(state), verdict === 'reject'),
    ...(reason === undefined ? [] : [rejectedAt(where, reason)]),
    ...wouldReject.map((later) => wouldRejectAt(where, later.reason, later.stage)),
    ...wouldStrand.map((stage) => WOULD_STRAND_AT + STAGE_INDEX[stage]),
    ...(fallback ? [FALLBACKS_AT] : []),
  );
  return { bytesAt: BYTES_AT + classIndex(where), counts };
}

/** Creates a writer over `buffer`, which must have the size COUNTER_BYTES and start out zeroed. */
export function createCounters(buffer: ArrayBufferLike): Counters {
  const cells = new Float64Array(buffer, 0, SIZE);
  const bump = (at: number, by = 1) => {
    cells[at] = (cells[at] as number) + by;
  };
  return {
    counted({ counts, bytesAt }, passedBytes) {
      for (let i = 0; i < counts.length; i++) bump(counts[i] as number);
      bump(bytesAt, passedBytes);
    },
    wouldReject(where, wouldReject) {
      for (const { stage, reason } of wouldReject) bump(wouldRejectAt(where, reason, stage));
    },
    bytes: (where, count) => bump(BYTES_AT + classIndex(where), count),
    limited(where, labelState, reason) {
      bump(frameAt(where, labelState, true));
      bump(rejectedAt(where, reason));
    },
    cut: (where, reason) => bump(rejectedAt(where, reason)),
    dropped: (reason, count) => bump(DROPPED_AT + DROP_REASONS.indexOf(reason), count),
    oversize: () => bump(OVERSIZE_AT),
    forwarded(direction, kind, seconds, count = 1) {
      const base = FORWARD_AT + wayIndex(direction, kind) * FORWARD_CELLS;
      let bucket = 0;
      while (bucket < FORWARD_BUCKETS_SECONDS.length && seconds > (FORWARD_BUCKETS_SECONDS[bucket] as number)) bucket++;
      bump(base + bucket, count);
      bump(base + FORWARD_CELLS - 1, seconds * count);
    },
    sealed: (direction, kind, outcome) =>
      bump(SEALED_AT + wayIndex(direction, kind) * SEAL_OUTCOMES.length + SEAL_OUTCOMES.indexOf(outcome)),
    resealed: (direction, kind) => bump(RESEALED_AT + wayIndex(direction, kind)),
    quarantined(stripped, dropped) {
      bump(STRIPPED_AT, stripped);
      bump(QUARANTINE_DROPPED_AT, dropped);
    },
    inKernel: (connections) => bump(IN_KERNEL_AT, connections),
  };
}

function classIndex({ direction, transport, kind }: TrafficClass): number {
  const d = direction === 'inbound' ? 0 : 1;
  return (d * TRANSPORTS.length + TRANSPORTS.indexOf(transport)) * KINDS.length + (kind === 'packet' ? 0 : 1);
}

function wayIndex(direction: Direction, kind: Kind): number {
  return (direction === 'inbound' ? 0 : 1) * KINDS.length + (kind === 'packet' ? 0 : 1);
}

function frameAt(where: TrafficClass, state: LabelState, rejected: boolean): number {
  return FRAMES_AT + (classIndex(where) * LABEL_STATES.length + LABEL_STATES.indexOf(state)) * 2 + (rejected ? 1 : 0);
}

function rejectedAt(where: TrafficClass, reason: RejectReason): number {
  return REJECTED_AT + classIndex(where) * REJECT_REASONS.length + REASON_INDEX[reason];
}

function wouldRejectAt(where: TrafficClass, reason: RejectReason, stage: Stage): number {
  const row = classIndex(where) * REJECT_REASONS.length + REASON_INDEX[reason];
  return WOULD_REJECT_AT + row * STAGES.length + STAGE_INDEX[stage];
}

/**
 * Returns a function that reads from `buffer` how many frames were rejected for any of `reasons`. That function is
 * cheap enough to call many times a second.
 */
export function createRejectedCount(
  buffer: ArrayBufferLike,
  where: TrafficClass,
  reasons: readonly RejectReason[],
): () => number {
  const cells = new Float64Array(buffer, 0, SIZE);
  const places = reasons.map((reason) => rejectedAt(where, reason));
  return () => {
    let sum = 0;
    for (const place of places) sum += cells[place] as number;
    return sum;
  };
}

const VERDICTS = ['pass', 'reject'] as const;

type Way = Pick<TrafficClass, 'direction' | 'kind'>;
type FrameRow = TrafficClass & { readonly labelState: LabelState; readonly verdict: (typeof VERDICTS)[number] };
type RejectedRow = TrafficClass & { readonly reason: RejectReason };
type WouldRejectRow = RejectedRow & { readonly stage: Stage };

/** The counters of one metric. `values[i]` has the labels `rows[i]`, which never change. */
export interface Counts<Row> {
  readonly rows: readonly Row[];
  readonly values: Float64Array;
}

type Counted<Row> = readonly (Row & { readonly value: number })[];

/** The sums of several counter buffers. */
export interface CounterReading {
  /**
   * `frames`, `rejected` and `wouldReject` have many combinations of metric labels, so they list only the counters
   * above zero. To get the zero counters too, use the fields of the same names in `all`.
   */
  readonly frames: Counted<FrameRow>;
  readonly rejected: Counted<RejectedRow>;
  readonly wouldReject: Counted<WouldRejectRow>;
  readonly all: {
    readonly frames: Counts<FrameRow>;
    readonly rejected: Counts<RejectedRow>;
    readonly wouldReject: Counts<WouldRejectRow>;
  };
  /** This list and the lists below it are short, so they also include the counters that are zero. */
  readonly bytes: Counted<TrafficClass>;
  readonly wouldStrand: Counted<{ readonly stage: Stage }>;
  readonly dropped: Counted<{ readonly reason: DropReason }>;
  readonly sealed: Counted<Way & { readonly outcome: SealOutcome }>;
  readonly resealed: Counted<Way>;
  /** `buckets` are not cumulative, and have one more entry than FORWARD_BUCKETS_SECONDS. */
  readonly forward: readonly (Way & { readonly buckets: readonly number[]; readonly sumSeconds: number })[];
  readonly fallbacks: number;
  readonly oversize: number;
  readonly inKernel: number;
  readonly quarantined: { readonly stripped: number; readonly dropped: number };
}

/** Creates the metric labels of every counter, in the order of a buffer. */
function createRows() {
  const ways: Way[] = DIRECTIONS.flatMap((direction) => KINDS.map((kind) => ({ direction, kind })));
  const classes: TrafficClass[] = DIRECTIONS.flatMap((direction) =>
    TRANSPORTS.flatMap((transport) => KINDS.map((kind) => ({ direction, transport, kind }))),
  );
  const frames = classes.flatMap((where) =>
    LABEL_STATES.flatMap((labelState) => VERDICTS.map((verdict): FrameRow => ({ ...where, labelState, verdict }))),
  );
  const rejected = classes.flatMap((where) => REJECT_REASONS.map((reason): RejectedRow => ({ ...where, reason })));
  return {
    ways,
    classes,
    frames,
    rejected,
    wouldReject: rejected.flatMap((row) => STAGES.map((stage): WouldRejectRow => ({ ...row, stage }))),
    wouldStrand: STAGES.map((stage) => ({ stage })),
    dropped: DROP_REASONS.map((reason) => ({ reason })),
    sealed: ways.flatMap((way) => SEAL_OUTCOMES.map((outcome) => ({ ...way, outcome }))),
  };
}

/** Created on the first read, because there are thousands of combinations. */
let rowsOfAll: ReturnType<typeof createRows> | undefined;

/** Adds the counters in `buffers` to `sum`, which has the same layout. */
export function addCounters(sum: ArrayBufferLike, buffers: readonly ArrayBufferLike[]): void {
  const sums = new Float64Array(sum, 0, SIZE);
  for (const buffer of buffers) {
    const cells = new Float64Array(buffer, 0, SIZE);
    for (let i = 0; i < SIZE; i++) sums[i] = (sums[i] as number) + (cells[i] as number);
  }
}

/** Returns the same as `readCounters(buffers).frames`, but is much cheaper. */
export function readFrames(buffers: readonly ArrayBufferLike[]): CounterReading['frames'] {
  rowsOfAll ??= createRows();
  const values = new Float64Array(FRAMES_SIZE);
  for (const buffer of buffers) {
    const cells = new Float64Array(buffer, 0, SIZE);
    for (let i = 0; i < FRAMES_SIZE; i++) values[i] = (values[i] as number) + (cells[FRAMES_AT + i] as number);
  }
  return counted({ rows: rowsOfAll.frames, values });
}

/** Counts the TLS connections that the fence did not terminate. */
export function countTls(buffers: readonly ArrayBufferLike[], direction: Direction): number {
  const rows = readFrames(buffers).filter((row) => row.direction === direction && row.transport === 'tls');
  return rows.reduce((sum, { value }) => sum + value, 0);
}

/** Returns the same as `readCounters(buffers).quarantined.stripped`, without reading the other counters. */
export function readStripped(buffers: readonly ArrayBufferLike[]): number {
  return buffers.reduce((sum, buffer) => sum + (new Float64Array(buffer, 0, SIZE)[STRIPPED_AT] as number), 0);
}

export function readCounters(buffers: readonly ArrayBufferLike[]): CounterReading {
  const sums = new Float64Array(SIZE);
  addCounters(sums.buffer, buffers);
  rowsOfAll ??= createRows();
  const { ways, classes, wouldStrand, dropped, sealed } = rowsOfAll;
  const from = <Row>(rows: readonly Row[], at: number) => ({ rows, values: sums.subarray(at, at + rows.length) });
  const all = {
    frames: from(rowsOfAll.frames, FRAMES_AT),
    rejected: from(rowsOfAll.rejected, REJECTED_AT),
    wouldReject: from(rowsOfAll.wouldReject, WOULD_REJECT_AT),
  };
  const at = (i: number) => sums[i] as number;
  const each = <Row>(rows: readonly Row[], first: number) => rows.map((row, i) => ({ ...row, value: at(first + i) }));
  return {
    all,
    frames: counted(all.frames),
    rejected: counted(all.rejected),
    wouldReject: counted(all.wouldReject),
    bytes: each(classes, BYTES_AT),
    wouldStrand: each(wouldStrand, WOULD_STRAND_AT),
    dropped: each(dropped, DROPPED_AT),
    sealed: each(sealed, SEALED_AT),
    resealed: each(ways, RESEALED_AT),
    forward: ways.map((way, i) => {
      const first = FORWARD_AT + i * FORWARD_CELLS;
      const buckets = [...sums.subarray(first, first + FORWARD_CELLS - 1)];
      return { ...way, buckets, sumSeconds: at(first + FORWARD_CELLS - 1) };
    }),
    fallbacks: at(FALLBACKS_AT),
    oversize: at(OVERSIZE_AT),
    inKernel: at(IN_KERNEL_AT),
    quarantined: { stripped: at(STRIPPED_AT), dropped: at(QUARANTINE_DROPPED_AT) },
  };
}

function counted<Row>({ rows, values }: Counts<Row>): Counted<Row> {
  const found: (Row & { value: number })[] = [];
  for (let i = 0; i < values.length; i++) {
    const value = values[i] as number;
    if (value > 0) found.push({ ...(rows[i] as Row), value });
  }
  return found;
}
