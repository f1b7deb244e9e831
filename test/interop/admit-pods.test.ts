/** A sidecar that admits real members by `admit.pods`: while the API server answers, while it is away, and after a restart without it. */
import { chownSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { FENCE_UID } from '../lab/dist.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { joinRing, LABEL, startMember } from './members.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const API_SERVER = readFileSync(join(import.meta.dirname, '../lab/api-server.cjs'), 'utf8');
const API_URL = 'http://127.0.0.1:8001';

const podOf = ({ name, ipv4 }: Host, phase = 'Running') => ({
  metadata: { uid: name, name, namespace: 'traces' },
  status: { phase, podIP: ipv4 },
});

t.test('members without labels, and an outsider at the address of a finished pod', { skip }, async (t) => {
  const lab = createLab({ name: 'pods' });
  t.teardown(() => lab.close());
  const [here, there, recycled] = [lab.addHost('one'), lab.addHost('two'), lab.addHost('outsider')];
  const server = here.spawn('node', ['-e', API_SERVER], { env: { ...process.env, PORT: new URL(API_URL).port } });
  await server.waitFor(/^up$/);
  const objects = [podOf(here), podOf(there), podOf(recycled, 'Succeeded')];
  await fetchIn(here, `${API_URL}/pods`, { method: 'PUT', json: objects });
  const state = lab.directory('state');
  chownSync(state, FENCE_UID, FENCE_UID);
  const pods = { selector: 'app=tempo', namespaces: ['traces'], api: { server: API_URL } };
  const fence = await here.fence({
    stateFile: join(state, 'state.json'),
    fences: [
      {
        ...{ name: 'ring', cluster: LABEL, stage: 'accept', admit: { pods }, limits: { drainGrace: '0s' } },
        transparent: { whenDown: 'open' },
      },
    ],
  });
  const start = (host: Host) => startMember(lab, host, { version: 'v0.2.2' });
  const [one, two, outsider] = await Promise.all([start(here), start(there), start(recycled)]);
  await joinRing([one, two]);

  const check = async (when: string, words: RegExp) => {
    let status = '';
    matches(t, await outsider.command(`join ${one.endpoint}`), { ok: false }, `${when}: the outsider stays out`);
    await eventually(`the status says ${words}`, 60_000, async () => {
      status = (await fence.run('status', '--verbose')).output;
      return words.test(status) ? undefined : status;
    });
    matches(t, await two.command(`join ${one.endpoint}`), { ok: true }, 'the member gets in');
    matches(t, await one.command(`join ${two.endpoint}`), { ok: true }, 'and is reached');
    const rejections = JSON.stringify(await fence.get('/api/v1/rejections'));
    for (const text of [status, fence.lines().join('\n'), rejections]) {
      matches(t, text, containing(`${recycled.ipv4} is not a pod that admit.pods selects`));
      lacks(t, text, /DNS/);
    }
  };
  await check('with the API server', /API server +pods of app=tempo in traces: 2 addresses/);
  t.equal(await fence.metric('admission_pods_addresses'), 2);

  await server.kill('SIGKILL');
  await check('without it', /cannot be watched .*keeps the 2 addresses last seen at /);

  await eventually('the fence knows the member', 60_000, async () => {
    const known = JSON.stringify(await fence.get('/api/v1/adoption'));
    return known.includes('"name":"two"') ? undefined : known;
  });
  await fence.stop();
  await fence.start('ready');
  await check('after a restart', /No pods of app=tempo in traces were found .*refuses connections/);
  t.equal(await fence.metric('admission_pods_last_success_timestamp_seconds'), 0);
  t.strictSame([one.events('leave'), two.events('leave'), await one.members()], [[], [], ['one', 'two']]);
});
