import t from 'tap';
import { mergeWarningsOf } from '../../../src/control/fence/merge-findings.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { alive, frame, row, START_MS, suspect } from '../../core/gossip/frames.ts';
import { fenceState } from './state-kit.ts';

const GRACE_MS = 60_000;
const ADDRESS = '10.0.0.1';
const DELETED_MS = START_MS + 2 * GRACE_MS;

/** The address of the member `old` has just dropped off the allowlist, and a newer member has appeared. */
function warnedAfter(newcomer: ReturnType<typeof alive>): (afterMs: number) => string[] {
  const identity = { cidrs: [], names: [], dns: [ADDRESS] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: GRACE_MS, proven: () => false });
  gossip.message(frame(), alive('old', ADDRESS));
  gossip.setIdentity({ ...identity, dns: [] });
  gossip.node(frame({ atMs: DELETED_MS, kind: 'stream' }), row('old', 'alive', ADDRESS));
  gossip.message(frame({ atMs: DELETED_MS }), suspect('old'));
  gossip.message(frame({ atMs: DELETED_MS }), newcomer);
  const { fence } = fenceState({ inspection: { gossip } });
  return (afterMs: number): string[] => mergeWarningsOf(fence, DELETED_MS + afterMs).map(({ name }) => name);
}

t.test('when a newer member has the address of a member of ours, only the newer one can be foreign', async (t) => {
  const warned = warnedAfter(alive('new', ADDRESS));
  t.strictSame(warned(0), []);
  t.strictSame(warned(GRACE_MS + 1), ['new']);
});

t.test('a newer member on another port does not replace a member', async (t) => {
  t.strictSame(warnedAfter(alive('new', ADDRESS, { Port: 7947 }))(0), ['old']);
});
