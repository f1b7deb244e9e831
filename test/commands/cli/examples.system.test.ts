/** The configurations that people copy. A stage that is written in one comes back at every restart, and cuts its member off from a ring that has advanced. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import t from 'tap';
import { parse, stringify } from 'yaml';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { containing, matches } from '../../matches.ts';
import { echoApp, freePort, opened, ringfence, start } from './fence-process.ts';

const ENV = {
  RELEASE: 'tempo',
  NAMESPACE: 'traces',
  RINGFENCE_RING: 'ring.traces.svc.cluster.local.',
  RINGFENCE_TOKEN: 'a-token-of-sixteen',
};

const read = (file: string): string => readFileSync(file, 'utf8');
const filesIn = (folder: string, ending: string) =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' }).flatMap((name) =>
    name.endsWith(ending) ? join(folder, name) : [],
  );
const examplesIn = (file: string): readonly string[] =>
  file.endsWith('.yaml') ? [read(file)] : (read(file).match(/(?<=```yaml\n)fences:.*?(?=```)/gs) ?? []);
const PAGE = 'docs/install/containers.md';
const [OF_PAGE = ''] = examplesIn(PAGE);

t.test('no example pins the stage of a fence', async (t) => {
  const pinning = ['README.md', ...filesIn('docs', '.md'), ...filesIn('config', '.yaml')].filter((file) =>
    examplesIn(file).some((text) => parseConfig(text, file, ENV).fences.some(({ stage }) => stage !== undefined)),
  );
  t.strictSame(pinning, []);
});

t.test('only a variable with an empty default may leave the stage out', async (t) => {
  const load = (stage: string) =>
    parseConfig(`fences: [{ name: a, cluster: a, transparent: {}, stage: "${stage}" }]`, 'a.yaml', { EMPTY: '' });
  t.equal(load(`\${EMPTY:-}`).fences[0]?.stage, undefined);
  for (const stage of ['', `\${EMPTY}`]) t.throws(() => load(stage), /stage/);
});

t.test('the file for containers has what its commands need', async (t) => {
  matches(t, parseConfig(OF_PAGE, PAGE, ENV), {
    admin: { address: { address: '0.0.0.0' }, writeToken: ENV.RINGFENCE_TOKEN },
    stateFile: '/var/lib/ringfence/state.json',
  });
  matches(t, read(PAGE), containing('\ninstall -d -o 7946 -g 7946 /var/lib/ringfence\n'));
});

t.test('with the file for containers a step outlives a restart', async (t) => {
  const [gossip, app, admin] = [await freePort(), await freePort(), await freePort()];
  t.teardown((await echoApp(app)).close);
  // The fence is moved to loopback and to the test's folder, so that it needs no root.
  const folder = t.testdir();
  const config = parse(OF_PAGE);
  Object.assign(config.fences[0], {
    transparent: undefined,
    limits: { drainGrace: '0s' },
    listen: `127.0.0.1:${gossip}`,
    app: { address: `127.0.0.1:${app}` },
  });
  config.admin = { address: `127.0.0.1:${admin}` };
  config.stateFile &&= join(folder, basename(config.stateFile));
  const [file, url] = [join(folder, 'ringfence.yaml'), `http://127.0.0.1:${admin}`];
  writeFileSync(file, stringify(config));
  const askNewFence = async (...args: readonly string[]) => {
    const fence = start(['run', file]);
    await opened(fence);
    const answer = await ringfence([...args, '--admin', url]);
    fence.child.kill();
    await fence.finished;
    return answer;
  };
  matches(t, await askNewFence('stage', 'accept', '--force'), { code: 0 });
  matches(t, JSON.parse((await askNewFence('status', '--json')).stdout), { fences: [{ stage: 'accept' }] });
});
