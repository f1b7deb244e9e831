/** Real gateways follow the Secret of the write token on a real API server, with the chart's rights and variables. */
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { createGatewayClient } from '../../../src/modes/leader/collect-reports.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { lacks, matches } from '../../matches.ts';
import { waitUntil } from './nodes/cluster.ts';
import { LEASE_PATH, type RealGateway, startPlayedCluster } from './played-cluster.ts';
import { type KubernetesObject, renderChart } from './tools.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'k8s.io modules']);
const SECRETS = '/api/v1/namespaces/ringfence/secrets';
const tokenOf = (count: number) => `never-in-a-log-${count}`;

function untilReports({ name, url }: RealGateway, token: string): Promise<void> {
  const { hostname, port } = new URL(url);
  const ask = createGatewayClient(Number(port), token, SYSTEM_CLOCK);
  return waitUntil(`${name} reports`, async () => [await ask(hostname, [])].filter((one) => typeof one === 'string'));
}

t.test('a token that comes late, and is then rendered anew several times', { skip }, async (t) => {
  const { server, startGateway } = await startPlayedCluster(t);
  const early = await startGateway('');
  await waitUntil('it misses the token', async () =>
    [early.log()].filter((log) => !log.includes('is missing or empty')),
  );
  await server.call('POST', SECRETS, { metadata: { name: 'ringfence' }, stringData: { token: tokenOf(1) } });
  await waitUntil('it leads', async () => {
    const { spec } = (await server.call('GET', LEASE_PATH)) as KubernetesObject;
    return spec?.holderIdentity === early.name ? [] : [early.log()];
  });
  const stale = await startGateway(tokenOf(1));
  for (const count of [2, 3, 4])
    await server.call('PATCH', `${SECRETS}/ringfence`, { stringData: { token: tokenOf(count) } });
  const fresh = await startGateway(tokenOf(4));
  const all = [early, stale, fresh];
  for (const gateway of all) await untilReports(gateway, tokenOf(4));
  await untilReports(early, tokenOf(1));

  await server.kill();
  const stage = ['stage', 'observe', '--admin', fresh.url];
  matches(t, stale.exec(...stage), /no pod on this node has a fence/, 'a stale RINGFENCE_TOKEN does no harm');
  matches(t, stale.exec(...stage, '--token', tokenOf(1)), /wrong token/, '--token is used alone');
  const headers = { authorization: `Bearer ${tokenOf(4)}`, 'content-type': 'application/json' };
  for (const { url, log } of all) {
    const { status } = await fetch(`${url}/api/v1/retire`, { method: 'POST', headers, body: '{}' });
    t.equal(status, 200, "the uninstall job's request is granted");
    lacks(t, log(), 'never-in-a-log');
  }
});

t.test('the gateways generate the token of a rendered chart, and restore it after a re-sync', { skip }, async (t) => {
  const { server, startGateway } = await startPlayedCluster(t);
  const all = [await startGateway(''), await startGateway('')];
  const secret = renderChart({}, '-n', 'ringfence').find('Secret');
  const stored = async () =>
    atob(((await server.call('GET', `${SECRETS}/ringfence`)) as KubernetesObject).data?.token ?? '');
  const untilStored = () => waitUntil('the Secret has a token', async () => ((await stored()) ? [] : ['it is empty']));
  await server.call('POST', SECRETS, secret);
  await untilStored();
  const token = await stored();
  for (const gateway of all) await untilReports(gateway, token);
  await server.call('PUT', `${SECRETS}/ringfence`, secret);
  await untilStored();
  t.equal(await stored(), token);
  for (const { log } of all) lacks(t, log(), token);
});
