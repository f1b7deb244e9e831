import t from 'tap';
import { changed } from '../../control/fence/state-kit.ts';
import { alive, suspect } from '../../core/gossip/frames.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt } from './scenes.ts';

type Knock = Parameters<ReturnType<typeof fedFence>['knock']>[0];

const ADDRESS = '10.0.1.1';
const SUSPICIONS = 12;
const REJECTED_JOIN: Knock = { kind: 'stream', reason: 'label_missing', peer: { address: ADDRESS, port: 0 } };

/** A member refutes a suspicion every 10 s. `agoS` before the last one, the fence rejects a frame or changes its stage. */
async function isFlappingAfter(event: Knock | 'stage change', agoS: number): Promise<boolean> {
  const fence = fedFence();
  let stageSinceMs = 0;
  fence.hear(alive('slow', ADDRESS));
  for (let count = 1; count <= SUSPICIONS; count++) {
    fence.pass(10_000);
    fence.hear(suspect('slow', count, 'prod-1'));
    fence.hear(alive('slow', ADDRESS, { Incarnation: count + 1 }));
    if (count !== SUSPICIONS - agoS / 10) continue;
    if (event === 'stage change') stageSinceMs = fence.context.now();
    else fence.knock(event);
  }
  const machine = { ...fence.adoption.machine, sinceMs: () => stageSinceMs };
  const { rings } = await overviewAt(processOf(changed(fence, { adoption: { machine } })));
  return rings[0]?.findings?.some(({ code }) => code === 'member_flapping') === true;
}

t.test('suspicions that a fence may have caused are not blamed on the network, unless they go on', async (t) => {
  for (const event of ['stage change', REJECTED_JOIN] as const) {
    t.equal(await isFlappingAfter(event, 10), false);
    t.equal(await isFlappingAfter(event, 50), true);
  }
});

t.test('other rejections do not hide a flapping member', async (t) => {
  const changes: Readonly<Record<string, Knock>> = {
    'of another peer': { peer: { address: '10.0.9.9', port: 0 } },
    'of a datagram, whose sender can be forged': { kind: 'packet' },
    'of a slow connection': { reason: 'header_timeout' },
    'that only a later stage would carry out': { wouldRejectAt: 'enforce' },
  };
  for (const [title, change] of Object.entries(changes))
    t.equal(await isFlappingAfter({ ...REJECTED_JOIN, ...change }, 10), true, title);
});

t.test('suspicions by a member from outside the allowlist are not blamed on the network', async (t) => {
  const isFlapping = async (accuserAddress: string | undefined): Promise<boolean> => {
    const fence = fedFence();
    fence.hear(alive('slow', ADDRESS));
    if (accuserAddress !== undefined) fence.hear(alive('accuser', accuserAddress));
    for (let count = 1; count <= SUSPICIONS; count++) {
      fence.pass(10_000);
      fence.hear(suspect('slow', count, count === 1 ? 'accuser' : 'prod-1'));
      fence.hear(alive('slow', ADDRESS, { Incarnation: count + 1 }));
    }
    const machine = { ...fence.adoption.machine, sinceMs: () => 0 };
    const { rings } = await overviewAt(processOf(changed(fence, { adoption: { machine } })));
    return rings[0]?.findings?.some(({ code }) => code === 'member_flapping') === true;
  };
  t.equal(await isFlapping('10.0.1.2'), true);
  t.equal(await isFlapping('192.0.2.1'), false);
  t.equal(await isFlapping(undefined), false, 'the fence has removed the accuser from gossip');
});
