/** Pods with two gossip ports behind a gateway or a sidecar, and what a gateway leaves behind when its selector no longer fits them. */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import t, { type Test } from 'tap';
import { copyDist } from '../lab/dist.ts';
import { API_URL, startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { digest, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
const PORTS = [8301, 8302];

/** Whether the process has the host's network namespace open, or a socket in it. */
function holds(pid: number, host: Host): boolean {
  const namespace = statSync(`/run/netns/${host.namespace}`);
  const isNamespace = (fd: string) => {
    const file = statSync(`/proc/${pid}/fd/${fd}`, { throwIfNoEntry: false });
    return file?.dev === namespace.dev && file.ino === namespace.ino;
  };
  return readdirSync(`/proc/${pid}/fd`).some(isNamespace) || host.exec('ss', ['-anp']).includes(`pid=${pid},`);
}

/** Each ring is named after its port. */
async function checkLabels(t: Test, fenced: Host, bare: Host): Promise<void> {
  for (const [i, port] of PORTS.entries()) {
    const [from, to] = await Promise.all([startMember(fenced, port, 9100 + i), startMember(bare, port, 9100 + i)]);
    const header = `f404${Buffer.from(`${port}`).toString('hex')}`;
    matches(
      t,
      await to.gets(/^udp /, () => from.udp(bare.ipv4, 100)),
      containing(digest(`${header}08`, 100)),
      'the label of its port',
    );
  }
}

t.test('two fences in one pod', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-ports' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [a, node, far] = [lab.addHost('a'), lab.addHost('node'), lab.addHost('far')];
  const gateway = await startGateway(node, dist, { stage: 'label', ports: PORTS, cluster: '{port}' });
  const pod = (host: Host) => ({ host, name: host.name, release: 'consul' });
  const select = async () => {
    const mark = gateway.process().mark();
    await gateway.setPods([pod(a), { ...pod(far), node: 'another' }]);
    await gateway.process().waitFor(/guards default\/a/, undefined, mark);
  };
  /** The pod goes on running. */
  const unselect = () => fetchIn(node, `${API_URL}/pods`, { method: 'PUT', json: [] });
  await select();
  await checkLabels(t, a, far);

  const { pid } = gateway.process();
  const hasRules = (host: Host) => host.exec('nft', ['list', 'tables']).includes('ringfence');
  t.ok(holds(pid, a) && hasRules(a));
  await unselect();
  await until('no descriptor of the pod is held', async () => !holds(pid, a));
  t.notOk(hasRules(a), 'no rule keeps its gossip closed');

  await select();
  await gateway.process().kill('SIGTERM');
  await unselect();
  t.ok(hasRules(a));
  gateway.start();
  await gateway.process().waitFor(/removed the rules of default\/a/);
  t.notOk(hasRules(a), 'nor when only the last gateway selected it');

  await select();
  await gateway.setPods([]);
  await t.resolves(until('a pod that is deleted is let go too', async () => !holds(gateway.process().pid, a)));
  const children = `/proc/${gateway.process().pid}/task/${gateway.process().pid}/children`;
  await t.resolves(until('no child stays in it', async () => readFileSync(children, 'utf8') === ''));
});

t.test('two fences in one sidecar', { skip }, async (t) => {
  const lab = createLab({ name: 'sc-ports' });
  t.teardown(() => lab.close());
  const [a, far] = [lab.addHost('a'), lab.addHost('far')];
  await a.fence({
    fences: PORTS.map((port) => ({ name: `ring-${port}`, cluster: `${port}`, stage: 'label', transparent: { port } })),
  });
  await checkLabels(t, a, far);
});
