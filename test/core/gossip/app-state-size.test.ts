import t from 'tap';
import { limitsUsedAbove, oversizeStateText, WARNING_SHARE } from '../../../src/core/gossip/app-state-size.ts';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { createStreamInspection } from '../../../src/core/gossip/read-gossip.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { COMPRESS_ALGORITHM, compressMessage } from '../../../src/core/protocol/codec/compression.ts';
import { encodePushPull } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { appFrame, frame, row, START_MS } from './frames.ts';

const MIB = 2 ** 20;
const LIMITS = { userStateBytes: 20 * MIB, decompressedBytes: 40 * MIB, holdBytes: 32 * MIB };

t.test("the size is that of the app's own last push/pull, and is known from its first bytes", async (t) => {
  const identity = { cidrs: [], names: [] };
  const view = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  const pushPull = (bytes: number) =>
    encodePushPull({ join: false, nodes: [row('a')], userState: new Uint8Array(bytes) });
  const read = (source: FrameSource, message: Uint8Array) =>
    finish(createStreamInspection(view, { ...source, kind: 'stream' }, undefined).push(message.subarray(0, 200)));
  read(frame(), pushPull(9_000));
  t.equal(view.appStateSize(), undefined, "a peer's claim does not count");
  read(appFrame(), pushPull(5_000));
  t.strictSame(view.appStateSize(), { atMs: START_MS, bytes: 5_000, compressedBytes: undefined });
  view.appTable(
    { address: '10.0.0.1', transport: 'native', atMs: START_MS } as Parameters<typeof view.appTable>[0],
    [],
  );
  t.equal(view.appStateSize()?.bytes, 5_000, 'a member table that the fence asked for has no state');
  const compressed = compressMessage(pushPull(100_000), COMPRESS_ALGORITHM.lzw);
  read(appFrame(), compressed);
  const { bytes, compressedBytes = 0 } = view.appStateSize() ?? {};
  t.equal(bytes, 100_000);
  t.ok(compressedBytes > 200 && compressedBytes < compressed.length);
});

t.test('each limit that applies is named', async (t) => {
  const usesOf = (share: number, bytes: number, compressedBytes?: number) =>
    limitsUsedAbove(share, { atMs: 0, bytes, compressedBytes }, LIMITS);
  const settingsOf = (...given: Parameters<typeof usesOf>) => usesOf(...given).map(({ setting }) => setting);
  t.strictSame(settingsOf(WARNING_SHARE, 15 * MIB), []);
  t.strictSame(settingsOf(WARNING_SHARE, 15 * MIB + 1), ['userStateBytes']);
  t.strictSame(settingsOf(1, 20 * MIB), []);
  t.strictSame(settingsOf(1, 50 * MIB), ['userStateBytes']);
  t.strictSame(settingsOf(1, 50 * MIB, MIB), ['userStateBytes', 'decompressedBytes']);
  t.equal(
    oversizeStateText({ bytes: 35.25 * MIB, uses: usesOf(1, 35.25 * MIB, 33 * MIB) }),
    "every push/pull would be rejected, because the app's state (35.3 MiB) exceeds a limit: raise limits.userStateBytes (now 20 MiB) and limits.holdBytes (now 32 MiB) on every fence of the ring, and restart the fences",
  );
  t.equal(
    oversizeStateText({ bytes: 2_048, uses: [{ setting: 'userStateBytes', bytes: 2_048, limitBytes: 1_024 }] }),
    "every push/pull would be rejected, because the app's state (2 KiB) exceeds a limit: raise limits.userStateBytes (now 1 KiB) on every fence of the ring",
  );
});
