import t from 'tap';
import { mergeWarningsOf } from '../../../src/control/fence/merge-findings.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { alive, frame, recordPair, row, START_MS } from '../../core/gossip/frames.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { fedFence } from '../../report/admin/overview/fed-fence.ts';
import { changed, fenceState } from './state-kit.ts';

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
    const admission = {
      arePodsCurrent: () => true,
      wasRecentlyListed: (address: string) => address === ADDRESS && afterMs < GRACE_MS,
    };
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

t.test(
  'an instance outside the allowlist causes no warning if it is local, or has the ID of a verified member',
  async (t) => {
    for (const [id, address, expected] of [
      ['ingester-7', '192.0.2.1', ['ingester-7']],
      ['ingester-7', '127.0.0.1', []],
      ['prod-1', '192.0.2.1', []],
      ['prod-0', '192.0.2.9', []],
    ] as const) {
      const fed = fedFence();
      const fence = changed(fed, { adoption: { own: { has: (one) => one === '192.0.2.9', port: 7946 } } });
      for (const _ of [1, 2, 3]) {
        fed.pass(GRACE_MS);
        recordPair(fed.inspection.gossip, frame({ atMs: fed.context.now() }), ringPair(id, address, fed.context.now()));
      }
      t.strictSame(
        mergeWarningsOf(fence, fed.context.now()).map(({ name }) => name),
        expected,
        `${id} at ${address}`,
      );
    }
  },
);
