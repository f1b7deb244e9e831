import t from 'tap';
import { formatAddress } from '../../../../src/core/protocol/address.ts';
import type { PeerPod } from '../../../../src/proxy/contract.ts';
import { RENEW_EVERY_MS } from '../../../../src/proxy/transparent/hold/lease.ts';
import {
  PROOFS_PER_STEP,
  ProofSchedule,
  REPEAT_MAX_MS,
  REPEATS_PER_STEP,
} from '../../../../src/proxy/transparent/hold/proof-schedule.ts';

const podAt = (address: string, podUid = address): PeerPod => ({ ring: 'red', podUid, address, port: 7946 });
const manyPods = (count: number) => Array.from({ length: count }, (_, i) => podAt(`${i}`));

function setUp(pods: readonly PeerPod[], heardMs = (_nowMs: number, _address: string) => 0, dialled: string[] = []) {
  const sent: { kind: string; podUid: string; address: string; atMs: number }[] = [];
  let nowMs = 0;
  const schedule = new ProofSchedule((kind, { podUid, address }) => sent.push({ kind, podUid, address, atMs: nowMs }), {
    heardMs: (address) => heardMs(nowMs, formatAddress(address)),
    sentTo: (address) => dialled.includes(formatAddress(address)),
  });
  schedule.setPods(pods);
  /** Returns what was sent since the last call. */
  const run = (ms: number, isMember = (_address: string) => true) => {
    for (const endMs = nowMs + ms; nowMs < endMs; nowMs += RENEW_EVERY_MS) schedule.step(nowMs, isMember);
    return sent.splice(0);
  };
  return { schedule, run };
}

t.test('a pod gets a proof at once, and then at growing intervals', async (t) => {
  t.strictSame(
    setUp([podAt('a')])
      .run(70_000)
      .map(({ atMs }) => atMs),
    [0, 200, 600, 1_400, 3_000, 6_200, 12_600, 25_400, 45_400, 65_400],
  );
});

t.test('a pod that gossips gets no further proofs, until it has been silent for one interval', async (t) => {
  const { run } = setUp([podAt('10.0.0.1')], (nowMs) => Math.min(nowMs, 100_000));
  t.strictSame(
    run(150_000).map(({ atMs }) => atMs),
    [0, 200, 600, 1_400, 3_000, 6_200, 12_600, 25_400, 120_000, 140_000],
  );
});

t.test('a pod that keeps gossiping still gets a proof before its kernel forgets this member', async (t) => {
  const { run } = setUp([podAt('10.0.0.1')], (nowMs) => nowMs);
  run(30_000);
  t.strictSame(
    run(2 * REPEAT_MAX_MS).map(({ atMs }) => atMs),
    [25_400 + REPEAT_MAX_MS, 25_400 + 2 * REPEAT_MAX_MS],
  );
});

t.test('the unused address of a dual-stack pod gets only the rare proofs', async (t) => {
  const pods = [podAt('10.0.0.1', 'a'), podAt('fd00::1', 'a'), podAt('fd00::2', 'b')];
  const provenLater = (dialled: string[], heardOnce: string[], ms = 20_000) => {
    const { run } = setUp(pods, (_, address) => (heardOnce.includes(address) ? 1 : 0), dialled);
    run(30_000);
    return run(ms).map(({ address }) => address);
  };
  const all = pods.map(({ address }) => address);
  t.strictSame(provenLater(['10.0.0.1'], []), ['10.0.0.1', 'fd00::2']);
  t.strictSame(provenLater([], ['fd00::1']), ['fd00::1', 'fd00::2']);
  t.strictSame(provenLater([], []), all, 'without any gossip, neither address counts as unused');
  t.strictSame(provenLater(['10.0.0.1'], ['fd00::1']), all, 'in a ring of both families, both are used');
  t.equal(provenLater(['10.0.0.1'], [], REPEAT_MAX_MS).filter((address) => address === 'fd00::1').length, 1);
});

t.test('a proof waits until the kernel has the member, and only a new pod starts again', async (t) => {
  const { schedule, run } = setUp([podAt('a'), podAt('b')]);
  t.strictSame(
    run(1_000, () => false),
    [],
  );
  t.equal(run(RENEW_EVERY_MS).length, 2);
  run(30_000);
  schedule.setPods([podAt('a'), podAt('b', 'successor')]);
  t.strictSame(
    run(RENEW_EVERY_MS).map(({ podUid }) => podUid),
    ['successor'],
  );
});

t.test('in a large ring each step is short, and no pod is left out', async (t) => {
  const { run } = setUp(manyPods(2_000));
  t.equal(run(RENEW_EVERY_MS).length, PROOFS_PER_STEP);
  t.equal(run(RENEW_EVERY_MS).length, PROOFS_PER_STEP + REPEATS_PER_STEP);
  run(2 * REPEAT_MAX_MS);
  t.equal(new Set(run(REPEAT_MAX_MS + 60_000).map(({ podUid }) => podUid)).size, 2_000);
});

t.test('releases reach all pods in turn', async (t) => {
  const { schedule, run } = setUp(manyPods(2 * PROOFS_PER_STEP));
  schedule.release();
  schedule.release();
  const sent = run(0);
  t.strictSame(new Set(sent.map(({ kind }) => kind)), new Set(['release']));
  t.equal(new Set(sent.map(({ podUid }) => podUid)).size, 2 * PROOFS_PER_STEP);
});
