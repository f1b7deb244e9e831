/**
 * Two members behind one address (a host network): one of ours without a fence, and one of a foreign labelled ring that dials ours all
 * the time. The address is ambiguous and counted; what the foreigner shows is not held against ours, in any stage. And spoofed datagrams
 * with a foreign label from a member's address change nothing.
 */

import type { Test } from 'tap';
import t from 'tap';
import { buildMember } from '../interop/build.ts';
import { FOREIGN_LABEL, joinRing, LABEL, type MemberOptions, startMember } from '../interop/members.ts';
import { eventually, GOSSIP_PORT, type Peer, startPeer } from '../interop/peers.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { rejectedDuring, rejections } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'nft']);
const FOREIGN_PORT = 7_950;
const KNOWN_MS = 15_000;
/** Long enough for several probes of every member, and for foreign evidence (10 s) had it counted. */
const WATCH_MS = 12_000;
/** A ping that was held back before the address was known for ambiguous has failed by then: memberlist's probe takes a second, longer after a failed one. */
const SETTLED_MS = 3_000;
const BETWEEN_JOINS_MS = 250;
const SPOOFED = 200;
const OLD = { version: 'v0.2.2' } as const;

t.setTimeout(180_000);
t.jobs = 2;

interface Scene {
  readonly lab: Lab;
  readonly fences: readonly Fence[];
  readonly ours: readonly Peer[];
  readonly shared: Host;
  readonly outside: Host;
  readonly outsider: Peer;
}

/** Two fenced members that predate labels, and `bare` at the address of a foreigner. All fences watch. */
async function build(t: Test, name: string, bare: MemberOptions): Promise<Scene> {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const [one, two, shared, outside] = ['one', 'two', 'shared', 'outside'].map((host) => lab.addHost(host)) as [
    Host,
    Host,
    Host,
    Host,
  ];
  const cidrs = [one, two, shared].map(({ ipv4 }) => ipv4);
  const config = {
    fences: [{ name: 'ours', cluster: LABEL, stage: 'observe', transparent: { port: GOSSIP_PORT }, admit: { cidrs } }],
  };
  const fences = await Promise.all([one, two].map((host) => host.fence(config)));
  const ours = await Promise.all([
    startMember(lab, one, OLD),
    startMember(lab, two, OLD),
    startMember(lab, shared, bare),
  ]);
  const at = `${shared.ipv4}:${FOREIGN_PORT}`;
  const args = ['-bind', shared.ipv4, '-port', `${FOREIGN_PORT}`, '-advertise', at, '-label', FOREIGN_LABEL];
  const program = await buildMember('v0.6.0');
  const outsider = await startPeer(lab, { ...shared, name: 'outsider' }, program, args, at);
  return { lab, fences, ours, shared, outside, outsider };
}

/** The foreigner dials both of ours, again and again, until told to stop; gives how often it was let in. */
function hammer({ ours: [one, two], outsider }: Scene): () => Promise<number> {
  let going = true;
  let letIn = 0;
  const run = async () => {
    for (let i = 0; going; i++) {
      const { ok } = await outsider.command(`join ${(i % 2 === 0 ? one : two)?.endpoint}`);
      if (ok) letIn++;
      await new Promise((resolve) => setTimeout(resolve, BETWEEN_JOINS_MS));
    }
  };
  const done = run();
  return async () => {
    going = false;
    await done;
    return letIn;
  };
}

/** Every fence knows the shared address for what it is, and nothing else. */
async function waitUntilKnown({ fences }: Scene): Promise<void> {
  for (const fence of fences) {
    await eventually('one ambiguous address', KNOWN_MS, async () => {
      const count = await fence.metric('ambiguous_peers');
      return count === 1 ? undefined : `${count}`;
    });
  }
}

/** Whatever `action` does, none of ours is suspected, lost or rejected. */
async function unharmed(t: Test, scene: Scene, what: string, action: () => Promise<void>): Promise<void> {
  const { ours, fences } = scene;
  const marks = ours.map(({ process }) => process.mark());
  const before = await Promise.all(fences.map(rejections));
  await action();
  for (const [i, peer] of ours.entries()) {
    t.strictSame(peer.events('suspect', marks[i]), [], `${what}: ${peer.name} suspects nobody`);
    t.strictSame(await peer.members(), ours.map(({ name }) => name).toSorted(), `${what}: as ${peer.name} sees it`);
  }
  for (const [i, fence] of fences.entries()) {
    const grown = Object.entries(await rejections(fence)).filter(([key, value]) => value !== before[i]?.[key]);
    const reasons = new Set(grown.map(([key]) => key.split(' ')[3]));
    reasons.delete('label_foreign');
    t.strictSame([...reasons], [], `${what}: nothing but foreign labels is rejected`);
  }
}

/** Datagrams with a foreign label that leave `host` under `source`'s address. */
async function spoof(host: Host, source: string, target: string): Promise<void> {
  const label = Buffer.from(FOREIGN_LABEL);
  const frame = Buffer.concat([Buffer.of(244, label.length), label, Buffer.of(8), Buffer.from('spoofed')]);
  const rule = `ip daddr ${target} udp dport ${GOSSIP_PORT} snat to ${source}`;
  host.exec('nft', [
    `add table ip spoof; add chain ip spoof out { type nat hook postrouting priority 100; }; add rule ip spoof out ${rule}`,
  ]);
  const script = `
    const socket = require('node:dgram').createSocket('udp4');
    let left = ${SPOOFED};
    const send = () => left-- > 0
      ? socket.send(Buffer.from('${frame.toString('hex')}', 'hex'), ${GOSSIP_PORT}, '${target}', () => setTimeout(send, 5))
      : socket.close();
    send();`;
  const { ok, output } = await host.run(process.execPath, ['-e', script]);
  if (!ok) throw new Error(output);
}

for (const [stage, bare] of [
  ['accept', OLD],
  ['label', { version: 'v0.6.0', label: LABEL }],
] as const) {
  t.test(`${stage}: a bare member and a foreigner at one address`, { skip }, async (t) => {
    const scene = await build(t, `shared-${stage.slice(0, 3)}`, bare);
    const { fences, ours, outside, shared } = scene;
    // A native member hears nobody before its neighbours label: those fences begin there.
    if (stage === 'label') for (const fence of fences) fence.setStage(stage, '--force');
    await joinRing(ours);
    const stop = hammer(scene);
    await waitUntilKnown(scene);
    if (stage === 'accept') for (const fence of fences) fence.setStage(stage, '--force');
    // In `label` the address was a foreigner's alone until its member spoke again.
    else await new Promise((resolve) => setTimeout(resolve, SETTLED_MS));
    await unharmed(t, scene, 'a foreigner next door', () => new Promise((resolve) => setTimeout(resolve, WATCH_MS)));
    await waitUntilKnown(scene);
    t.equal(await stop(), 0, 'the foreigner never gets in');

    const [fence, victim] = [fences[0], ours[1]] as [Fence, Peer];
    const address = victim.host.ipv4;
    const spoofed = 'inbound native packet label_foreign';
    await unharmed(t, scene, 'spoofed datagrams', async () => {
      const grown = await rejectedDuring(fence, () => spoof(outside, address, ours[0]?.host.ipv4 ?? ''));
      t.ok((grown[spoofed] ?? 0) >= SPOOFED * 0.9, `${grown[spoofed]} of ${SPOOFED} arrived`);
      await new Promise((resolve) => setTimeout(resolve, 3_000));
    });
    const rows = await peerRows(fence);
    const [row, neighbour] = [rows.get(address), rows.get(shared.ipv4)];
    matches(t, row, { foreign: false, ambiguous: false, lastForeign: null }, 'nothing is held against the member');
    matches(t, neighbour, { ambiguous: true, lastForeign: /Z$/ }, 'the foreigner did show its label there');
  });
}

interface Row {
  readonly address: string;
  readonly port: number | null;
  readonly ambiguous: boolean;
}

/** What is remembered of addresses, whatever the port. */
async function peerRows(fence: Fence): Promise<ReadonlyMap<string, Row>> {
  const { fences } = (await fence.get('/api/v1/peers')) as { fences: [{ peers: readonly Row[] }] };
  return new Map(fences[0].peers.filter(({ port }) => port === null).map((row) => [row.address, row]));
}
