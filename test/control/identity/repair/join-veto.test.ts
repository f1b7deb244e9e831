/** The same two tables are given to the late join and to `ringfence rejoin`. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { ownershipLookup } from '../../../../src/control/adoption/readiness/ownership.ts';
import { createJoinRetries } from '../../../../src/control/identity/repair/join-retries.ts';
import type { MemberTableAnswer } from '../../../../src/control/identity/repair/join-veto.ts';
import { rejoin } from '../../../../src/control/identity/repair/rejoin.ts';
import { createQuarantine } from '../../../../src/core/gossip/merge/quarantine.ts';
import { OPEN_JOIN_MS } from '../../../../src/core/gossip/open-joins.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import type { PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { problemsOf } from '../../../../src/report/findings/of-fence.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { alive, foreignFrame, row, START_MS } from '../../../core/gossip/frames.ts';
import { matches } from '../../../matches.ts';
import { fenceState } from '../../fence/state-kit.ts';

const [APP, PEER, INSIDE, OUTSIDE] = ['10.0.0.0', '10.0.0.1', '10.0.1.1', '10.9.1.1'];

const instance = (id: string, ip: string) =>
  ({
    key: 'ring',
    id,
    address: `${ip}:9095`,
    state: 'ACTIVE',
    zone: '',
    timestamp: 0,
    registered: 0,
    readOnly: false,
    tokens: 0,
  }) as const;
type Entry = PushPullNode | ReturnType<typeof instance>;

interface Scene {
  /** What the tables of the app prod-0 and of the peer prod-1 have besides. */
  readonly here?: Entry[];
  readonly there?: Entry[];
  /** Who was named under the label "dev". */
  readonly claimed?: [name: string, address: string];
  readonly names?: string[];
  readonly isQuarantining?: boolean;
  readonly otherLabel?: string;
  /** The peer has no fence, and a member of this name was found cut off at its address. */
  readonly cutOff?: string;
}

function joins({
  here = [],
  there = [],
  claimed = ['dev-0', INSIDE],
  names = ['prod-*'],
  isQuarantining,
  otherLabel,
  cutOff,
}: Scene) {
  const gossip = createGossipView({
    startedMs: START_MS,
    warmUpMs: 0,
    identity: { cidrs: [], names },
    graceMs: 0,
    proven: () => false,
  });
  gossip.message(foreignFrame('dev'), alive(...claimed));
  const clock = createFakeClock();
  const refused = { atMs: clock.now(), peer: { address: PEER, port: 7946 } };
  gossip.openJoins.frame(foreignFrame(otherLabel ?? '', { ...refused, labelState: otherLabel ? 'foreign' : 'none' }));
  let sent = 0;
  const answer = async (entries: Entry[], told: readonly PushPullNode[]): Promise<MemberTableAnswer> => {
    sent += told.length;
    return {
      outcome: 'table',
      rows: entries.filter((one) => 'Name' in one),
      instances: entries.filter((one) => 'id' in one),
    };
  };
  const toApp = (rows: readonly PushPullNode[]) => answer([row('prod-0', 'alive', APP), ...here], rows);
  const common = {
    clock,
    port: 7946,
    portAt: () => 7946,
    isLocal: (address: string) => address === APP,
    toPeer: (_: unknown, rows: readonly PushPullNode[]) => answer([row('prod-1', 'alive', PEER), ...there], rows),
    facts: () => ({
      ownershipOf: ownershipLookup(gossip.signs(START_MS), []),
      isListed: (address: string) => address === PEER,
      isAdmitted: (address: string) => address.startsWith('10.0.'),
    }),
  };
  const introduces = async (stepMs = 500) => {
    sent = 0;
    for (let i = 0; i < 40; i++) await nextTurn().then(() => clock.pass(stepMs));
    return sent > 0;
  };
  const late = createJoinRetries({
    ...common,
    toApp: (_, rows) => toApp(rows),
    joins: gossip.openJoins,
    quarantine: () => (isQuarantining ? createQuarantine(gossip.quarantineRules(START_MS)) : undefined),
    listed: () => [PEER],
    probeOwnership: async () => cutOff === undefined,
    cutOffAt: () => cutOff,
    onJoined() {},
  });
  return {
    late,
    introduces,
    byRepair() {
      late.start();
      return introduces();
    },
    byCommand() {
      void rejoin({
        ...common,
        toApp,
        addresses: [PEER],
        hasOwnershipProofSince: async () => true,
        stageConflict: async () => undefined,
      });
      return introduces();
    },
  };
}

const FOREIGNER = row('dev-0', 'alive', INSIDE);
const LEAKED = instance('dev-0', INSIDE);

const AGREED: [string, Scene, string[]][] = [
  ['clean halves', {}, []],
  ['a foreigner outside of the CIDR', { there: [row('dev-0', 'alive', OUTSIDE)] }, ['not_admitted']],
  ['a known foreigner inside of the CIDR', { there: [FOREIGNER] }, ['foreign']],
  ['the same without admit.names', { there: [FOREIGNER], names: [] }, ['foreign']],
  [
    'a foreign instance whose member is dead',
    { there: [row('dev-0', 'dead', OUTSIDE), instance('dev-0', OUTSIDE)] },
    ['misnamed'],
  ],
  ['a foreign instance that our own app would bring', { here: [LEAKED] }, ['foreign']],
];
for (const [name, scene, codes] of AGREED) {
  t.test(`both joins agree: ${name}`, async (t) => {
    const { late, byRepair } = joins(scene);
    t.equal(await byRepair(), codes.length === 0, 'the late join');
    t.equal(await joins(scene).byCommand(), codes.length === 0, 'the command');
    t.strictSame(
      late.vetoed().map(({ veto }) => veto.code),
      codes,
    );
  });
}

t.test('a late join says what it waits for, and goes on once that is gone', async (t) => {
  const there = [LEAKED];
  const { late, byRepair, introduces } = joins({ there });
  await byRepair();
  t.notOk(await introduces(OPEN_JOIN_MS / 20), 'it outlasts other open joins');
  t.strictSame(late.vetoed(), [
    { address: PEER, veto: { code: 'foreign', name: 'dev-0', address: INSIDE, key: 'ring' } },
  ]);
  const { fence } = fenceState({ adoption: { vetoedJoins: late.vetoed } });
  matches(t, problemsOf(fence, { notReady: () => [] }), [
    {
      code: 'join_vetoed',
      text: /with 10.0.0.1 failed.* lists the instance dev-0, which belongs to another ring/,
    },
  ]);
  there.pop();
  t.ok(await introduces(5_000));
  t.strictSame(late.vetoed(), []);
});

const HARMLESS: Record<string, Scene> = {
  'its run before the reboot': { here: [row('prod-1-0123abcd', 'suspect', OUTSIDE), instance('prod-1', OUTSIDE)] },
  'the instance of a member that died': { there: [instance('prod-7', OUTSIDE)] },
  'its old instance, which another ring has heard of': {
    here: [instance('prod-1', OUTSIDE)],
    claimed: ['prod-1', OUTSIDE],
  },
  'its own name under another label': { claimed: ['prod-1', PEER] },
  'an instance under the label that an update gave it': {
    there: [instance('prod-7', OUTSIDE)],
    claimed: ['prod-7', OUTSIDE],
    otherLabel: 'dev',
  },
  'instances that are named unlike their members': { there: [instance('i1', PEER), instance('i7', OUTSIDE)] },
  'what the fence strips': { there: [FOREIGNER, LEAKED], isQuarantining: true },
  "an instance that the peer's ring has already": { there: [row('prod-2', 'alive', '10.0.0.2'), LEAKED] },
  'what both sides have': { here: [LEAKED], there: [LEAKED] },
  'what the ring has already': { here: [row('prod-2', 'alive', '10.0.0.2'), LEAKED] },
};
t.test('a member is not kept out by', async (t) => {
  for (const [name, scene] of Object.entries(HARMLESS)) t.ok(await joins(scene).byRepair(), name);
});

t.test('a member that was cut off is brought in without a fence, and a new owner of its address is not', async (t) => {
  t.equal(await joins({ cutOff: 'prod-1' }).byRepair(), true);
  t.equal(await joins({ cutOff: 'prod-2' }).byRepair(), false);
});
