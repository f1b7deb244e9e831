import t from 'tap';
import { mergeWarningsOf } from '../../../src/control/fence/merge-findings.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { alive, frame, row, START_MS } from '../../core/gossip/frames.ts';
import { fenceState } from './state-kit.ts';

const GRACE_MS = 60_000;
const ADDRESS = '10.0.0.1';
const DELETED_MS = START_MS + 2 * GRACE_MS;

/** The address of the member `old` has just dropped off the allowlist, but gossip still lists the member as alive. */
function warnedAfterDeletion(...newcomers: ReturnType<typeof alive>[]): (afterMs: number) => string[] {
  const identity = { cidrs: [], names: [], dns: [ADDRESS] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: GRACE_MS, proven: () => false });
  gossip.message(frame(), alive('old', ADDRESS));
  gossip.setIdentity({ ...identity, dns: [] });
  gossip.node(frame({ atMs: DELETED_MS, kind: 'stream' }), row('old', 'alive', ADDRESS));
  for (const newcomer of newcomers) gossip.message(frame({ atMs: DELETED_MS }), newcomer);
  return (afterMs: number): string[] => {
    const admission = { wasRecentlyListed: (address: string) => address === ADDRESS && afterMs < GRACE_MS };
    const { fence } = fenceState({ inspection: { gossip }, adoption: { admission } });
    return mergeWarningsOf(fence, DELETED_MS + afterMs).map(({ name }) => name);
  };
}

t.test('the member of a deleted pod causes a warning only if it outlives the grace period', async (t) => {
  const warned = warnedAfterDeletion();
  t.strictSame(warned(0), []);
  t.strictSame(warned(GRACE_MS), ['old']);
});

t.test('the warning about a new owner of the address is not delayed', async (t) => {
  const warned = warnedAfterDeletion(alive('new', ADDRESS));
  t.strictSame(warned(0), []);
  t.strictSame(warned(GRACE_MS + 1), ['old', 'new']);
});
