import t from 'tap';
import { type DirectoryPod, PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt } from './scenes.ts';

const PEER = { address: '10.9.0.1', port: 7946 };
const MINUTE_MS = 60_000;

function directoryWith(...pods: Partial<DirectoryPod>[]): PodDirectory {
  const directory = new PodDirectory();
  const changed = pods.map((pod, i) => ({
    ...{ namespace: 'prod', name: `other-${i}`, rings: ['other.prod'], isSelected: true, services: [] },
    ...{ listing: 'placed' as const, addresses: [{ address: PEER.address, isPrevious: false, sinceMs: 0 }], ...pod },
  }));
  directory.apply({ changed, forgotten: [] });
  return directory;
}

interface Scene {
  readonly pods?: PodDirectory;
  readonly namespace?: string;
  readonly foundRunning?: boolean;
  /** The pauses before the rejections, and after the last one. */
  readonly minutes?: readonly number[];
}

/** The texts of the findings about joins, after rejected streams with PEER. */
async function saidAfter(change: Partial<Rejection>, scene: Scene = {}): Promise<readonly string[] | undefined> {
  const { pods = directoryWith({}), namespace = 'prod', foundRunning = false, minutes = [1, 0] } = scene;
  const fed = fedFence();
  const fence = { ...fed, env: { ...fed.env, pods, foundRunning } };
  for (const [i, pause] of minutes.entries()) {
    fence.pass(pause * MINUTE_MS);
    if (i < minutes.length - 1) fence.knock({ peer: PEER, kind: 'stream', ...change });
  }
  const gateway = gatewayState({
    podAt: (address) =>
      address === '10.0.0.0'
        ? { name: 'prod-0', namespace: 'prod', rings: ['tempo.prod'] }
        : { name: 'other-0', namespace, rings: ['other.prod'] },
  });
  const [ring] = (await overviewAt({ ...processOf(fence), gateway })).rings;
  return ring?.findings?.filter(({ code }) => /release_refused|join_rejected/.test(code)).map(({ text }) => text);
}

t.test('a release that is rejected in its own namespace is told how to join', async (t) => {
  matches(t, await saidAfter({}), [/ringfence.dev\/cluster=tempo.prod to the pod template of other.prod/]);
  t.strictSame(await saidAfter({}, { namespace: 'dev' }), [], 'another namespace');
  t.strictSame(await saidAfter({}, { minutes: [1, 61] }), [], 'over an hour ago');
  t.strictSame(await saidAfter({ kind: 'packet' }), [], 'no join');
  t.strictSame(await saidAfter({ wouldRejectAt: 'accept' }), [], 'it was allowed');
  t.strictSame(await saidAfter({ peer: { address: '10.0.0.1', port: 7946 } }), [], "a member's recycled address");
});

const afterDial = (scene?: Scene) => saidAfter({ direction: 'outbound' }, scene);

t.test('an app that dials another release is told how to allow that, and how to stop it', async (t) => {
  const naming = [/from joining other.prod.*cluster=other.prod to the pod templates of tempo.prod.*join addresses/];
  matches(t, await afterDial(), naming);
  matches(t, await afterDial({ namespace: 'dev' }), naming);
  matches(t, await afterDial({ foundRunning: true, minutes: [20, 1, 1] }), naming);
  t.strictSame(await afterDial({ minutes: [20, 0] }), [], 'one attempt, long after the start');
  t.strictSame(await afterDial({ minutes: [20, 1, 6] }), [], 'it has stopped');
  t.strictSame(await afterDial({ foundRunning: true }), [], 'one attempt by an app that was running');
  const recycled = directoryWith({}, { rings: ['tempo.prod'], listing: 'unlisted' });
  t.strictSame(await afterDial({ pods: recycled }), [], 'the address of a former pod');
  const unselected = directoryWith({ rings: [], isSelected: false, services: ['prod/gossip'] });
  matches(t, await afterDial({ pods: unselected }), [/the pods of the Service prod\/gossip/]);
});

t.test('an app that starts by dialling an address outside the cluster needs admit', async (t) => {
  const pods = directoryWith();
  matches(t, await afterDial({ pods }), [/from joining 10.9.0.1.*spec.admit.cidrs/]);
  t.strictSame(await afterDial({ pods, foundRunning: true, minutes: [1, 1, 1] }), [], 'it may be a failed member');
  t.strictSame(await afterDial({ pods: directoryWith({ listing: 'unlisted' }) }), [], 'the other release is gone');
});

t.test('the remedy of a merge parts both rings, and names the other way out and the fate of the data', async (t) => {
  const fence = fedFence({ stage: 'observe' });
  fence.pass(60_000);
  fence.merge('dev-0', '10.9.0.1');
  const gateway = gatewayState({
    podAt: (address) => (address === '10.9.0.1' ? { name: 'dev-0', rings: ['tempo.dev'] } : undefined),
  });
  const remedy = (await overviewAt({ ...processOf(fence), gateway })).rings[0]?.merge?.remedy;
  matches(t, remedy?.text, /Data written .* give both the same ringfence.dev\/cluster/);
  matches(
    t,
    remedy?.steps.flatMap(({ code }) => code ?? []),
    [/quarantine=on/, /stage accept .*--ring tempo.prod/, /stage accept .*--ring tempo.dev/],
  );
});
