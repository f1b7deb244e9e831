// One encrypted ring of fenced members that predate labels, which seal without associated data, and bare native ones, which seal with
import t from 'tap';
import { buildMember } from '../interop/build.ts';
import { liveAsOneRing, setTheScene } from '../interop/encrypted-ring.ts';
import { joinRing } from '../interop/members.ts';
import { eventually } from '../interop/peers.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { rejections } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);

/** Probes, gossip and push/pulls of every member with every other, many times. */
const QUIET_MS = 300_000;

t.setTimeout(900_000);
t.jobs = 2;

t.before(async () => {
  if (skip === false) for (const version of ['v0.6.0', 'v0.2.2'] as const) await buildMember(version);
});

interface SealedRow {
  readonly address: string;
  readonly sealed: { readonly state: string; readonly byApp: string; readonly byPeer: string; readonly frames: string };
}

async function sealedPeers(fence: Fence): Promise<Readonly<Record<string, SealedRow['sealed']>>> {
  const { fences } = (await fence.get('/api/v1/peers')) as { fences: { peers: SealedRow[] }[] };
  const rows = fences.flatMap(({ peers }) => peers).filter(({ sealed }) => sealed !== null);
  return Object.fromEntries(rows.map(({ address, sealed }) => [address, sealed]));
}

t.test('without keys the two kinds are told apart, and nothing is lost silently', { skip }, async (t) => {
  const lab = createLab({ name: 'sealapart' });
  t.teardown(() => lab.close());
  const { old, native, fences } = await setTheScene(lab, { stateBytes: 1_000 });
  await joinRing(old);
  await joinRing(native);
  t.notOk((await old[0].command(`join ${native[0].endpoint}`)).ok, 'an old member cannot join the native ones');
  t.notOk((await native[1].command(`join ${old[0].endpoint}`)).ok, 'nor the other way round');
  const [fence] = fences;
  await eventually('what the first fence knows', 10_000, async () => {
    const seen = await sealedPeers(fence);
    const states = [old[1], native[0], native[1]].map(({ host }) => seen[host.ipv4]?.state);
    return `${states}` === 'together,apart,apart' ? undefined : JSON.stringify(seen);
  });
  const seen = await sealedPeers(fence);
  matches(
    t,
    seen[native[0].host.ipv4],
    { byPeer: 'refused', byApp: 'unknown' },
    'native1 could not decrypt what old1 encrypted',
  );
  matches(t, seen[native[1].host.ipv4], { byApp: 'refused', frames: 'labelled' }, 'old1 could not open native2');
  t.equal(await fence.metric('sealed_peers', { state: 'apart' }), 2);
  t.equal(await fence.metric('sealed_peers', { state: 'together' }), 1);
  t.ok(
    fence.lines().some((line) => line.includes('"gossip_sealed_apart"')),
    'the log says it',
  );
  const status = JSON.stringify(await fence.status());
  matches(
    t,
    status,
    /2 peers cannot exchange encrypted gossip with the app.* needs the keys/,
    'and so does the status',
  );
  t.strictSame(await rejections(fence), {}, 'nothing was rejected for it');
  await t.resolves(old[0].waitForMembers(['old1', 'old2'], 1_000), 'each kind is a ring of its own');
  await t.resolves(native[0].waitForMembers(['native1', 'native2'], 1_000));
});

t.test('with keys and reseal they are one ring, through a change of keys', { skip }, (t) =>
  liveAsOneRing(t, 'sealring', QUIET_MS),
);
