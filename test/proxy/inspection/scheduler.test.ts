/** What inspection may take of the thread, and in which order, with a hand-wound clock. */
import t from 'tap';
import { BUSY_SHARE, CATCH_UP_RUN_MS, InspectionScheduler, RUN_MS } from '../../../src/proxy/inspection/scheduler.ts';
import { manualHost } from './kit.ts';

/** A queue that never runs dry. */
const flood = (bytes: number, onInspect: () => void) => ({
  waiting: () => true,
  isMidFrame: () => false,
  inspectNext() {
    onInspect();
    return bytes;
  },
});

/** A queue that holds when its frames came. */
function queueOf(bytes: number, onInspect: (cameMs: number) => void) {
  const frames: number[] = [];
  return {
    frames,
    waiting: () => frames.length > 0,
    isMidFrame: () => false,
    inspectNext() {
      const cameMs = frames.shift();
      if (cameMs === undefined) return undefined;
      onInspect(cameMs);
      return bytes;
    },
  };
}

t.test('under load it takes its share and no more; a long piece is paid back', async (t) => {
  for (const pieceMs of [0.01, 1, 40]) {
    const host = manualHost();
    const scheduler = new InspectionScheduler(host);
    let spentMs = 0;
    let longestMs = 0;
    let turnMs = 0;
    let lastEndMs = -1;
    scheduler.add({
      bytesPerSecond: 1e9,
      queues: [
        flood(100, () => {
          turnMs = host.now() === lastEndMs ? turnMs + pieceMs : pieceMs;
          host.spend(pieceMs);
          lastEndMs = host.now();
          spentMs += pieceMs;
          longestMs = Math.max(longestMs, turnMs);
        }),
      ],
    });
    host.pass(20_000, true);
    const share = spentMs / host.now();
    t.ok(share < BUSY_SHARE * 1.2, `${pieceMs} ms a piece: ${(share * 100).toFixed(1)}% under load`);
    t.ok(share > BUSY_SHARE * 0.5, 'and it is used');
    t.ok(longestMs <= RUN_MS + pieceMs, `no turn over its bound by more than a piece: ${longestMs} ms`);
  }
});

t.test('on a crowded machine it takes its share of what the thread gets, not of the clock', async (t) => {
  const host = manualHost();
  const scheduler = new InspectionScheduler(host);
  let spentMs = 0;
  scheduler.add({
    bytesPerSecond: 1e9,
    queues: [
      flood(100, () => {
        host.spend(0.05);
        spentMs += 0.05;
      }),
    ],
  });
  for (let i = 0; i < 2_000; i++) {
    host.starve(20);
    host.pass(5, true);
  }
  const share = spentMs / host.cpuMs();
  t.ok(share < BUSY_SHARE * 1.2 && share > BUSY_SHARE * 0.5, `${(share * 100).toFixed(1)}% of its time on a core`);
});

/** The part of ten seconds, in which `host` itself has nothing else to do, that `scheduler` spends on a flood. */
function shareUnderFlood(host: ReturnType<typeof manualHost>, scheduler: InspectionScheduler): number {
  let spentMs = 0;
  scheduler.add({
    bytesPerSecond: 1e9,
    queues: [
      flood(100, () => {
        host.spend(0.1);
        spentMs += 0.1;
      }),
    ],
  });
  host.pass(10_000);
  return spentMs / host.now();
}

t.test('an idle thread is used further', async (t) => {
  const host = manualHost();
  const share = shareUnderFlood(host, new InspectionScheduler(host));
  t.ok(share > 3 * BUSY_SHARE && share < 0.5, `${(share * 100).toFixed(1)}%`);
});

t.test('a thread that is idle while another of the process runs takes no more than its share', async (t) => {
  const host = manualHost();
  // Whatever this thread leaves of the time, another one runs.
  const share = shareUnderFlood(host, new InspectionScheduler({ ...host, cpuMs: host.now }));
  t.ok(share < BUSY_SHARE * 1.2 && share > BUSY_SHARE * 0.5, `${(share * 100).toFixed(1)}% of the process's time`);
});

t.test('bytes have a budget for each fence', async (t) => {
  const host = manualHost();
  const scheduler = new InspectionScheduler(host);
  const counts = [0, 0];
  const fence = (i: number, bytesPerSecond: number) => {
    const count = () => {
      counts[i] = (counts[i] ?? 0) + 1_000;
    };
    return { queues: [flood(936, count)], bytesPerSecond };
  };
  scheduler.add(fence(0, 100_000));
  const remove = scheduler.add(fence(1, 20_000));
  host.pass(10_000);
  // The first second's is there at the start, and a turn may end in the red by one piece.
  t.ok(Math.abs((counts[0] ?? 0) - 1_100_000) < 20_000, `${counts[0]}`);
  t.ok(Math.abs((counts[1] ?? 0) - 220_000) < 20_000, `${counts[1]}`);
  remove();
  const before = counts[1];
  host.pass(5_000);
  t.equal(counts[1], before, 'a fence that was removed is left alone');
});

t.test('a flood in one queue leaves the others their part, small frames or large', async (t) => {
  for (const bytes of [10, 60_000]) {
    const host = manualHost();
    let ofFlood = 0;
    const waitsMs: number[] = [];
    const quiet = queueOf(200, (cameMs) => {
      host.spend(0.02);
      waitsMs.push(host.now() - cameMs);
    });
    const loud = flood(bytes, () => {
      host.spend(0.02);
      ofFlood++;
    });
    new InspectionScheduler(host).add({ queues: [loud, quiet], bytesPerSecond: 1e9 });
    for (let i = 0; i < 500; i++) {
      quiet.frames.push(host.now());
      host.pass(20, true);
    }
    host.pass(1_000, true);
    t.equal(waitsMs.length, 500, 'all of the quiet queue');
    t.ok(Math.max(...waitsMs) < 200, `the longest wait was ${Math.max(...waitsMs).toFixed(0)} ms`);
    t.ok(ofFlood > 1_000);
  }
});

t.test('two full queues get the same bytes, whatever the size of their frames', async (t) => {
  const host = manualHost();
  const bytes = { small: 0, large: 0 };
  const queue = (name: keyof typeof bytes, size: number) =>
    flood(size, () => {
      host.spend(0.01);
      bytes[name] += size + 64;
    });
  new InspectionScheduler(host).add({ queues: [queue('large', 65_000), queue('small', 1_000)], bytesPerSecond: 1e9 });
  host.pass(60_000, true);
  const part = bytes.small / (bytes.small + bytes.large);
  t.ok(part > 0.45 && part < 0.55, `${(part * 100).toFixed(0)}% for the small frames`);
});

t.test('what comes from another thread waits for the next look, unless it is urgent', async (t) => {
  const host = manualHost();
  const scheduler = new InspectionScheduler(host);
  let waitedMs = 0;
  const other = queueOf(10, (cameMs) => {
    waitedMs = host.now() - cameMs;
  });
  scheduler.add({ queues: [other], bytesPerSecond: 1e6 });
  const send = (isUrgent: boolean) => {
    host.pass(1_000);
    other.frames.push(host.now());
    if (isUrgent) scheduler.wake();
    host.pass(1_000);
    return waitedMs;
  };
  const waits = Array.from({ length: 20 }, () => send(false));
  t.ok(
    waits.every((ms) => ms > 0 && ms <= 1_000),
    `${waits}`,
  );
  t.ok(send(true) <= 10);
});

t.test('silence costs next to nothing', async (t) => {
  const host = manualHost();
  const scheduler = new InspectionScheduler(host);
  let looks = 0;
  const waiting = () => {
    looks++;
    return false;
  };
  scheduler.add({ queues: [{ waiting, isMidFrame: () => false, inspectNext: () => undefined }], bytesPerSecond: 1e6 });
  host.pass(10_000);
  t.ok(looks < 30, `${looks} looks in ten silent seconds`);
});

t.test('a large frame takes several short runs, and is finished before another begins', async (t) => {
  const host = manualHost();
  const slices: string[] = [];
  const large = (name: string) => {
    let left = 40;
    return {
      waiting: () => left > 0,
      isMidFrame: () => left > 0 && left < 40,
      inspectNext() {
        if (left === 0) return undefined;
        host.spend(1);
        slices.push(name);
        return --left === 0 ? 1_000 : 0;
      },
    };
  };
  new InspectionScheduler(host).add({ queues: [large('a'), large('b')], bytesPerSecond: 1e6 });
  host.pass(25, false);
  t.ok(slices.length > 0 && slices.length < 10);
  host.pass(5_000, false);
  t.ok(/^(a{40}b{40}|b{40}a{40})$/.test(slices.join('')));
});

t.test('a queue of small, slow frames does not keep the turn', async (t) => {
  const host = manualHost();
  let slices = 0;
  const slow = {
    waiting: () => true,
    isMidFrame: () => slices % 101 !== 0,
    inspectNext() {
      host.spend(0.1);
      return ++slices % 101 === 0 ? 100 : 0;
    },
  };
  const slowFramesBefore: number[] = [];
  const other = queueOf(10, () => slowFramesBefore.push(slices / 101));
  new InspectionScheduler(host).add({ queues: [slow, other], bytesPerSecond: 1e6 });
  for (let i = 0; i < 5; i++) {
    const before = slices / 101;
    other.frames.push(host.now());
    host.pass(1_000, false);
    t.ok((slowFramesBefore[i] ?? Number.POSITIVE_INFINITY) - before <= 1);
  }
});

t.test('catching up ignores the allowance, but ends under a flood', async (t) => {
  const host = manualHost();
  const scheduler = new InspectionScheduler(host);
  const quiet = queueOf(100, () => host.spend(1));
  scheduler.add({ bytesPerSecond: 1e9, queues: [flood(20_000, () => host.spend(1)), quiet] });
  for (const attempt of [1, 2]) {
    quiet.frames.push(0, 0, 0);
    scheduler.catchUp();
    t.strictSame([quiet.frames, host.now()], [[], attempt * CATCH_UP_RUN_MS]);
  }
});
