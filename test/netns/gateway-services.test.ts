/** Joins through a ClusterIP behind a gateway. The node plays kube-proxy with stale endpoints: every ClusterIP leads to another ring's unfenced pod. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { encodePushPull, NODE_STATE } from '../../src/core/protocol/messages.ts';
import { copyDist } from '../lab/dist.ts';
import { type LabPod, startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { addNodes, type LabNode } from '../lab/nodes.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { digest, type Member, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
const [JOIN, JOIN_V6, BOTH_RINGS, OTHER_PORT] = ['10.96.0.5', 'fd96::5', '10.96.0.6', '10.96.0.7'];
const HEADER = `f40d${Buffer.from('tempo.default').toString('hex')}`;
const TEMPO = { 'app.kubernetes.io/instance': 'tempo' };

function service(name: string, clusterIPs: readonly string[], selector: object, port = 7946): object {
  const spec = { clusterIP: clusterIPs[0], clusterIPs, selector, ports: [{ port, targetPort: 'memberlist' }] };
  return { metadata: { uid: name, namespace: 'default', name }, spec };
}

/** A push/pull, as hex, whose table names one living member. */
function tableOf(Name: string, address: string): string {
  const Addr = Uint8Array.from(address.split('.'), Number);
  const Vsn = Uint8Array.of(1, 5, 2, 0, 0, 0);
  const row = { Name, Addr, Port: 7946, Meta: new Uint8Array(0), Incarnation: 1, State: NODE_STATE.alive, Vsn };
  return Buffer.from(encodePushPull({ join: false, nodes: [row], userState: new Uint8Array(0) })).toString('hex');
}

t.test('joins through a ClusterIP', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-services' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const node = addNodes(lab, 'routed', 1)[0] as LabNode;
  const started = await Promise.all(['app', 'peer', 'foreign'].map((name, i) => startMember(node.addPod(name, i + 2))));
  const [app, peer, foreign] = started as [Member, Member, Member];
  const dnat = `ip daddr 10.96.0.0/24 meta l4proto { tcp, udp } dnat ip to ${foreign.host.ipv4}:7946`;
  node.host.exec('nft', [`table inet proxy { chain pre { type nat hook prerouting priority dstnat; ${dnat}; }; }`]);
  const gateway = await startGateway(node.host, dist, {});
  const pod = ({ host }: Member, release: string): LabPod => ({ host, name: host.name, release, node: 'another' });
  const own = { ...pod(app, 'tempo'), node: node.host.name };
  const pods = [own, pod(peer, 'tempo'), pod(foreign, 'loki')];
  await gateway.setPods(pods);
  await gateway.process().waitFor(/guards default\/app/);
  const status = async () => JSON.stringify((await gateway.get('/api/v1/status')) as Status);
  const rejections = async () => JSON.stringify(await gateway.get('/api/v1/rejections'));
  const restart = async (settings: object) => {
    await gateway.process().kill('SIGTERM');
    gateway.start(settings);
    await gateway.process().waitFor(/guards default\/app/);
    await until('ready', gateway.isReady);
  };
  /** What a member has received of a stream that begins with `header`. */
  const stream = (header = '') => new RegExp(`^tcp \\S+ \\d+ ${digest(`${header}08`, 0)} `);
  const join = (address: string, more = {}) => app.tcp(address, 0, more);

  await t.test('without the right to list Services the gateway is ready, and says so once', async (t) => {
    await until('ready', gateway.isReady);
    await gateway.process().waitFor(/watching Services: .* returned HTTP 403/);
    await foreign.gets(stream(), () => join(BOTH_RINGS));
    await until('it would be rejected', async () => (await rejections()).includes(BOTH_RINGS));
    await gateway.setServices([
      service('join', [JOIN, JOIN_V6], TEMPO),
      service('both', [BOTH_RINGS], { 'app.kubernetes.io/part-of': 'memberlist' }),
      service('other-port', [OTHER_PORT], TEMPO, 8000),
    ]);
    await until('the other port is named', async () => /PORT NOT FENCED: .*default\/other-port/.test(await status()));
    t.equal(
      gateway
        .process()
        .lines()
        .filter((line) => /watching Services: .* returned HTTP 403/.test(line)).length,
      1,
    );
  });

  await t.test('observe dials the ClusterIP, and counts nothing against it', async (t) => {
    await foreign.gets(stream(), () => join(JOIN));
    t.strictSame(await peer.during(() => join(JOIN)), []);
    lacks(t, await rejections(), /10\.96\.0\.5/);
    lacks(t, await status(), /10\.96\.0\.5/);
  });

  for (const stage of ['accept', 'label', 'enforce']) {
    await t.test(`${stage} leads the join to a pod of the ring`, async (t) => {
      await restart({ stage, transparent: { peerPorts: [8000] } });
      const arrives = stream(stage === 'accept' ? '' : HEADER);
      const leaked = await foreign.during(async () => {
        await peer.gets(arrives, () => join(JOIN));
        matches(t, await peer.gets(arrives, () => join(JOIN_V6)), containing(app.host.ipv6));
        await peer.gets(arrives, () => join(OTHER_PORT, { port: '8000' }));
        await join(BOTH_RINGS);
        await app.udp(JOIN, 10);
      });
      t.strictSame(
        leaked.filter((line) => line.includes(digest(`${stage === 'accept' ? '' : HEADER}08`, 0))),
        [],
      );
      lacks(t, await status(), /PORT NOT FENCED/);
    });
  }

  await t.test('an app that is alone joins itself, without the label', async (t) => {
    await gateway.setPods([own]);
    await until('its own answer', async () => (await join(JOIN)).answer === digest('08', 0));
    matches(t, await app.gets(/^tcp /, () => join(JOIN)), stream());
  });

  await t.test("a member's address that the API server still lists, and another ring has, gets no join", async (t) => {
    await gateway.setPods([own, pod(peer, 'tempo'), pod(foreign, 'tempo')]);
    await restart({ stage: 'accept' });
    await peer.tcp(app.host.ipv4, 0, { prefix: tableOf('former', foreign.host.ipv4) });
    await until('gossip names the member', async () =>
      JSON.stringify(await gateway.get('/api/v1/members')).includes('former'),
    );
    // The fence picks at random: all twelve joins miss the stale address once in 4,096 runs.
    const leaked = await foreign.during(async () => {
      for (let i = 0; i < 12; i++) await peer.gets(stream(), () => join(JOIN));
    });
    t.strictSame(
      leaked.filter((line) => stream().test(line)),
      [],
    );
  });

  await t.test('a gateway that starts without the API server knows the Services of the last one', async () => {
    await gateway.process().kill('SIGTERM');
    await gateway.endApi();
    await restart({ stage: 'enforce' });
    const mark = peer.app.mark();
    await until(
      'the join arrives',
      async () => (await join(JOIN)) && peer.app.lines(mark).some((line) => stream(HEADER).test(line)),
    );
  });
});
