import t from 'tap';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { START_MS } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overviewAt } from './scenes.ts';

/** What the overview says after one refused stream with a pod of the ring `new.prod`. */
async function saidAfter(change: Partial<Rejection>, namespace = 'prod'): Promise<readonly string[] | undefined> {
  const fence = fedFence();
  fence.pass(60_000);
  fence.knock({ peer: { address: '10.9.0.1', port: 7946 }, kind: 'stream', ...change });
  const gateway = gatewayState({
    podAt: (address) =>
      address === '10.0.0.0'
        ? { name: 'prod-0', namespace: 'prod', rings: ['tempo.prod'] }
        : { name: 'new-0', namespace, rings: ['new.prod'] },
  });
  const [ring] = (await overviewAt({ ...processOf(fence), gateway })).rings;
  return ring?.findings?.filter(({ code }) => code === 'release_refused').map(({ text }) => text);
}

t.test('a release that is refused in its own namespace is told how to join', async (t) => {
  matches(t, await saidAfter({}), [/ringfence.dev\/cluster=tempo.prod to the pod template of new.prod/]);
  matches(t, await saidAfter({ direction: 'outbound' }), [
    /ringfence.dev\/cluster=new.prod to the pod template of tempo.prod/,
  ]);
  t.strictSame(await saidAfter({}, 'dev'), [], 'another namespace');
  t.strictSame(await saidAfter({ atMs: START_MS - 3_600_000 }), [], 'over an hour ago');
  t.strictSame(await saidAfter({ kind: 'packet' }), [], 'no join');
  t.strictSame(await saidAfter({ wouldRejectAt: 'accept' }), [], 'it was let in');
  t.strictSame(await saidAfter({ peer: { address: '10.0.0.1', port: 7946 } }), [], "a member's recycled address");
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
