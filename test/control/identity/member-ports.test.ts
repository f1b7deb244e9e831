import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import { portsByAddress } from '../../../src/control/identity/member-ports.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';

function portOf(...changes: Partial<Evidence>[]): number | undefined {
  return portsByAddress(changes.map(row), 7946).get('10.0.0.1');
}

t.test('the port of the member at an address', async (t) => {
  t.equal(portOf({ port: 7947 }), 7947, 'from gossip');
  t.equal(portOf({ port: 7947, listedPort: 7948 }), 7947, 'an alive member overrides the listing');
  t.equal(portOf({ state: 'dead', listedPort: 7947 }), 7947, 'the listing overrides a dead member');
  t.equal(portOf({ port: 7947 }, { state: 'dead' }), 7946, 'a neighbour does not hide the member on our port');
  t.equal(portOf({ port: 7947, state: 'left', lastMentionedMs: 1 }, { port: 7948, state: 'dead' }), 7948);
});
