/**
 * The merge alarm with real dskit rings, at observe: the members of both take everyone's frames (Grafana's label verification switched off,
 * as in the middle of its own way to labels), the fences of one of them watch, and one join merges them. Whoever dials, every fence names
 * the outsiders, and nobody of ours.
 */
import t from 'tap';
import { buildKv } from '../interop/build.ts';
import { eventually, GOSSIP_PORT, type Peer, startPeer } from '../interop/peers.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const LABEL = 'tempo.dev';
/** It takes some seconds, on a busy machine more. */
const ALARM_MS = 60_000;
const GOSSIP_MS = 30_000;

t.setTimeout(360_000);

interface Alarms {
  readonly total: number;
  readonly rows: readonly { readonly name: string; readonly text: string; readonly label: string }[];
}

async function ringOf(fence: Fence): Promise<{ readonly warmingUp: boolean; readonly alarms: Alarms }> {
  const { fences } = (await fence.get('/api/v1/members')) as {
    fences: [{ ring: { warmingUp: boolean; alarms: Alarms } }];
  };
  return fences[0].ring;
}

const CASES = [
  {
    name: 'mergein',
    says: 'an outsider dials us: its label is seen first at that member',
    dialler: 'theirs1',
    dialled: 'ours1',
  },
  { name: 'mergeout', says: 'we dial an outsider, whose answer has no label', dialler: 'ours1', dialled: 'theirs1' },
] as const;

for (const { name: labName, says, dialler, dialled } of CASES) {
  t.test(says, { skip }, async (t) => {
    const program = await buildKv();
    const lab = createLab({ name: labName });
    t.teardown(() => lab.close());
    const start = (name: string, ...args: readonly string[]) => {
      const host = lab.host(name);
      return startPeer(lab, host, program, ['-bind', host.ipv4, '-port', String(GOSSIP_PORT), ...args]);
    };
    const anything = '-cluster-label-verification-disabled';
    for (const name of ['ours1', 'ours2', 'ours3', 'theirs1', 'theirs2']) lab.addHost(name);
    const limits = { mergeWarmUp: '3s', drainGrace: '0s' };
    const app = { sends: 'none', takes: 'any' };
    const config = { fences: [{ name: 'ours', cluster: 'ours', stage: 'observe', transparent: {}, app, limits }] };
    const fences = await Promise.all(['ours1', 'ours2', 'ours3'].map((name) => lab.host(name).fence(config)));
    const [ours1, ours2, theirs1, theirs2] = await Promise.all([
      start('ours1', anything),
      start('ours2', anything),
      start('theirs1', anything, '-cluster-label', LABEL),
      start('theirs2', anything, '-cluster-label', LABEL),
    ]);
    t.ok((await ours2.command(`join ${ours1.endpoint}`)).ok);
    t.ok((await theirs2.command(`join ${theirs1.endpoint}`)).ok);
    // A third comes later: growth is no merge.
    const ours3: Peer = await start('ours3', anything);
    t.ok((await ours3.command(`join ${ours1.endpoint}`)).ok);
    await Promise.all([ours1, ours2, ours3].map((peer) => peer.waitForMembers(['ours1', 'ours2', 'ours3'], GOSSIP_MS)));
    for (const fence of fences) {
      const warm = async () => ((await ringOf(fence)).warmingUp ? 'it warms up' : undefined);
      await eventually('the warm-up ends', GOSSIP_MS, warm);
      t.equal((await ringOf(fence)).alarms.total, 0, 'a healthy ring that grows raises no alarm');
    }

    const startMs = Date.now();
    const peers = { ours1, theirs1 };
    t.ok((await peers[dialler].command(`join ${peers[dialled].endpoint}`)).ok, 'one join');
    await Promise.all(
      fences.map(async (fence, i) => {
        const named = eventually('the alarm names both', ALARM_MS, async () => {
          const names = (await ringOf(fence)).alarms.rows.map(({ name }) => name).sort();
          return `${names}` === 'theirs1,theirs2' ? undefined : `${names}`;
        });
        await t.resolves(named, `ours${i + 1}, within ${ALARM_MS} ms`);
        t.comment(`ours${i + 1}: ${Date.now() - startMs} ms after the join began`);
        for (const { name, text, label } of (await ringOf(fence)).alarms.rows) {
          t.equal(label, LABEL);
          matches(
            t,
            text,
            new RegExp(`^RINGS MERGED: ${name} at [0-9.]+:${GOSSIP_PORT} .* cluster "${LABEL}". It was introduced by`),
          );
        }
        t.equal(await fence.metric('merge_alarms'), 2);
      }),
    );
  });
}
