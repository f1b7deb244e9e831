/** Which copies of a pod `admit.pods` allows, and what it reports if the selector matches nothing. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { watchSelectedPods } from '../../../src/inputs/discovery/selected-pods.ts';
import type { PodSelection } from '../../../src/inputs/kubernetes/pod-selection.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';

function pod(app: string, host: number, team = 'a') {
  const annotations = { 'ringfence.dev/cluster': '{team}' };
  const metadata = {
    uid: `${host}`,
    name: `${host}`,
    namespace: 'a',
    labels: { app, team },
    annotations,
    resourceVersion: '2',
  };
  return { metadata, status: { phase: 'Running', podIP: `10.0.0.${host}` } };
}

/** Selects `app=tempo` beside a mock API server that lists `items`, and whose watch delivers `events`. */
async function select(t: Test, items: readonly object[], events: readonly object[] = []) {
  const server = createServer((request, response) => {
    if (!request.url?.includes('watch=')) response.end(JSON.stringify({ metadata: { resourceVersion: '1' }, items }));
    else response.write(events.map((event) => `${JSON.stringify(event)}\n`).join(''));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const api = { server: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
  const fence = {
    name: 'a',
    cluster: 'a',
    transparent: {},
    admit: { pods: { selector: 'app=tempo', namespaces: ['a'], api } },
  };
  const selection = parseConfig(JSON.stringify({ fences: [fence] }), 'f', {}).fences[0]?.pods as PodSelection;
  const faults: string[] = [];
  let changes = 0;
  const pods = watchSelectedPods(selection, {
    clock: createFakeClock(),
    onChange: () => void changes++,
    onFault: ({ code }) => void faults.push(code),
  });
  t.teardown(() => {
    pods.stop();
    server.close().closeAllConnections();
  });
  await until('the list and its changes', () => changes > events.length);
  return { faults, answer: await pods.lookup(new AbortController().signal, true) };
}

t.test('a copy is allowed if it has the ring name of a selected pod, or if only copies are running', async (t) => {
  const copies = [pod('tempo-primary', 2), pod('tempo-primary', 3, 'b')];
  t.strictSame((await select(t, [pod('tempo', 1), ...copies])).answer.addresses, ['10.0.0.1', '10.0.0.2']);
  t.strictSame((await select(t, copies)).answer.addresses, ['10.0.0.2', '10.0.0.3']);
});

t.test('a selector without pods is reported once each time, and does not count as an empty allowlist', async (t) => {
  const { status, ...running } = pod('tempo', 1);
  const finished = { type: 'MODIFIED', object: { ...running, status: { ...status, phase: 'Failed' } } };
  const events = [{ type: 'ADDED', object: pod('tempo', 1) }, finished, { ...finished, type: 'DELETED' }];
  matches(t, await select(t, [], events), {
    faults: ['pods_empty', 'pods_empty'],
    answer: { isAbsent: true, problem: /^no pod with an address/ },
  });
});
