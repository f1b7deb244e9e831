/**
 * A change of stage, label mode and admission reaches the packet worker whole and at once, whatever it is busy with: two sets of rules in turn,
 * 200 times, while packets of both directions flood it. Each set passes one peer's packets alone, and labels them as the other does not,
 * so whatever arrives tells by which set it was judged, and whether by one whole.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { bundleDriver } from '../netns/bundle.ts';

const skip = requireTools(LAB_TOOLS);
const PEER = readFileSync(join(import.meta.dirname, '..', 'netns', 'rules-peer.cjs'), 'utf8');
const FLIPS = 200;
const HOLD_MS = 25;
const FLOOD_MS = FLIPS * HOLD_MS * 1.4 + 1_000;
const RIGHTS = '-all,+net_raw';
/** A worker that was not woken takes as long to see a change. */
const IN_FORCE_MS = 100;

interface Arrival {
  readonly peer: 'one' | 'two';
  readonly labelled: boolean;
  readonly sentMs: number;
  readonly gotMs: number;
}

interface Flip {
  readonly odd: boolean;
  readonly begunMs: number;
  readonly inForceMs: number;
}

t.test('rules that change under a flood', { skip, timeout: 60_000 }, async (t) => {
  const lab = createLab({ name: 'flip' });
  t.teardown(() => lab.close());
  const hosts = { ours: lab.addHost('ours'), one: lab.addHost('one'), two: lab.addHost('two') };
  const driver = await bundleDriver('test/netns/rules-driver.ts', t.testdir());
  hosts.ours.exec('env', ['-u', 'NODE_OPTIONS', process.execPath, driver, 'intercept']);
  const user = [
    '--reuid',
    '7946',
    '--regid',
    '7946',
    '--clear-groups',
    `--inh-caps=${RIGHTS}`,
    `--ambient-caps=${RIGHTS}`,
  ];
  const flipping = [driver, 'flip', hosts.one.ipv4, hosts.two.ipv4, `${FLIPS}`, `${HOLD_MS}`];
  const worker = hosts.ours.spawn('setpriv', [...user, 'env', '-u', 'NODE_OPTIONS', process.execPath, ...flipping]);
  await worker.waitFor(/^ready$/, 15_000);

  const dir = lab.directory('arrivals');
  const start = (name: keyof typeof hosts, targets: readonly string[]) => {
    const env = { TARGETS: targets.join(','), FLOOD_MS: `${FLOOD_MS}`, OUT: join(dir, name) };
    return hosts[name].spawn(process.execPath, ['-e', PEER], { env });
  };
  const floods = [
    start('ours', [hosts.one.ipv4, hosts.two.ipv4]),
    start('one', [hosts.ours.ipv4]),
    start('two', [hosts.ours.ipv4]),
  ];
  await Promise.all(floods.map((flood) => flood.waitFor(/^done /, FLOOD_MS + 20_000)));
  await worker.waitFor(/^frames /, 20_000);
  t.notOk(worker.lines().find((line) => /^fault|^died/.test(line)));

  const flips = worker.lines().flatMap((line): Flip[] => {
    const [word, odd, begun, inForce] = line.split(' ');
    return word === 'flip' ? [{ odd: odd === '1', begunMs: Number(begun), inForceMs: Number(inForce) }] : [];
  });
  t.equal(flips.length, FLIPS);
  const tookMs = flips.map(({ begunMs, inForceMs }) => inForceMs - begunMs).sort((a, b) => a - b);
  const [half = Number.POSITIVE_INFINITY, slowest] = [tookMs[FLIPS / 2], tookMs.at(-1)];
  // The worker is woken and does not wait for its next round; a busy machine may hold up some of the changes.
  t.ok(
    half < IN_FORCE_MS,
    `half of the changes are in force within ${half.toFixed(1)} ms, the slowest took ${slowest?.toFixed(1)}`,
  );

  const peerAt = new Map([
    [lastNumber(hosts.one.ipv4), 'one'],
    [lastNumber(hosts.two.ipv4), 'two'],
  ] as const);
  const inbound = arrivals(join(dir, 'ours'), (from) => peerAt.get(from));
  const outbound = [...arrivals(join(dir, 'one'), () => 'one'), ...arrivals(join(dir, 'two'), () => 'two')];
  const directions: (readonly ['inbound' | 'outbound', readonly Arrival[], Arrival['peer']])[] = [
    ['inbound', inbound, 'one'],
    ['outbound', outbound, 'two'],
  ];
  for (const [direction, all, labelledPeer] of directions) {
    const torn = all.filter(({ peer, labelled }) => labelled !== (peer === labelledPeer));
    t.strictSame(torn.slice(0, 3), [], `${direction}: ${all.length} packets, none judged by half of a change`);
    const { judged, stale } = staleOf(all, flips);
    t.strictSame(stale.slice(0, 3), [], `${direction}: ${judged} between two changes, none by the rules before`);
    for (const peer of ['one', 'two']) {
      const count = all.filter((arrival) => arrival.peer === peer).length;
      t.ok(count > FLIPS, `${direction}: ${count} packets of ${peer}`);
    }
    // On a busy machine most of them pass while a change is under way, and tell nothing.
    t.ok(judged > FLIPS / 10, 'enough of them');
  }
});

/** Arrivals that were sent when a change was in force and came before the next one was begun, and those of them that the rules before passed. */
function staleOf(all: readonly Arrival[], flips: readonly Flip[]): { judged: number; stale: Arrival[] } {
  let judged = 0;
  const stale: Arrival[] = [];
  for (const arrival of all) {
    const at = flips.findLastIndex(({ inForceMs }) => inForceMs < arrival.sentMs);
    const [flip, next] = [flips[at], flips[at + 1]];
    if (flip === undefined || (next !== undefined && next.begunMs <= arrival.gotMs)) continue;
    judged++;
    if (flip.odd !== (arrival.peer === 'two')) stale.push(arrival);
  }
  return { judged, stale };
}

function arrivals(file: string, peerOf: (from: number) => 'one' | 'two' | undefined): Arrival[] {
  const bytes = readFileSync(file);
  const numbers = new Float64Array(bytes.buffer.slice(bytes.byteOffset, bytes.byteOffset + bytes.length));
  const out: Arrival[] = [];
  for (let i = 0; i + 3 < numbers.length; i += 4) {
    const [from = 0, labelled, sentMs = 0, gotMs = 0] = numbers.subarray(i, i + 4);
    const peer = peerOf(from);
    if (peer !== undefined) out.push({ peer, labelled: labelled === 1, sentMs, gotMs });
  }
  return out;
}

function lastNumber(address: string): number {
  return Number(address.split('.')[3]);
}
