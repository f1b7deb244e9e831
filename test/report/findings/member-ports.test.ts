/** Findings about members that gossip on another port than the fence's app. */
import t from 'tap';
import type { FenceReport } from '../../../src/control/adoption/readiness/evidence.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { otherPortsNote } from '../../../src/control/fence/unfenced-ports.ts';
import { row } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { alive, suspect } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt } from './scenes.ts';

const ENFORCING = { outcome: 'fence', stage: 'enforce', starting: false, atMs: 1 } as const;

async function findingsOf(fence: FenceState): Promise<ReadonlyMap<string | undefined, string>> {
  const own = { has: () => false, port: 7946 };
  const { rings } = await overviewAt(processOf(changed(fence, { adoption: { own } })));
  return new Map(rings[0]?.findings?.map(({ code, text }) => [code, text]));
}

function withFlappingMember(report: FenceReport): FenceState {
  const fence = fedFence();
  fence.reports.set('moved', report);
  for (let count = 1; count <= 12; count++) {
    fence.pass(10_000);
    fence.hear(suspect('moved', count, 'prod-1'));
    fence.hear(alive('moved', '10.0.1.1', { Port: 7947, Incarnation: count + 1 }));
  }
  return fence;
}

t.test("a flapping member's own port is printed", async (t) => {
  const findings = await findingsOf(withFlappingMember({ outcome: 'none', atMs: 1 }));
  matches(t, findings.get('member_flapping'), /TCP pings to port 7947 /);
});

t.test('the sender reports that it does not intercept the port, instead of blaming the network', async (t) => {
  const findings = await findingsOf(withFlappingMember(ENFORCING));
  matches(t, findings.get('peer_port_not_fenced'), /Connections from prod-0 to moved .* Add port 7947 /);
  t.notOk(findings.has('member_flapping'));
});

t.test("the receiver reports that a peer's fence does not intercept its port", async (t) => {
  const fence = fedFence();
  const withPeer = (ports: readonly number[]): FenceState => {
    const unlabelled = { count: 5, sinceMs: 1, lastMs: fence.context.now() };
    const peer = row({ name: 'prod-1', fence: { ...ENFORCING, ports }, unlabelled });
    return changed(fence, { adoption: { evidence: { evidence: () => [peer] } } });
  };
  const findings = await findingsOf(withPeer([7950]));
  matches(t, findings.get('peer_port_not_fenced'), /Connections from prod-1 to prod-0 .* Add port 7946 /);
  t.notOk(findings.has('isolated') || findings.has('kept_out'));
  t.notOk((await findingsOf(withPeer([7950, 7946]))).has('peer_port_not_fenced'));
});

t.test('a gateway says why it cannot intercept a port', async (t) => {
  const fence = fedFence();
  const refused = [{ port: 8302, cause: 'other_ring', otherRing: 'wan' }] as const;
  const notes = otherPortsNote({ ...fence, env: { ...fence.env, ringPorts: () => ({ intercepted: [], refused }) } });
  matches(t, notes, [/gossip on port 8302, .* this pod uses port 8302 for the ring wan/]);
});
