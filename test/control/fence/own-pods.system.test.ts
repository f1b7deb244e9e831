/** What a gateway's fence reports about a member that sends a different cluster label before it has a fence. */

import t, { type Test } from 'tap';
import { foreignAddressesIn } from '../../../src/control/adoption/stage-guard.ts';
import { mergeWarningsOf } from '../../../src/control/fence/merge-findings.ts';
import { foreignAddresses } from '../../../src/control/fence/own-senders.ts';
import { createMergeLog } from '../../../src/control/telemetry/log/ring-log.ts';
import { DEPARTURE_MS, LISTING_DELAY_MS } from '../../../src/core/gossip/merge/own-pods.ts';
import { PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import { adoptionOf } from '../../../src/report/admin/adoption.ts';
import type { RingOverview } from '../../../src/report/admin/overview/model.ts';
import { overviewOf } from '../../../src/report/admin/overview/overview.ts';
import { alive, appFrame, foreignFrame, frame, recordPair, row } from '../../core/gossip/frames.ts';
import { listPod } from '../../core/gossip/merge/list-pod.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { matches } from '../../matches.ts';
import { processOf } from '../../report/admin/helpers.ts';
import { rejection } from '../telemetry/helpers.ts';
import { fenceOfPeer, gossipOf, MockPod } from './mock-pod.ts';

const ADDRESS = '10.0.0.7';
const POD = 'querier-5d9f-x2k';
const NAME = `${POD}-0123abcd`;
const LABEL = 'blue-1a2b3c4d';
const WARM_MS = 80_000;
/** Long enough for the wait for a listing, and for several periodic checks. */
const REPORTED_MS = 2 * LISTING_DELAY_MS;
const OPTIONS = { admin: { address: '0.0.0.0', port: 9746 }, takesToken: false };

async function warmFence(t: Test, stage = 'enforce') {
  const pod = new MockPod(t);
  const directory = new PodDirectory();
  const sink = { ...pod.env.sink, findings: createMergeLog(pod.log).logChanges };
  const fence = await pod.startFence(pod.config({ stage }), { pods: directory, sink });
  const gossip = gossipOf(fence);
  pod.showAppTable(fence);
  await pod.pass(WARM_MS);
  const peer = { address: ADDRESS, port: 50_000 };
  const reject = (text = LABEL) => fence.rejections.note(rejection({ atMs: pod.clock.now(), address: ADDRESS, text }));
  const overview = async () => (await overviewOf(processOf(fence), OPTIONS)).rings[0] as RingOverview;
  return {
    pod,
    fence,
    directory,
    reject,
    overview,
    list(name: string) {
      pod.listed.add(ADDRESS);
      listPod(directory, name, ADDRESS, { sinceMs: pod.clock.now() });
    },
    /** The member's own join is rejected. */
    sendLabel(name: string) {
      reject();
      gossip.node(foreignFrame(LABEL, { atMs: pod.clock.now(), peer }), row(name, 'alive', ADDRESS));
    },
    /** Another member passes on the news of the member, and of its hash ring instance. */
    join(name: string, instanceId = name) {
      const source = frame({ atMs: pod.clock.now(), labelState: 'own' });
      gossip.message(source, alive(name, ADDRESS));
      recordPair(gossip, source, ringPair(instanceId, ADDRESS, pod.clock.wallNow() - (pod.clock.wallNow() % 1_000)));
    },
    /** The outputs that call the member foreign. */
    async accusers(): Promise<string[]> {
      const { findings = [], members, knocks } = await overview();
      const codes = findings.map(({ code }) => code);
      const outputs = {
        log: pod.lines.some((line) => line.includes('RINGS MERGED')),
        findings: codes.some((code) =>
          ['merged', 'merge_alarm', 'merge_suspected', 'foreign_instances'].includes(code),
        ),
        members: members.rows.some(({ belongs, cluster }) => belongs === 'foreign' || cluster !== null),
        senders: /members? of (?!this ring)/.test(knocks.text),
        metric: foreignAddresses(fence, pod.clock.now(), []).size > 0,
        adoption: JSON.stringify(adoptionOf(processOf(fence), [fence], false)).includes('"foreignLabel":"'),
        leader: foreignAddressesIn(fence.adoption.evidence.evidence()).length > 0,
      };
      return Object.entries(outputs).flatMap(([output, accuses]) => (accuses ? output : []));
    },
  };
}

const ALL_OUTPUTS = ['log', 'findings', 'members', 'senders', 'metric', 'adoption', 'leader'];

for (const stage of ['observe', 'enforce']) {
  t.test(`at ${stage}, a pod of ours is not called foreign, even before it is listed`, async (t) => {
    const { pod, list, sendLabel, join, accusers, overview } = await warmFence(t, stage);
    sendLabel(NAME);
    await pod.pass(1_000);
    join(NAME, POD);
    await pod.pass(LISTING_DELAY_MS - 3_000);
    t.strictSame(await accusers(), []);
    matches(t, (await overview()).knocks.text, /from 1 unidentified sender/);
    list(POD);
    await pod.pass(REPORTED_MS);
    t.strictSame(await accusers(), []);
    const { knocks, rejections } = await overview();
    matches(t, knocks.text, /from 1 member of this ring with a different cluster label/);
    matches(t, rejections.rows, [{ name: NAME, label: LABEL, reason: 'label_foreign' }]);
  });

  t.test(`at ${stage}, a foreign member at an address that is still listed for our pod is reported`, async (t) => {
    const { pod, list, sendLabel, join, accusers } = await warmFence(t, stage);
    list(POD);
    sendLabel('staging-0');
    await pod.pass(1_000);
    join('staging-0');
    await pod.pass(REPORTED_MS);
    t.strictSame(await accusers(), ALL_OUTPUTS);
  });
}

for (const [whose, cluster, expected] of [
  ['our', 'blue', []],
  ["another ring's", 'green', ALL_OUTPUTS],
] as const) {
  t.test(`${whose} fence decides, whether or not the member is named after the pod`, async (t) => {
    const { pod, list, sendLabel, join, accusers } = await warmFence(t);
    const name = cluster === 'blue' ? '01HZX3K9' : NAME;
    list(POD);
    sendLabel(name);
    await pod.pass(REPORTED_MS);
    pod.network.fences.set(ADDRESS, [fenceOfPeer(name, { cluster, label: Buffer.from(cluster).toString('hex') })]);
    join(name);
    await pod.pass(REPORTED_MS);
    t.strictSame(await accusers(), expected);
  });
}

t.test("a deleted pod's traffic stays ours, but that of the next owner of its address does not", async (t) => {
  const { pod, directory, list, sendLabel, reject, accusers, overview } = await warmFence(t);
  list(POD);
  sendLabel(NAME);
  await pod.pass(REPORTED_MS);
  t.strictSame(await accusers(), []);
  listPod(directory, POD, '10.0.0.8');
  t.strictSame(await accusers(), []);
  await pod.pass(DEPARTURE_MS + 1_000);
  t.strictSame(await accusers(), []);
  reject('staging');
  matches(t, (await overview()).outsiders.rows, [{ cluster: 'staging' }]);
  t.strictSame(await accusers(), ['senders', 'metric']);
  reject();
  t.equal((await overview()).outsiders.total, 2, 'even with the same label');
});

t.test('a member table with only new pods causes no warning while they await their listing', async (t) => {
  const { pod, fence } = await warmFence(t, 'observe');
  const gossip = gossipOf(fence);
  pod.listed.add(ADDRESS).add('10.0.0.2');
  await pod.pass(WARM_MS);
  gossip.message(frame({ atMs: pod.clock.now() }), alive('former', ADDRESS));
  gossip.message(frame({ atMs: pod.clock.now() }), alive('peer', '10.0.0.2'));
  await pod.pass(REPORTED_MS);
  const peer = { address: ADDRESS, port: 7946 };
  const response = appFrame({ atMs: pod.clock.now(), kind: 'stream', answer: true, peer });
  gossip.node(response, row(NAME, 'alive', ADDRESS));
  gossip.node(response, row('querier-1', 'alive', '10.0.0.8'));
  gossip.tableRead(response, { header: { join: false }, names: [NAME, 'querier-1'] });
  const warned = () => mergeWarningsOf(fence, pod.clock.now()).map(({ name }) => name);
  t.strictSame(warned(), []);
  await pod.pass(LISTING_DELAY_MS);
  t.strictSame(warned(), ['querier-1'], 'it was never listed');
});

t.test('a rejoin is still refused if our pod was seen with a different label', async (t) => {
  const { pod, fence, list, sendLabel } = await warmFence(t);
  pod.addPeer(NAME, ADDRESS);
  list(POD);
  sendLabel(NAME);
  await pod.pass(REPORTED_MS);
  pod.showAppTable(fence);
  matches(t, await pod.finish(fence.adoption.rejoin()), [{ outcome: 'refused', why: /a different cluster label/ }]);
});
