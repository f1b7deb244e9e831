import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { isPortUnconfirmed, listedOnUnfencedPorts, otherPortsNote } from '../../../src/control/fence/unfenced-ports.ts';
import { matches } from '../../matches.ts';
import { dnsRow, row } from '../adoption/readiness/evidence-rows.ts';

const LISTED = dnsRow({ address: '10.0.0.2', port: 7000 });
const ROWS = [LISTED, dnsRow(), dnsRow({ port: 7000, listed: false }), row({ port: 7000, listed: true })];

function fenceWith({ kind = 'transparent', env = {}, inGossip = [] as object[], isUnused = true, isRingPort = false }) {
  return {
    config: { mode: { kind, port: 7946, peerPorts: [] } },
    env,
    context: { now: () => 0, admission: () => ({ services: [] }) },
    inspection: { gossip: { onOtherPorts: () => inGossip } },
    adoption: {
      own: { port: 7946 },
      evidence: { evidence: () => ROWS },
      unusedPort: { isUnused: () => isUnused, isRingPort: () => isRingPort },
    },
  } as unknown as FenceState;
}

t.test('a peer that is listed on a port that the fence does not intercept is reported once', async (t) => {
  const env = { ringPorts: () => ({ intercepted: [7000], refused: [] }) };
  const found = [{}, { kind: 'listen' }, { env }].map((setup) => listedOnUnfencedPorts(fenceWith(setup), ROWS));
  t.strictSame(found, [[LISTED], [], []]);
  matches(t, otherPortsNote(fenceWith({})), [/7000/]);
  const note = otherPortsNote(fenceWith({ inGossip: [{ ...LISTED, name: 'm-2' }] }));
  t.strictSame(note, otherPortsNote(fenceWith({ env, inGossip: [{ ...LISTED, name: 'm-2' }] })));
});

t.test("a sidecar's port is in doubt if neither its app nor its ring uses it", async (t) => {
  const env = { ringPorts: () => ({ intercepted: [], refused: [] }) };
  t.equal(isPortUnconfirmed(fenceWith({})), true);
  for (const setup of [{ kind: 'listen' }, { env }, { isUnused: false }, { isRingPort: true }])
    t.equal(isPortUnconfirmed(fenceWith(setup)), false, Object.keys(setup).join());
});
