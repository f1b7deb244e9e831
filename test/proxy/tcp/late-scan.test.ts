/** At `observe`, a stream is forwarded first and scanned afterwards, to predict what a later stage would reject. */
import t from 'tap';
import type { Work } from '../../../src/core/protocol/work.ts';
import type { BufferSettings } from '../../../src/proxy/tcp/buffer.ts';
import { LateScan } from '../../../src/proxy/tcp/late-scan.ts';
import { createTimerQueue } from '../../../src/proxy/timers.ts';

const HOLD_BYTES = 100;
const ANNOUNCED_MAX = 1_000;

/** What the scan finds in a stream of `bytes` bytes. */
interface Scene {
  readonly bytes?: number;
  /** Whether the message ends before the stream does. */
  readonly isWhole?: boolean;
  readonly needsBytes?: number;
  readonly announcedBytes?: number;
  readonly exploit?: string;
  readonly isAborted?: boolean;
  readonly isBudgetFull?: boolean;
}

function* resultOf<Result>(result: Result): Work<Result> {
  yield 1;
  return result;
}

function scanLate({ bytes = 10, isWhole = false, needsBytes = 0, announcedBytes = 0, ...scene }: Scene) {
  let isReleased = false;
  const claim = { take: () => !scene.isBudgetFull, release: () => (isReleased = true) };
  const scan = {
    push: () => resultOf(isWhole),
    end: () => resultOf(undefined),
    needsBytes: () => needsBytes,
    announcedBytes: () => announcedBytes,
    exploit: () => scene.exploit,
  };
  const settings = {
    scan,
    limits: { holdBytes: HOLD_BYTES },
    budgets: { held: { claim: () => claim } },
    timers: createTimerQueue(() => 0),
  };
  const reasons: string[] = [];
  const late = new LateScan(settings as unknown as BufferSettings, ANNOUNCED_MAX, (reason) => reasons.push(reason));
  late.push(new Uint8Array(bytes));
  late.end(!scene.isAborted);
  return { reasons, isReleased };
}

t.test('the scan reports at most one reason, and always returns its share of the memory budget', async (t) => {
  const exploit = 'shield_bomb';
  const cases: readonly [string, Scene, readonly string[]][] = [
    ['a stream at every limit', { bytes: HOLD_BYTES, announcedBytes: ANNOUNCED_MAX }, []],
    ['a longer stream', { bytes: HOLD_BYTES + 1, exploit }, ['hold_limit']],
    ['a message that needs more bytes than that', { needsBytes: HOLD_BYTES + 1 }, ['hold_limit']],
    ['a message that announces too much', { announcedBytes: ANNOUNCED_MAX + 1 }, ['shield_memory']],
    ['an exploit', { exploit, announcedBytes: ANNOUNCED_MAX + 1 }, [exploit]],
    ['a whole exploit in an aborted stream', { exploit, isWhole: true, isAborted: true }, [exploit]],
    ['a part of one', { exploit, isAborted: true }, []],
    ['a full budget, which is no fault of the sender', { exploit, isBudgetFull: true }, []],
  ];
  for (const [what, scene, reasons] of cases) t.strictSame(scanLate(scene), { reasons, isReleased: true }, what);
});
