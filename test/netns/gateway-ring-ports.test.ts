/** A gateway intercepts the gossip ports of all pods of a ring, and changes them without disturbing the fences. */
import t from 'tap';
import { copyDist } from '../lab/dist.ts';
import { type LabPod, startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { digest, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
const LABEL_HEADER = `f40b${Buffer.from('red.default').toString('hex')}`;
/** The stream that the app sends, with or without the label. The fence's own pings arrive at the same port. */
const APP_STREAM = new RegExp(`^tcp \\S+ \\d+ (${digest('08', 100)}|${digest(`${LABEL_HEADER}08`, 100)}) `);

function remotePod(host: Host, port: number, release = 'red'): LabPod {
  return { host, name: host.name, release, node: 'another', annotations: { 'ringfence.dev/port': `${port}` } };
}

t.test('a ring whose pods gossip on different ports', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-ringports' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [old, moved, other] = [lab.addHost('old'), lab.addHost('moved'), lab.addHost('other')];
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'label' });
  const local: LabPod = { host: old, name: 'old', release: 'red' };
  const [from, to] = await Promise.all([startMember(old), startMember(moved, 7947)]);
  const isLabelled = async (message: string): Promise<void> => {
    const received = await to.gets(APP_STREAM, () => from.tcp(moved.ipv4, 100, { port: '7947' }));
    matches(t, received, containing(digest(`${LABEL_HEADER}08`, 100)), message);
  };
  const list = (...what: string[]): string => old.exec('nft', ['list', ...what]);
  await gateway.setPods([local]);
  await gateway.process().waitFor(/guards default\/old/);
  // No fence writes this address, so it remains only if the kernel fallback's sets are never emptied.
  old.exec('nft', ['add', 'element', 'inet', 'ringfence', 'members4_7946', '{ 192.0.2.1 }']);

  const mark = gateway.process().mark();
  await gateway.setPods([local, remotePod(moved, 7947), remotePod(other, 7948, 'blue')]);
  await gateway.process().waitFor(/intercepting gossip to ports 7946, 7947\b/);
  await isLabelled('a connection to the new port passes through the fence');
  lacks(t, list('ruleset'), /\b7948\b/, "another ring's port is not intercepted");

  await gateway.setPods([local, remotePod(moved, 7947), remotePod(other, 17_946)]);
  await gateway.process().waitFor(/PORT NOT FENCED: pods of this ring gossip on port 17946, .*proxyPort/);
  await isLabelled('a clash changes nothing');
  lacks(t, gateway.process().lines(mark).join('\n'), /guards default\/old/, 'the fence was not replaced');

  await gateway.setPods([local]);
  await gateway.process().kill('SIGKILL');
  gateway.start();
  await gateway.process().waitFor(/guards default\/old/);
  await until('the gateway is ready', gateway.isReady);
  matches(t, list('chain', 'inet', 'ringfence', 'pod_out'), /dport \{ 7946, 7947 \}/, 'the app may still dial 7947');
  matches(t, list('set', 'inet', 'ringfence', 'members4_7946'), /192\.0\.2\.1/, 'the kernel fallback kept its state');
});
